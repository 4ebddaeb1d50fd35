"""Restores a nightly backup on a new host. A restore replaces no file, and can be repeated after an interruption.

The steps are `prepare_restore`, `restore_bus` if it is needed, `write_files`, `announce_restore`,
`sign_out_administrators`, and `finish_restore` once the services run. The archive can be forged, so the user must
confirm the output of `describe` before the second step, and the output of `describe_access` before any service starts.
"""

import os
import time
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from unibus._machine.profile_files import ProfileFile
from unibus._machine.server_layout import ServerLayout
from unibus._util.files import read_text, replace
from unibus._util.partial_files import plaintext_directory
from unibus.apps._setup_link import sign_out_after_restore
from unibus.apps._sources.tokens import open_tokens
from unibus.apps.pager.phones.pairing import HostedPairings, hosted_profiles
from unibus.apps.pager.preferences.file import Preferences
from unibus.errors import ConstraintError, InvalidInputError, NotFoundError, UnibusError
from unibus.model.api.damage import ProgressHandler
from unibus.ops.backups import archive, nights
from unibus.ops.backups.nights import BUS, STATE
from unibus.ops.systemd.installation import Installation
from unibus.ops.systemd.settings import read_setting
from unibus.ops.systemd.units import Service
from unibus.profiles import list_profiles
from unibus.server.backup import age
from unibus.server.backup.restore import RestoreSummary, restore
from unibus.server.data_dir import TOKEN_FILE, DataDir


@dataclass(frozen=True, slots=True)
class HostRestore:
    """A restore that has been checked, and has written nothing yet.

    Attributes:
        installation: The installation on the new host.
        directory: The directory with the nightly backups.
        bus_time: The timestamp of the bus's backup.
        state_time: The timestamp of the state archive, which can be earlier than `bus_time`.
        key: The private key that decrypts the backup, or the path of the key's file.
        manifest: The state archive's manifest.
        files: The state archive's other files, by name.
    """

    installation: Installation
    directory: Path
    bus_time: str
    state_time: str
    key: Path | bytes = field(repr=False)
    manifest: archive.Manifest
    files: dict[str, bytes] = field(repr=False)

    @property
    def bus_file(self) -> Path:
        """The backup of the bus."""
        return self.directory / BUS.format(self.bus_time)

    @property
    def needs_bus(self) -> bool:
        """Whether the old host ran a node, and this host does not have the node's data yet."""
        return self.manifest.includes_node and not _has_bus(self.installation)

    @property
    def services(self) -> list[Service]:
        """The services in the order in which to start them: the node first, and the backup last."""
        return sorted(self.manifest.services, key=lambda service: (not service.is_central, service.kind == "backup"))

    def describe(self) -> list[str]:
        """Return lines that show which services would run, and which files that they need are missing on this host."""
        lines = [f"{self.directory / STATE.format(self.state_time)} contains:"]
        lines += [f"  {line}" for line in archive.describe(self.manifest, self.files)]
        targets = _by_host_path(self.installation, self.files)
        for need in self.manifest.needs:
            if not Path(need).exists() and Path(need) not in targets:
                lines.append(f"missing: {need}")
        if self.state_time != self.bus_time and not _has_bus(self.installation):
            lines.append(
                f"warning: it is older than {self.bus_file.name}, so later changes to tokens, phones and settings are "
                "lost"
            )
        return lines

    async def restore_bus(self, progress: ProgressHandler) -> RestoreSummary:
        """Restore the node's data. Raises `ConstraintError` if the archive's services belong to another bus."""
        data_dir = self.installation.data_dir
        self._begin()
        try:
            summary = await restore(
                self.bus_file,
                data_dir,
                decrypt_with=self.key,
                nats_server=None,
                clock=time.time,
                progress=progress,
            )
            bus_id = summary.bus.encode()
            if not any(bus_id in content for content in self.files.values()):  # in a profile or its state file
                raise ConstraintError(f"{self.bus_file} is not the bus of these services: move it and {data_dir} aside")
        except UnibusError:
            self.installation.restore_marker.unlink()  # so that the user can try another backup
            raise
        return summary

    def write_files(self) -> None:
        """Write the archive's files. Existing files are kept, because they may record a later revocation."""
        self._begin()
        targets = _by_host_path(self.installation, self.files)
        if self.manifest.server_origin:  # so that the server does not start on localhost by mistake
            origin_path = ServerLayout.load().origin_path
            origin_path.unlink(missing_ok=True)
            targets[origin_path] = self.manifest.server_origin.encode()
        for target, content in targets.items():
            if target.exists():
                continue
            for parent in reversed(target.parents):
                parent.mkdir(0o700, exist_ok=True)
            replace(target, content)

    def announce_restore(self, bus: RestoreSummary) -> None:
        """Make this host's web interfaces announce the restore, instead of warning of missing messages.

        Call this after `write_files`. The restore is recorded in each interface's own preferences, because a malicious
        node could claim a restore too.
        """
        for owner in list_profiles():
            for profile in [owner, *hosted_profiles(owner)]:
                path = ProfileFile.UI_PREFERENCES.beside(profile.state_path)
                has_interface = path.exists() or ProfileFile.UI_BROWSERS.beside(profile.state_path).exists()
                with suppress(UnibusError):  # the web interface itself reports a damaged file
                    if has_interface and profile.pinned_bus() == bus.bus:
                        preferences = Preferences.load(path)
                        preferences.page.restored_from = bus.at
                        preferences.page.known_losses |= bus.discontinuities
                        preferences.save(path)

    def sign_out_administrators(self) -> list[str]:
        """Sign out the restored admin browsers, and return the browsers' names. Call this after `write_files`."""
        restored = _by_host_path(self.installation, self.files)
        names = []
        for profile in list_profiles():
            if ProfileFile.UI_BROWSERS.beside(profile.state_path) in restored:
                names += sign_out_after_restore(profile)
        return names

    def describe_access(self) -> list[str]:
        """Return lines that show who gets access once the services start. Call this after `write_files`."""
        lines = ["these will work again, even if you revoked them after the backup:"]
        lines += [f"  {credential}" for credential in _list_credentials()] or ["  none"]
        settings = os.fsdecode(self.files.get("config/membershipd.env", b""))
        if read_setting(settings, "UNIBUS_NATS_URL"):
            lines.append(
                "warning: answer no until your external nats-server is restored; see docs/how-to/external-nats.md"
            )
        return lines

    def _begin(self) -> None:
        """Record that a restore is under way, and move aside the data directory of a node that has no bus yet."""
        data_dir = self.installation.data_dir
        needs_data_dir = self.manifest.includes_node or self.manifest.server_owner
        if needs_data_dir and (data_dir / TOKEN_FILE).exists():
            with DataDir(data_dir):  # raises while that node runs
                for path in _list_leftovers(self.installation):
                    path.unlink()
                data_dir.rename(data_dir.with_name(f"{data_dir.name}.unused-{nights.format_now()}"))
        replace(self.installation.restore_marker, self.state_time.encode())


async def prepare_restore(installation: Installation, directory: Path, key: Path | bytes) -> HostRestore:
    """Decrypt and validate the latest state archive in `directory`, or the archive that an interrupted restore used.

    Args:
        installation: The installation on the new host.
        directory: The directory with the nightly backups. For a whole server, its parent directory works too.
        key: The age or SSH private key, the recovery code, or a file that contains either. The file is read twice, so
            it cannot be a pipe.

    Raises:
        NotFoundError: There is no backup of the bus with a state archive.
        InvalidInputError: The key is wrong, or the latest backup is dated in the future.
        BackupInvalidError: The archive is damaged or was not written by unibus.
        ConstraintError: This host has a bus, services or one of the archive's files already.
    """
    resumed_time = read_text(installation.restore_marker)
    directory = find_backup_directory(directory)
    bus_time, state_time = _choose_timestamps(directory, resumed_time)
    state_file = directory / STATE.format(state_time)
    with plaintext_directory(installation.root) as scratch:
        plaintext = await age.decrypt_backup(state_file, key, scratch)
        manifest, files = archive.unpack(state_file, plaintext.read_bytes(), Path.home())
    if manifest.server_owner:
        installation = Installation(installation.root, ServerLayout.load().data_dir)
    if not resumed_time:
        _check_unused(installation, files)
    return HostRestore(installation, directory, bus_time, state_time, key, manifest, files)


def finish_restore(installation: Installation) -> None:
    """Record that the restore is complete, once all services run. From now on, another restore is refused."""
    installation.restore_marker.unlink()


def find_backup_directory(directory: Path) -> Path:
    """Return whichever has the latest backup: `directory`, or a whole server's subdirectory of it.

    Raises:
        InvalidInputError: `directory` has subdirectories with the backups of several servers.
    """
    servers = [path for path in sorted(directory.iterdir()) if age.is_bus_directory(path) and _find_latest(path)]
    if len(servers) > 1:
        choices = ", ".join(f"{path} (last backup {_find_latest(path)})" for path in servers)
        raise InvalidInputError(f"there are backups of several buses: name the one on your sheet, of {choices}")
    return max([directory, *servers], key=_find_latest)


def _find_latest(directory: Path) -> str:
    return max(nights.list_times(directory, BUS), default="")


def _choose_timestamps(directory: Path, resumed_time: str) -> tuple[str, str]:
    """Return the timestamps of the bus's backup and of the state archive to restore."""
    bus_time = _find_latest(directory)
    if bus_time > nights.format_now():
        file = directory / BUS.format(bus_time)
        raise InvalidInputError(f"{file} is dated in the future: correct this host's clock, or move the file aside")
    state_times = nights.list_times(directory, STATE, until=bus_time)
    if not state_times:
        raise NotFoundError(f"{directory} has no {BUS.format('TIME')} with its {STATE.format('TIME')}: copy both there")
    if resumed_time in state_times:  # this host may have taken a newer backup since the restore was interrupted
        return bus_time, resumed_time
    return bus_time, state_times[-1]


def _check_unused(installation: Installation, files: dict[str, bytes]) -> None:
    leftovers = _list_leftovers(installation)
    paths = [path for path in _by_host_path(installation, files) if path not in leftovers]
    if _has_bus(installation):
        paths = [installation.data_dir]
    for path in paths:
        if path.exists():
            raise ConstraintError(f"{path} exists, and a restore replaces nothing: use a new host or user")
    if installation.services:
        raise ConstraintError("services are installed, and a restore replaces nothing: run unibus service uninstall")
    if ServerLayout.load().find_proxy():
        raise ConstraintError("unibus serve is running: stop it, then repeat this command")


def _has_bus(installation: Installation) -> bool:
    if (installation.data_dir / TOKEN_FILE).exists():
        return False
    return DataDir(installation.data_dir).needs_format_file  # unlike has_data, also just after a restore's commit


def _list_leftovers(installation: Installation) -> list[Path]:
    """Return the pairing files that a server left on a new volume while it was waiting for its first run.

    Such a file holds only the server's push key, so a restore may delete it.
    """
    if not (installation.data_dir / TOKEN_FILE).exists():
        return []
    pairing_files = installation.config_dir.glob(f"**/*.{ProfileFile.UI_BROWSERS}")
    return [path for path in pairing_files if not path.with_suffix("").exists()]  # no state file, so never connected


def _by_host_path(installation: Installation, files: dict[str, bytes]) -> dict[Path, bytes]:
    """Return an archive's files by their paths on this host."""
    roots = {"config": installation.config_dir, "tls": installation.data_dir / "tls"}
    targets = {}
    for name, content in files.items():
        root, _, rest = name.partition("/")
        targets[roots[root] / rest] = content
    return targets


def _list_credentials() -> Iterator[str]:
    for profile in list_profiles():
        for token in open_tokens(profile).list():
            yield f"token {token.name} of the profile {profile.name}"
        for pairings in map(HostedPairings, [profile, *hosted_profiles(profile)]):
            owner = f"the profile {profile.name}"
            if pairings.handle:
                owner = f"the hosted user {pairings.handle} of {owner}"
            if pairings.is_invited:
                yield f"invite link of {owner}, until it expires"
            for browser in pairings.browsers().values():
                yield f"phone {browser.name} of {owner}"
