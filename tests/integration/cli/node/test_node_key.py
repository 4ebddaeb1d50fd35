"""Rotating and confirming the key with which a node encrypts the line."""

import asyncio
import re
import shlex
import shutil
import subprocess
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import aiohttp
import pytest
from structlog.testing import capture_logs

from tests.support.advice import advised, follow
from tests.support.builders import identity
from tests.support.bus import RunningBus, run_bus
from tests.support.cli import CliUser, CommandResult
from tests.support.impostor import NODE_HOST, REMOTE_HOST, fetch_directory, intercept, load_node_ca
from tests.support.internals import context_of
from tests.support.paths import ROOT
from tests.support.polling import eventually
from tests.support.restore import restore_backdated
from unibus import connect, retry_outages
from unibus.apps.ui.public.server_health import ServerHealth
from unibus.client._nats import manager
from unibus.errors import ConstraintError
from unibus.profiles import load_identity
from unibus.server.daemon.main import _StatusReporter
from unibus.server.daemon.tls.node_ca import NodeCa
from unibus.server.store.node_ca import CA_DIR

GUIDE = ROOT / "docs/how-to/encryption.md"
ROTATION = "docs/how-to/encryption.md#rotate-the-key"
UNCONFIRMED = "no admin has confirmed the key"


@dataclass
class Site:
    """A node in the home directory of its admin, whose commands use loopback unless they pass `remote_url`."""

    bus: RunningBus
    admin: CliUser

    @property
    def remote_url(self) -> str:
        return f"http://{REMOTE_HOST}:{self.bus.ports[0]}"

    @property
    def digest(self) -> str:
        return load_node_ca((self.bus.data_dir / CA_DIR / "ca.crt").read_bytes()).digest

    async def run(self, *arguments: str, status: int = 0) -> CommandResult:
        result = await asyncio.to_thread(self.admin.run, *arguments)
        assert result.status == status, result
        return result

    async def replace_key(self) -> None:
        await self.bus.stop()
        shutil.rmtree(self.bus.data_dir / CA_DIR)
        await self.bus.start()

    async def get(self, path: str) -> tuple[int, str]:
        async with aiohttp.ClientSession() as http, http.get(self.bus.url + path) as response:
            return response.status, await response.text()

    async def send_remotely(self, **options: Any) -> None:
        async with connect(self.remote_url, load_identity(self.admin.identity), **options) as client:
            await (await client.room("ops")).send("hello")


@pytest.fixture
async def site(tmp_path: Path) -> AsyncIterator[Site]:
    home = tmp_path / "ada"
    home.mkdir()
    async with run_bus(home / "local_files", http_host=NODE_HOST) as bus:
        site = Site(bus, CliUser(home, bus.url))
        await site.run("init", "ada")
        await site.run("room", "create", "ops")
        yield site


async def refuse_note(_ca: NodeCa, _digest: str) -> None:
    raise ConstraintError("this note does not name the node's CA")


async def test_rotation_in_the_guide(site: Site) -> None:
    section = GUIDE.read_text().partition("## Rotate the key")[2]
    old_digest = site.digest
    async with connect(site.remote_url, load_identity(site.admin.identity)) as running:
        room = await running.room("ops")
        await room.send("before")
        for line in section.split("```")[1].splitlines()[1:]:
            program, *arguments = shlex.split(line)
            if program == "systemctl":
                await site.bus.stop()
                await site.bus.start()
            elif program == "unibus":
                assert "--url" not in arguments  # the command must go to this test's node
                await site.run(*arguments)
            else:
                await asyncio.to_thread(subprocess.run, [program, *arguments], cwd=site.admin.home, check=True)
        await room.send("after")
    assert site.digest != old_digest
    await site.send_remotely()
    assert (await site.get("/healthz"))[0] == 200
    assert "already confirmed" in (await site.run("node-key", "confirm")).out


async def test_node_reports_an_unconfirmed_key_and_logs_the_command(site: Site) -> None:
    with capture_logs() as entries:
        await site.replace_key()
        command = await eventually(lambda: next((entry["run"] for entry in entries if "run" in entry), None))
    status, report = await site.get("/healthz")
    assert status == 503
    assert '"node-key-unconfirmed"' in report
    assert site.digest not in report  # the network can forge this report
    assert (await site.get("/readyz"))[0] == 200

    await asyncio.to_thread(follow, site.admin, command, "node-key confirm", "--url", site.remote_url)
    assert (await site.get("/healthz"))[0] == 200
    await site.send_remotely()


async def test_unconfirmed_key_does_not_make_an_upgrade_go_back(site: Site) -> None:
    """An installer of any release takes what follows a semicolon in the status line for a failed start."""

    class Notifier:
        def notify(self, **fields: str) -> None:
            lines.append(fields["STATUS"])

    lines: list[str] = []
    await site.replace_key()
    reporting = asyncio.create_task(_StatusReporter(site.bus.node, Notifier()).run())
    await eventually(lambda: lines)
    reporting.cancel()
    assert ";" not in lines[0]


async def test_whole_server_reports_an_unconfirmed_key_beside_its_parts(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An upgrade goes back unless all parts are ok."""
    await site.replace_key()
    layout = SimpleNamespace(node_url=site.bus.url, runs_node=lambda _: True)
    health = ServerHealth(SimpleNamespace(account=SimpleNamespace(profile=None)), lambda: True)
    monkeypatch.setattr(health, "_layout", layout)
    monkeypatch.setattr(health, "_report_self_test", lambda: {"cause": None})
    report = await health._check_health()  # noqa: SLF001 - not public
    assert report["parts"] == {"node": "ok", "interface": "ok"}
    assert (report["status"], report["node_key"]) == ("degraded", "unconfirmed")


async def test_init_reports_a_refused_confirmation(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with run_bus(tmp_path / "local_files", http_host=NODE_HOST) as bus:
        site = Site(bus, CliUser(tmp_path, f"http://{REMOTE_HOST}:{bus.ports[0]}"))
        with monkeypatch.context() as patch:
            patch.setattr(NodeCa, "accept_note", refuse_note)
            error = (await site.run("init", "ada", status=1)).err
        assert len((await site.run("--json", "profile", "list")).json) == 1
        await site.run(*advised(error, "node-key confirm"))
        await site.run("user", "list")


async def test_other_commands_only_name_the_confirmation(site: Site) -> None:
    assert (await site.run("user", "list")).err == ""
    await site.replace_key()
    for _ in range(2):
        note = (await site.run("user", "list")).err
        assert "unibus node-key confirm DIGEST" in note
        assert not re.search("[0-9a-f]{64}", note)


async def test_key_that_a_forwarded_port_shows_is_never_signed(site: Site, tmp_path: Path) -> None:
    async with intercept(("127.0.0.1", site.bus.ports[0]), tmp_path / "mock") as path:
        async with connect(site.bus.url, load_identity(site.admin.identity)) as client:
            path.impostor.records = await fetch_directory(client)
        await path.redirect("impostor")
        forwarded = ("--url", f"http://127.0.0.1:{path.port}")
        await site.run(*forwarded, "user", "list")
        for url in (forwarded, ("--url", f"http://{REMOTE_HOST}:{path.port}")):
            assert "nothing was confirmed" in (await site.run(*url, "node-key", "confirm", status=1)).err
        assert not any(request.startswith("POST") for request in path.impostor.requests)


async def test_confirmation_reports_what_stops_it(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    await site.replace_key()
    monkeypatch.setattr(NodeCa, "accept_note", refuse_note)
    for arguments, problem in {
        (): "does not name the node's CA",
        ("DIGEST",): "64 hexadecimal digits",
        ("--data-dir", "elsewhere"): "cannot read elsewhere/node-ca/ca.crt",
    }.items():
        assert problem in (await site.run("node-key", "confirm", *arguments, status=1)).err

    member = Site(site.bus, CliUser(site.admin.home / "bob", site.bus.url))
    await member.run("join", (await site.run("--json", "user", "invite", "--handle", "bob")).json[0]["token"])
    assert (await member.run("user", "list")).err == ""
    assert "only an admin" in (await member.run("node-key", "confirm", site.digest, status=1)).err


async def test_programs_wait_for_the_confirmation_and_log_the_new_cause(
    site: Site, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    def has_logged(*words: str) -> bool:
        return any(all(word in message for word in words) for message in caplog.messages)

    monkeypatch.setattr(manager, "CONNECT_TIMEOUT", 1.0)
    async with (
        connect(site.remote_url, load_identity(site.admin.identity)) as running,
        asyncio.TaskGroup() as programs,
    ):
        monkeypatch.setattr(context_of(running).connections, "_warn_after", 0.0)
        room = await running.room("ops")
        await room.send("before")
        await site.bus.stop()
        programs.create_task(room.send("during"))
        programs.create_task(retry_outages(lambda: site.send_remotely(timeout=1)))
        await eventually(lambda: has_logged("still trying", "refused") and has_logged("retrying", "refused"))

        await site.replace_key()
        programs.create_task(site.run("--url", site.remote_url, "send", "ops", "--retry", "5m", "patient"))
        assert UNCONFIRMED in (await site.run("--url", site.remote_url, "send", "ops", "hasty", status=1)).err
        await eventually(lambda: has_logged("still trying", UNCONFIRMED) and has_logged("retrying", UNCONFIRMED))
        monkeypatch.undo()
        await site.run("node-key", "confirm")
    assert len((await site.run("--json", "tail", "ops", "--no-follow")).json) == 4


async def test_restore_that_brings_back_a_replaced_key_is_reported(site: Site) -> None:
    async def restore(backup: str) -> str:
        await site.bus.stop()
        shutil.rmtree(site.bus.data_dir)
        await restore_backdated(site.admin.home / backup, site.bus.data_dir)
        await site.bus.start()
        return (await site.run("rollback", "accept", "--yes")).out

    await site.run("backup", "before")
    await site.replace_key()
    await site.run("node-key", "confirm")
    await site.run("backup", "after")
    await site.run("user", "invite")
    assert ROTATION not in await restore("after")
    assert ROTATION in await restore("before")


async def test_revoking_a_user_who_could_take_backups_advises_a_rotation(site: Site) -> None:
    async with connect(site.bus.url, site.admin.identity) as client:
        for role in ("admin", "backup", "member"):
            await client.admin.add_user(role, identity(role).card(), role)
    for role, is_advised in (("admin", True), ("backup", True), ("member", False)):
        assert (ROTATION in (await site.run("user", "revoke", role)).out) == is_advised
