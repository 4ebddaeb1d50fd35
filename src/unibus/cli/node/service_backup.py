"""Writes the nightly backups of the bus and the services' state, and puts their contents back on a new host."""

import glob
import json
import os
import re
import shutil
import sys
import tempfile
import time
from collections.abc import Iterator
from dataclasses import asdict
from pathlib import Path

import click

import unibus
from unibus._util.files import replace
from unibus._util.partial_files import plaintext_directory
from unibus.apps.gateway.tokens import TokenStore
from unibus.apps.ui.phones.pairing import HostedPairings, hosted_profiles
from unibus.cli.context import CliContext, run, run_with_cleanup
from unibus.cli.node import backup
from unibus.cli.output import format_time, print_note, sanitize
from unibus.deploy.services import backups, host, units
from unibus.deploy.services.backups import BUS, STATE
from unibus.deploy.services.manager import ServiceManager
from unibus.errors import ConstraintError, InvalidInputError, NotFoundError, UnibusError
from unibus.model.sizes import format_size
from unibus.server.backup import age
from unibus.server.backup.restore import restore
from unibus.server.broker.stream.disk import disk_usage
from unibus.server.data_dir import MESSAGES_DIR, DataDir, backup_space
from unibus.server.services.reserve import reserve_size

MARKER = "restoring"
"""A file beside `services.json` with the time of the state that is being restored, until all services run."""
_SCRATCH = "unibus-nightly-"


def back_up(cli: CliContext, manager: ServiceManager, service: units.Service) -> None:
    """Write the night's two files, and delete the copies for which there is no space, or that exceed `keep`."""
    directory, now = Path(service.directory), backups.format_now()
    recipients = units.backup_recipients(service)
    for partial in directory.glob(".bus-*.backup.age.part"):  # from a power failure
        partial.unlink()
    for stale in Path(tempfile.gettempdir()).glob(f"{_SCRATCH}*"):
        shutil.rmtree(stale, ignore_errors=True)  # it may be another user's
    size = disk_usage(manager.data_dir)
    if not (manager.data_dir / MESSAGES_DIR).exists():  # the bus, or its nats-server, is elsewhere
        size += sum((directory / BUS.format(night)).stat().st_size for night in backups.list_times(directory, BUS)[-1:])
    # Beside the plaintext, there are the node's copies, then those of the verification, then the encrypted file.
    second = max(size, backup_space(manager.data_dir))
    with plaintext_directory(prefix=_SCRATCH) as scratch:
        tempfile.tempdir = str(scratch)  # for the bus's plaintext, so that the next night finds what is left of it
        # The first gives the node its space back, even if no backup fits.
        for path, needed in (directory, 0), (directory, second), (scratch.parent, size + second):
            _make_room(manager, service, path, needed)
        try:
            # The state is read first. If it were newer than the bus, the restored services would report a rollback.
            state = backups.pack(*_read_state(cli, manager, now))
        finally:  # one damaged profile must not stop the backups of the bus
            click.get_current_context().invoke(backup.command, file=directory / BUS.format(now), recipients=recipients)
        with (scratch / "encrypted").open("wb") as output:
            run(age.encrypt(state, output, recipients))
        replace(directory / STATE.format(now), (scratch / "encrypted").read_bytes())
    for old in [night for night in backups.list_times(directory, BUS, now)[::-1] if night != now][service.keep - 1 :]:
        (directory / BUS.format(old)).unlink()
    for old in set(backups.list_times(directory, STATE)) - set(backups.list_times(directory, BUS)):
        (directory / STATE.format(old)).unlink()


def _make_room(manager: ServiceManager, service: units.Service, path: Path, size: int) -> None:
    directory, disk = Path(service.directory), shutil.disk_usage(path)
    size += 2 * reserve_size(disk.total)  # a node reports low space well before it reaches its reserve
    files = backups.list_expendable(directory, service.keep) if path.stat().st_dev == directory.stat().st_dev else []
    chosen, free = [], disk.free
    for file in files:
        if free < size:
            chosen.append(file)
            free += file.stat().st_size
    if free < size:
        raise ConstraintError(
            f"a backup needs {format_size(size)} on the disk of {path}, which has {format_size(free)} even without the "
            "older backups: free up disk space, or enlarge the disk"
        )
    for file in chosen:
        file.unlink()
        manager.report(f"deleted {file.name} to make room")


def _read_state(cli: CliContext, manager: ServiceManager, now: str) -> tuple[backups.Manifest, dict[str, bytes]]:
    config, services = manager.config_dir, manager.services.values()

    def place(path: Path) -> Path:
        """Return where a file is restored, which is always in the configuration directory."""
        path = Path(os.path.normpath(path))
        return path if path.is_relative_to(config) else Path(config, "moved", *path.parts[1:])

    paths, files = [config / "current-profile", *map(manager.settings_path, services)], {}
    for profile in unibus.profiles.list_profiles():
        is_local = "node" in manager.services and profile.pinned_bus() == cli.profile.pinned_bus()  # such as the admin
        if is_local or any(service.profile == profile.name for service in services):
            members = {"version": 1, **asdict(profile), "state": (state := profile.state_path)}
            text = json.dumps(members, indent=2, ensure_ascii=False, default=lambda path: str(place(path)))
            files[f"config/profiles/{profile.name}.json"] = os.fsencode(text)
            paths += [path for path in members.values() if isinstance(path, Path)]
            for path in state.parent.glob(f"{glob.escape(state.name)}.*"):  # tokens, phones, cursors and hosted users
                paths += [
                    file for file in (path, *path.rglob("*")) if not re.search(r"\.(lock|cache/[^/]*)$", str(file))
                ]
    files |= {f"config/{place(path).relative_to(config)}": path.read_bytes() for path in paths if path.is_file()}
    tls = manager.data_dir.resolve() / "tls"  # with a link there, a restore would hand the node any of the user's files
    files |= {
        f"tls/{file.name}": file.read_bytes()
        for file in tls.glob("*")
        if file.is_file() and file.resolve().parent == tls
    }
    needs = [
        str(Path(service.directory, word))
        for service in services
        if service.kind == "bot"
        for word in (".", *service.arguments)
    ]
    needs += re.findall(
        r"/[^\s\"']+", "\n".join(host.read_text(manager.settings_path(service)) for service in services)
    )
    # A new host has no file of recipients, or another one under that name, so the archive has the keys themselves.
    job = manager.services["backup"]
    lines = "\n".join(
        host.read_text(Path(entry)) if entry.startswith("/") else entry for entry in units.backup_recipients(job)
    )
    job.arguments = (units.backup_script(re.findall(r"(?m)^(?:age1|ssh-\S+ )\S+", lines), job.keep),)
    needs = [*filter(os.path.exists, needs)]
    return backups.Manifest(home=str(Path.home()), services=[*services], needs=needs, time=now), files


def restore_files(manager: ServiceManager, directory: Path, key_file: Path, *, yes: bool) -> list[units.Service]:
    """Restore what is missing of the latest night, and return the services that the user has agreed to start."""
    marker, latest = manager.root / MARKER, max(backups.list_times(directory, BUS), default="")
    resumed, file, data_dir = host.read_text(marker), directory / BUS.format(latest), manager.data_dir
    if latest > backups.format_now():
        raise InvalidInputError(f"{file} is dated in the future: correct this host's clock, or move the file aside")
    if not (nights := backups.list_times(directory, STATE, latest)):
        raise NotFoundError(f"{directory} has no {BUS.format('TIME')} with its {STATE.format('TIME')}: copy both there")
    night = resumed if resumed in nights else nights[-1]  # this host may have added a backup
    key = key_file.read_bytes() if key_file.is_fifo() else key_file  # it is needed twice
    with plaintext_directory(manager.root) as scratch:
        data = run(age.decrypt_backup(path := directory / STATE.format(night), key, scratch)).read_bytes()
    manifest, files = backups.unpack(path, data, Path.home())
    roots = {"config": manager.config_dir, "tls": data_dir / "tls"}
    targets = {Path(roots[name.partition("/")[0]], name.partition("/")[2]): data for name, data in files.items()}
    has_bus = DataDir(data_dir).needs_format_file  # unlike has_data, also just after a restore's commit
    taken = data_dir if has_bus else next(filter(Path.exists, [manager.root / "services.json", *targets]), None)
    if taken and not resumed:
        raise ConstraintError(f"{taken} exists, and a restore replaces nothing: use a new host or user")
    lines = [f"{path} contains:", *(f"  {line}" for line in backups.describe(manifest, files))]
    lines += [f"missing: {need}" for need in manifest.needs if not (Path(need).exists() or Path(need) in targets)]
    if night != latest and not has_bus:
        lines.append(f"warning: it is older than {file.name}, so later changes to tokens, phones and settings are lost")
    _confirm(lines, "Are these your services?", yes=yes)

    host.write_text(marker, night)
    if not has_bus and any(service.kind == "node" for service in manifest.services):
        manager.report(f"restoring {file}")
        try:
            bus = run_with_cleanup(
                restore(file, data_dir, decrypt_with=key, nats_server=None, clock=time.time, progress=lambda *_: None)
            )
            if not any(bus.bus.encode() in content for content in files.values()):  # in a profile or its state file
                raise ConstraintError(f"{file} is not the bus of these services: move it and {data_dir} aside")
        except UnibusError:
            marker.unlink()  # so that another night can be tried
            raise
        manager.report(f"restored bus {bus.bus}, backed up {format_time(bus.at)} by {bus.handle} ({bus.user})")
    _write_missing(targets)
    lines = ["these will work again, even if you revoked them after the backup:", *(list(_list_access()) or ["  none"])]
    if re.search(rb"(?m)^UNIBUS_NATS_URL=\S", files.get("config/membershipd.env", b"")):
        lines.append("warning: answer no until your external nats-server is restored; see docs/how-to/external-nats.md")
    _confirm(lines, "Start the services? Answer no to revoke some first.", yes=yes)
    return sorted(manifest.services, key=lambda service: (service.kind != "node", service.kind == "backup"))


def _write_missing(targets: dict[Path, bytes]) -> None:
    for target, content in targets.items():
        if not target.exists():  # it may hold a revocation by now
            for parent in reversed(target.parents):
                parent.mkdir(0o700, exist_ok=True)
            replace(target, content)


def _confirm(lines: list[str], question: str, *, yes: bool) -> None:
    print_note("\n".join(map(sanitize, lines)))
    if not (yes or (sys.stdin.isatty() and click.confirm(question, err=True))):
        raise InvalidInputError("nothing was started: repeat this command and confirm on a terminal, or pass --yes")


def _list_access() -> Iterator[str]:
    for profile in unibus.profiles.list_profiles():
        for token in TokenStore(Path(f"{profile.state_path}.gateway-tokens")).list():
            yield f"  token {token.name} of the profile {profile.name}"
        for pairings in map(HostedPairings, [profile, *hosted_profiles(profile)]):
            owner = (pairings.handle and f"the hosted user {pairings.handle} of ") + f"the profile {profile.name}"
            if pairings.is_invited:
                yield f"  invite link of {owner}, until it expires"
            yield from (f"  phone {browser.name} of {owner}" for browser in pairings.browsers().values())
