"""What 0.2.0 added to the stored formats: a hosted user's files, and the nightly archive of the services' state.

`unibus service` needs systemd, so the parts of it that handle files run in this process.
"""

import asyncio
import json
import os
import shutil
import socket
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import asdict
from http.client import HTTPConnection, HTTPResponse
from pathlib import Path
from unittest import mock

from click.testing import CliRunner

import unibus
from tests.frozen import scenario
from tests.frozen.scenario import Home
from tests.support.cli import COMMAND_TIMEOUT, CliUser
from tests.support.polling import wait_until
from unibus.cli.main import group
from unibus.cli.service.restore import prepare, restore_files
from unibus.ops.backups import archive
from unibus.ops.systemd import host, units
from unibus.ops.systemd.installation import Installation
from unibus.ops.systemd.units import Service

ORIGIN = "https://chat.example.org"


def create(home: Home) -> None:
    """Add the hosted user gran to the scenario's bus, and run the nightly job."""

    async def invite() -> str:
        async with unibus.connect() as client:
            return (await client.admin.invite_user(handle="gran", host=ORIGIN)).text

    with mock.patch.dict(os.environ, home.user().environment, clear=True):
        headers = {"X-Invite": asyncio.run(invite())}
    with _run_host(home) as call:
        cookie = call("POST", "join", headers).headers["Set-Cookie"].partition(";")[0]
        (home.path / "hosted-cookie").write_text(cookie)
    home.run("room create family")
    home.run("room add family gran")
    home.run("send family welcome")
    check_hosted_user(home)
    _run_nightly_job(home)
    (home.path / "bus.backup").unlink()  # the clients have seen later records
    home.run("backup bus.backup")


def check_hosted_user(home: Home) -> None:
    """Check that gran's browser is still signed in, and reads her room."""
    assert [user["handle"] for user in home.run("ui hosted list")] == ["gran"]
    (room,) = (room["room"] for room in home.run("room list") if room["name"] == "family")
    headers = {"Cookie": (home.path / "hosted-cookie").read_text()}
    with _run_host(home) as call:
        wait_until(lambda: b"welcome" in call("GET", f"rooms/{room}/older", headers).read(), "gran's room")


def check_restore(old: Home, base: Path) -> None:
    """Restore the nightly backup in `old` into `base`, and use what it brings back."""
    path = base / "home"
    (root := path / units.ROOT).mkdir(parents=True)
    (root / "local_files").symlink_to(base / "data")
    with mock.patch.dict(os.environ, CliUser(path).environment, clear=True):
        restore = prepare(Installation(root), old.path / "backups", old.path / "backup.key")
        restore_files(restore, print, yes=True)
    assert restore.services == _list_services(path, old.path / "backup.key")
    assert (path / ".config/unibus/echo.env").read_text() == f"NOTES={path}/notes\n"
    for name in "gateway-token", "hosted-cookie":
        shutil.copy(old.path / name, path)
    with scenario.run_node(base) as home:
        assert home.read("laptop") == scenario.HISTORY  # its identity was outside the configuration directory
        scenario.check_programs(home)
        check_hosted_user(home)


def _list_services(home: Path, key: Path) -> list[Service]:
    recipients = host.run("age-keygen", "-y", key).stdout.split()
    return [
        Service("node", "node", domain="bus.example.org", sandbox=True),
        Service("gateway", "gateway", "gateway"),
        Service("ui", "ui", "ada", ("--public-url", ORIGIN, "--host-users=5"), domain="chat.example.org"),
        Service("echo", "bot", "echo", ("python", f"{home}/echo.py"), str(home)),
        units.backup_service("ada", f"{home}/backups", recipients, 7),
    ]


def back_up(user: CliUser) -> None:
    """Run `unibus service nightly`. Its archive has /frozen in place of the directory above the user's home."""

    def hide(text: str) -> str:
        return text.replace(str(user.home.parent), "/frozen")

    def pack_without_paths(manifest: archive.Manifest, files: dict[str, bytes]) -> bytes:
        files = {hide(name): os.fsencode(hide(os.fsdecode(content))) for name, content in files.items()}
        return pack(manifest.model_validate_json(hide(manifest.model_dump_json())), files)

    pack = archive.pack
    with (
        mock.patch.dict(os.environ, user.environment, clear=True),
        mock.patch.object(archive, "pack", pack_without_paths),
        mock.patch.object(tempfile, "tempdir", str(user.home)),
    ):
        result = CliRunner().invoke(group, ["service", "nightly"], catch_exceptions=False)
    assert result.exit_code == 0, result.output


def _run_nightly_job(home: Home) -> None:
    key = home.path / "backup.key"
    host.run("age-keygen", "-o", key).check_returncode()
    (home.path / "backups").mkdir()
    services = {it.name: asdict(it) for it in _list_services(home.path, key)}
    host.write_text(
        listing := home.path / units.ROOT / "services.json", json.dumps({"version": 1, "services": services})
    )
    host.write_text(settings := home.path / ".config/unibus/echo.env", f"NOTES={home.path}/notes\n")
    back_up(home.user())
    listing.unlink()
    settings.unlink()


@contextmanager
def _run_host(home: Home) -> Iterator[Callable[[str, str, dict[str, str]], HTTPResponse]]:
    """Run ada's interface as a host, and yield a function that calls its API as the proxy would."""

    def call(method: str, path: str, headers: dict[str, str]) -> HTTPResponse:
        connection.close()
        connection.request(method, f"/api/{path}", headers={"Origin": ORIGIN, "X-Requested-With": "unibus", **headers})
        return connection.getresponse()

    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    connection = HTTPConnection("127.0.0.1", port, timeout=COMMAND_TIMEOUT)
    with scenario.run_ui(
        home, f"--public-url={ORIGIN}", f"--public-port={port}", "--on-bus-host", "--host-users=5"
    ) as ui:
        scenario.wait_for_state(*ui)
        try:
            yield call
        finally:
            connection.close()
