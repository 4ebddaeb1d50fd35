"""The files of the nightly backup: which of them to delete, and the archive with the services' state.

Anyone who knows the public key can forge that archive. So it can name no file outside `config/` and `tls/`, and no text
that would change the meaning of a unit, a Caddy site or a command that root runs.
"""

import io
import json
import re
import shlex
import tarfile
import time
from collections.abc import Iterable, Iterator
from contextlib import suppress
from datetime import datetime, timedelta
from os import fsdecode, fsencode
from pathlib import Path

from pydantic import BaseModel

from unibus._errors import BackupInvalidError
from unibus._util.versions import FileFormat
from unibus.deploy.services import units

BUS, STATE = "bus-{}.backup.age", "services-{}.tar.age"
"""The names of a night's two files, around its time."""
_FORMAT = FileFormat("copy of the services' state", "the previous night's is used")
_SECRET = re.compile(r"^([# ]*\w*(?:_PASS|PASSWORD|SECRET|TOKEN|KEY)=)\S+$")


class Manifest(BaseModel):
    """The archive's `services.json`. `needs` has the paths that the bots' commands and the settings name."""

    version: int = _FORMAT.version
    home: str
    services: list[units.Service]
    needs: list[str]
    time: str = ""  # as in the name of the file, which anyone who stores it can change


def format_now() -> str:
    """Return the time for a file's name, such as 20260131T030000Z."""
    return time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())


def list_times(directory: Path, name: str, until: str = "Z") -> list[str]:
    """Return the times of the files of the kind `name`, oldest first, and none after `until`."""
    times = []
    for path in directory.glob(name.format(f"{'[0-9]' * 8}T{'[0-9]' * 6}Z")):
        with suppress(ValueError):  # an impossible date
            datetime.fromisoformat(text := path.name.partition("-")[2].partition(".")[0])
            times.append(text)
    return sorted(time for time in times if time <= until)


def list_expendable(directory: Path, keep: int) -> list[Path]:
    """Return the bus's backups that may make room, in order. The latest stays, as does the latest with its state."""
    times = list_times(directory, BUS, format_now())  # one from a wrong clock must not count as the latest
    complete = max({*times} & {*list_times(directory, STATE)}, default="")
    return [directory / BUS.format(time) for time in thin_out(times, keep) if time != complete]


def thin_out(times: Iterable[str], keep: int) -> Iterator[str]:
    """Yield all times but the latest in the order of deletion, which leaves gaps that grow with the copies' age."""
    left = sorted(times)
    while len(left) > 1:
        ages = [datetime.fromisoformat(left[-1]) - datetime.fromisoformat(time) + timedelta(1) for time in left]
        # Without the limit in days, the oldest copy would stay for as long as space is short.
        inner = range(1, len(left) - 1) if ages[0].days <= keep else ()
        yield left.pop(min(inner, key=lambda index: ages[index - 1] / ages[index + 1], default=0))


def pack(manifest: Manifest, files: dict[str, bytes]) -> bytes:
    """Return the archive, a tar file. It has identities, so it must not be written to a disk unencrypted."""
    with tarfile.open(fileobj=(buffer := io.BytesIO()), mode="w") as archive:
        for name, content in {"services.json": json.dumps(manifest.model_dump(), indent=2).encode(), **files}.items():
            member = tarfile.TarInfo(name)
            member.size, member.mode = len(content), 0o600
            archive.addfile(member, io.BytesIO(content))
    return buffer.getvalue()


def unpack(path: Path, data: bytes, home: Path) -> tuple[Manifest, dict[str, bytes]]:
    """Check the archive `data` from `path`, and return its contents with `home` in place of the old home directory."""
    try:
        with tarfile.open(fileobj=io.BytesIO(data), mode="r:") as archive:
            members = archive.getmembers()
    except tarfile.TarError as error:
        raise BackupInvalidError(f"{path} is damaged: move it aside to use the previous night's") from error
    for member in members:
        if not (member.isreg() and re.fullmatch(r"services\.json|(config|tls)(/(?!\.\.?(/|\Z))[^/\0]+)+", member.name)):
            raise BackupInvalidError(f"{path} was not written by unibus: it contains {member.name!r}")
    files = {member.name: data[member.offset_data : member.offset_data + member.size] for member in members}
    manifest = _FORMAT.parse(path, files.pop("services.json", b""), Manifest.model_validate)
    if manifest.time and path.name != (original := STATE.format(manifest.time)):
        raise BackupInvalidError(f"{path} is a renamed copy of {original}: move it aside, with the bus of that night")

    def move(text: str) -> str:
        return re.sub(rf"(?<![\w./-]){re.escape(manifest.home)}(?![\w.-])", lambda _: str(home), text)

    for service in manifest.services:
        is_bot = service.kind == "bot" and service.arguments and units.is_bot_name(service.name)
        is_other = service.name == service.kind and service.kind in units.KINDS.keys() - {"bot"}
        if not ((is_bot or is_other) and re.fullmatch(r"[a-z0-9._-]*", service.profile + service.domain)):
            raise BackupInvalidError(f"{path} has an invalid service {service.name!r}: did a newer unibus write it?")
        service.directory = service.directory and str(units.check_path(Path(move(service.directory))))
        service.arguments, service.release, service.digest = tuple(map(move, service.arguments)), "", ""
        if service.kind == "backup":  # the restore shows only the recipients of its script
            service.arguments = (units.backup_script(units.backup_recipients(service), service.keep),)
    manifest.needs = list(map(move, manifest.needs))
    for name in filter(re.compile(r"config/(.*\.env|profiles/[^/]*\.json)").fullmatch, files):
        files[name] = fsencode(move(fsdecode(files[name])))
    return manifest, files


def describe(manifest: Manifest, files: dict[str, bytes]) -> Iterator[str]:
    """Yield the lines that show what an archive would run, and where that would connect."""
    for service in manifest.services:
        words = (
            ["encrypts to", *units.backup_recipients(service)]
            if service.kind == "backup"
            else [shlex.join(service.arguments)]
        )
        words += [
            service.directory and f"in {service.directory}",
            "" if service.profile in {"", service.name} else f"as {service.profile}",
        ]
        yield " ".join(filter(None, [f"{service.name}:", service.domain, *words]))
    for name, data in files.items():
        if name.endswith(".env"):  # with its comments, since systemd may read them as part of a quoted value
            for line in filter(None, fsdecode(data).splitlines()):
                yield f"{Path(name).name}: " + _SECRET.sub(r"\1(hidden)", line)
        elif re.fullmatch(r"config/profiles/[^/]*\.json", name):
            profile = _FORMAT.parse(Path(name), data, dict)
            yield f"profile {Path(name).stem}: {profile.get('url')}, bus {profile.get('bus')}"
