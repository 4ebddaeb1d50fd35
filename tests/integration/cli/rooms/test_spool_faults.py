"""While its input is open, `unibus send --spool` outlasts everything but the bus's refusal, and relaxes no check."""

import asyncio
import shutil
import subprocess
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from tests.integration.cli.conftest import UserFactory
from tests.support.builders import identity
from tests.support.bus import RunningBus, run_bus
from tests.support.cli import COMMAND_TIMEOUT, CliUser
from tests.support.cli_devices import history
from tests.support.pki import LocalCA
from tests.support.polling import eventually
from tests.support.spools import count_waiting, read_note, write
from unibus.client._config.identity_file import save_identity
from unibus.errors import QuotaExceededError
from unibus.server.broker.ingest import admission

LINES = ["one", "two", "three"]


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "spool"


@pytest.fixture
async def own_bus(tmp_path: Path) -> AsyncIterator[RunningBus]:
    """A bus in this process, on which ada has the room "ops"."""
    async with run_bus(tmp_path / "data", users=["ada"]) as bus:
        async with bus.connect_as("ada") as client:
            await client.create_room("ops")
        yield bus


@pytest.fixture
def machine(own_bus: RunningBus, tmp_path: Path) -> CliUser:
    user = CliUser(tmp_path / "machine", own_bus.url)
    save_identity(identity("ada"), user.identity)
    return user


async def assert_keeps_saving(pipe: subprocess.Popen[bytes], path: Path, reason: str) -> None:
    """Check that the pipe reports `reason`, and then still saves `LINES` without sending any."""
    write(pipe, LINES[0])
    await asyncio.to_thread(read_note, pipe, reason)
    write(pipe, *LINES[1:])
    await eventually(lambda: count_waiting(path) == len(LINES))


async def assert_delivers(user: CliUser, pipe: subprocess.Popen[bytes], room: str) -> str:
    """End the input, check that `LINES` arrive once, and return the remaining notes."""
    result = await asyncio.to_thread(user.finish, pipe)
    assert result.status == 0, result
    assert await asyncio.to_thread(history, user, room) == LINES
    return result.err


async def test_bad_certificate(tmp_path: Path, path: Path) -> None:
    authority = LocalCA(tmp_path / "pki")
    chain, key = authority.server()
    async with run_bus(tmp_path / "data", f"--tls-cert={chain}", f"--tls-key={key}", process=True) as bus:
        user = CliUser(tmp_path / "ada", bus.url.replace("http:", "https:"))
        user.environment["UNIBUS_CA"] = str(authority.ca)
        await eventually((bus.data_dir / "bootstrap-token").exists)
        await asyncio.to_thread(user.run_ok, "init", "ada", "--token-file", str(bus.data_dir / "bootstrap-token"))
        await asyncio.to_thread(user.run_ok, "room", "create", "ops")

        trusted = tmp_path / "trusted.pem"
        pipe = user.start("--ca", str(trusted), "send", "ops", "--spool", str(path))
        await assert_keeps_saving(pipe, path, "cannot load the CA")
        LocalCA(tmp_path / "other").ca.rename(trusted)
        await asyncio.to_thread(read_note, pipe, "is not trusted")
        assert count_waiting(path) == len(LINES)
        shutil.copy(authority.ca, trusted)
        await assert_delivers(user, pipe, "ops")


async def test_spent_quota(machine: CliUser, path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    rejected: list[int] = []

    def reject(_room: str, size: int, _limit: int) -> admission.Rejection:
        rejected.append(size)
        return admission.over_quota(QuotaExceededError(f"message quota exceeded: {len(rejected)} MiB are free"))

    pipe = machine.start("send", "ops", "--spool", str(path))
    with monkeypatch.context() as patch:
        patch.setattr(admission, "check_frame", reject)
        await assert_keeps_saving(pipe, path, "quota exceeded")
        await eventually(lambda: len(rejected) >= 3)
    await asyncio.to_thread(machine.run_ok, "tail", "ops", "--since=start", "--limit=3")  # while the input is open
    assert "quota" not in await assert_delivers(machine, pipe, "ops")  # the reason was given once


async def test_node_without_data(own_bus: RunningBus, machine: CliUser, path: Path) -> None:
    await own_bus.stop()
    data = own_bus.data_dir.rename(own_bus.data_dir.with_name("unmounted"))
    await own_bus.start()
    pipe = machine.start("send", "ops", "--spool", str(path))
    await assert_keeps_saving(pipe, path, "no users yet")
    await own_bus.stop()
    shutil.rmtree(own_bus.data_dir)
    data.rename(own_bus.data_dir)
    await own_bus.start()
    await assert_delivers(machine, pipe, "ops")


async def test_another_bus_that_does_not_know_the_key(
    ada: CliUser, add_user: UserFactory, own_bus: RunningBus, room: str, path: Path
) -> None:
    user = await asyncio.to_thread(add_user, "roamer")
    await asyncio.to_thread(ada.run_ok, "room", "add", room, "roamer")
    send = ("send", room, "--spool", str(path))
    await asyncio.to_thread(user.run_ok, *send, "first")
    pipe = user.start("--url", own_bus.url, "--state", "new.state", *send)
    await assert_keeps_saving(pipe, path, "belongs to the bus id")
    assert (await asyncio.to_thread(user.finish, pipe)).status == 1


async def test_rollback(own_bus: RunningBus, machine: CliUser, path: Path, tmp_path: Path) -> None:
    await own_bus.stop()
    snapshot = shutil.copytree(own_bus.data_dir, tmp_path / "snapshot")
    await own_bus.start()
    await asyncio.to_thread(machine.run_ok, "room", "retention", "ops", "--age=1d")
    await own_bus.stop()
    shutil.rmtree(own_bus.data_dir)
    snapshot.rename(own_bus.data_dir)
    await own_bus.start()

    pipe = machine.start("send", "ops", "--spool", str(path))
    await assert_keeps_saving(pipe, path, "rollback accept")
    await asyncio.to_thread(machine.run_ok, "rollback", "accept", "--yes")
    await assert_delivers(machine, pipe, "ops")


@pytest.mark.parametrize("status", [200, 403, 404], ids=["captive portal", "firewall", "proxy without a route"])
async def test_another_web_site(ada: CliUser, path: Path, status: int) -> None:
    async def respond(_: web.Request) -> web.Response:
        return web.Response(status=status, text="<title>Sign in</title>", content_type="text/html")

    app = web.Application()
    app.router.add_get("/{path:.*}", respond)
    async with TestServer(app) as site:
        pipe = ada.start("--json", "--url", str(site.make_url("")), "send", "ops", "--spool", str(path))
        await assert_keeps_saving(pipe, path, "not stored yet")
        result = await asyncio.to_thread(ada.finish, pipe)
    assert (result.status, result.json[0]["input_saved"], result.json[0]["waiting"]) == (1, True, len(LINES))


def test_revocation_ends_the_pipe(ada: CliUser, add_user: UserFactory, room: str, path: Path) -> None:
    user = add_user("retired")
    ada.run_ok("room", "add", room, "retired")
    ada.run_ok("user", "revoke", "retired")
    pipe = user.start("--json", "send", room, "--spool", str(path))
    write(pipe, "line")
    assert pipe.wait(COMMAND_TIMEOUT) == 1
    [result] = user.finish(pipe).json
    assert (result["input_saved"], result["waiting"]) == (False, 1)
