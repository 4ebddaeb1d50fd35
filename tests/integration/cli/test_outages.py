"""Commands report an outage and continue when it is over."""

import asyncio
import json
import os
import signal
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from tests.support.builders import identity
from tests.support.bus import RunningBus, run_bus, run_bus_sync
from tests.support.cli import CliUser, interrupt
from tests.support.daemon import Daemon, fork
from tests.support.processes import nats_server_pids
from unibus.client._config.identity_file import save_identity


@pytest.fixture
def daemon(tmp_path: Path) -> Iterator[RunningBus]:
    """A dedicated daemon, because these tests pause it."""
    with run_bus_sync(tmp_path, "--data-dir", str(tmp_path / "local_files")) as daemon:
        yield daemon


@pytest.mark.slow
def test_send_reports_stall(daemon: RunningBus, tmp_path: Path) -> None:
    ada = CliUser(tmp_path / "ada", daemon.url)
    ada.run_ok("init", "ada", "--token-file", str(daemon.data_dir / "bootstrap-token"))
    ada.run_ok("room", "create", "ops")
    (server,) = nats_server_pids(daemon.data_dir)
    os.kill(server, signal.SIGSTOP)
    sender, interrupted_sender = ada.start("send", "ops", "hello"), ada.start("--json", "send", "ops", "now or never")
    assert sender.stderr is not None
    assert interrupted_sender.stderr is not None
    assert sender.stderr.readline().startswith(b"not stored yet, retrying: ")
    assert json.loads(interrupted_sender.stderr.readline())["note"].startswith("not stored yet, retrying: ")
    interrupt(interrupted_sender)
    result = ada.finish(interrupted_sender)
    *_, last = filter(None, result.err.splitlines())
    assert json.loads(last)["note"].endswith("may not have been stored: the connection to the bus is closed")
    assert (result.status, result.out) == (130, "")
    with suppress(ProcessLookupError):  # on a busy machine, the daemon has already replaced its frozen server
        os.kill(server, signal.SIGKILL)
    assert ada.finish(sender).out.startswith("sent ")


@pytest.mark.slow
def test_audit_follow_resumes(daemon: RunningBus, tmp_path: Path) -> None:
    ada = CliUser(tmp_path / "ada", daemon.url)
    ada.run_ok("init", "ada", "--token-file", str(daemon.data_dir / "bootstrap-token"))
    follower = ada.start("audit", "--follow")
    assert follower.stdout is not None
    assert follower.stderr is not None
    assert "bus.create" in follower.stdout.readline().decode()
    os.kill(daemon.pid, signal.SIGSTOP)
    try:
        assert follower.stderr.readline().startswith(b"retrying: ")
    finally:
        os.kill(daemon.pid, signal.SIGCONT)
    ada.run_ok("room", "create", "ops")
    assert "room.create" in follower.stdout.readline().decode()
    interrupt(follower)
    assert ada.finish(follower).status == 130


async def test_send_retry_waits_for_a_restart(tmp_path: Path) -> None:
    with run_bus_sync(tmp_path) as first:
        ada = CliUser(tmp_path / "ada", first.url)
        ada.run_ok("init", "ada", "--token-file", str(first.data_dir / "bootstrap-token"))
        ada.run_ok("room", "create", "ops")
    patient = ada.start("send", "ops", "--retry", "1m", "--resolved", "job", "waited")
    assert first.url in ada.run_error("send", "ops", "--retry", "7s", "gave up")  # outlasts a send without --retry
    assert "--retry" in ada.run_error("send", "ops", "impatient")
    patient.send_signal(signal.SIGSTOP)
    second = Daemon(await fork(first.data_dir, "--http-bind", first.url.removeprefix("http://")), first.data_dir)
    try:
        ada.run_ok("send", "ops", "--retry", "1m", "--firing", "job", "overtook")
        patient.send_signal(signal.SIGCONT)
        assert ada.finish(patient).out.startswith("sent ")
        messages = ada.run_json("tail", "ops", "--since", "start", "--no-follow")
        assert [message["text"] for message in messages] == ["overtook", "waited"]
        assert "overtook" in ada.run("pending").out
        ada.run_ok("send", "ops", "--resolved", "job")
        assert "overtook" not in ada.run("pending").out
    finally:
        patient.send_signal(signal.SIGCONT)
        await second.stop()


async def test_ask_waits_through_a_restart(tmp_path: Path) -> None:
    async with run_bus(tmp_path / "data", users=["ada", "bob"], process=True) as bus:
        async with bus.connect_as("ada") as ada:
            await (await ada.create_room("ops")).add("bob")
        bob = CliUser(tmp_path / "bob", bus.url)
        save_identity(identity("bob"), bob.identity)
        await bus.stop()
        with bob.start("ask", "ops", "Deploy?", "--from", "ada", "--timeout", "60") as process:
            await bus.start()
            async with bus.connect_as("ada") as ada:
                (question,) = [message async for message in (await ada.room("ops")).messages("start", limit=1)]
            await bus.kill()
            await bus.start()
            async with bus.connect_as("ada") as ada:
                await (await ada.room("ops")).send("approve", reply_to=question)
            result = await asyncio.to_thread(bob.finish, process)
    assert (result.status, result.out) == (0, "approve\n")
