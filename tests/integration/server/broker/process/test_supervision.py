"""Supervision of the embedded nats-server: crashes, hangs, port conflicts, secrets and logging."""

import asyncio
import base64
import os
import signal
import socket
import stat
import sys
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from unittest.mock import Mock

import pytest

from tests.support.broker.harness import (
    ROOM,
    BrokerHarness,
    LogRecorder,
    Member,
    TablePolicy,
    build_broker,
    can_connect,
    try_login,
)
from tests.support.builders import DirectoryBuilder
from tests.support.directories import read_tree
from tests.support.internal_errors import fail_once
from tests.support.polling import eventually
from tests.support.processes import freeze, nats_server_pids
from unibus._errors import StartupError
from unibus._util.tasks import backoff_delays
from unibus.crypto.nkeys import SigningKey, encode_seed
from unibus.model.records import read_record
from unibus.server.broker.cluster.peers import PeerConfirmations
from unibus.server.broker.process import launch, write_errors
from unibus.server.broker.process.nats_process import NatsProcess
from unibus.server.broker.session.monitor import POLL_INTERVAL
from unibus.server.broker.session.stall import UNRESPONSIVE_TIMEOUT
from unibus.server.broker.settings.options import BrokerOptions
from unibus.server.broker.system_connections import SYSTEM_TIMEOUT, SystemConnections
from unibus.server.services.limits.log_throttle import ACTOR_BURST

pytestmark = pytest.mark.deadlines("real")


def _server_pid(data_dir: Path) -> int:
    (pid,) = nats_server_pids(data_dir)
    return pid


def _process_bytes(pid: int, name: str) -> bytes:
    return Path(f"/proc/{pid}/{name}").read_bytes()


def _is_running(pid: int) -> bool:
    """Return whether the process exists and is not a zombie."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0] != "Z"
    except FileNotFoundError, ProcessLookupError:  # it exited before or during the read
        return False


@pytest.mark.usefixtures("harness")
async def test_server_has_a_soft_memory_limit(tmp_path: Path) -> None:
    environment = _process_bytes(_server_pid(tmp_path), "environ")
    assert b"GOMEMLIMIT=" in environment
    assert b"GOMAXPROCS=8" in environment


async def test_killed_server_restarts_with_its_data(harness: BrokerHarness, tmp_path: Path) -> None:
    alice = harness.member(ROOM)
    port = harness.broker.client_port
    async with harness.connect(alice) as alice_conn:
        assert (await alice_conn.publish(data=b"acknowledged"))["seq"] == 1
        os.kill(_server_pid(tmp_path), signal.SIGKILL)
        await alice_conn.closed.wait()
    entry = await harness.log.wait_for("nats-server is down")
    assert entry["reason"] == "nats-server was killed by signal 9"
    await harness.log.wait_for("nats-server restarted", restarts=1)
    assert harness.broker.client_port == port
    assert harness.broker.status().ready is True
    async with harness.connect(alice) as reconnected:
        assert await (await reconnected.read()).bodies(1) == [b"acknowledged"]
    assert not await can_connect(harness, Member())


class Saboteur(PeerConfirmations):
    """Kills the second server while the daemon is still opening its session."""

    def __init__(self, data_dir: Path, log: LogRecorder) -> None:
        super().__init__("one", tuple, self._wait_applied, log.logger)
        self._data_dir = data_dir
        self._sessions = 0

    async def listen(self, conns: SystemConnections) -> Callable[[], Awaitable[None]]:
        self._sessions += 1
        if self._sessions == 2:
            os.kill(_server_pid(self._data_dir), signal.SIGKILL)
            await conns.lost
        return await super().listen(conns)

    async def _wait_applied(self, log: str, position: int) -> None: ...


async def test_crash_during_startup_is_retried(tmp_path: Path) -> None:
    policy, log = TablePolicy(), LogRecorder()
    broker = build_broker(BrokerOptions(tmp_path, port=0), policy, log.logger, peers=Saboteur(tmp_path, log))
    await broker.start()
    try:
        os.kill(_server_pid(tmp_path), signal.SIGKILL)
        await log.wait_for("nats-server restart failed")
        await log.wait_for("nats-server restarted", restarts=2)
        assert not broker.supervisor.failed.done()
    finally:
        await broker.stop()


@pytest.mark.parametrize(("stable_uptime", "sequences"), [(0.0, 3), (3600.0, 1)])
async def test_only_a_stable_run_resets_the_backoff(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, stable_uptime: float, sequences: int
) -> None:
    backoff = Mock(wraps=backoff_delays)
    monkeypatch.setattr("unibus.server.broker.session.supervisor.backoff_delays", backoff)
    monkeypatch.setattr("unibus.server.broker.session.supervisor.STABLE_UPTIME", stable_uptime)
    log = LogRecorder()
    broker = build_broker(BrokerOptions(tmp_path, port=0), TablePolicy(), log.logger)
    await broker.start()
    try:
        for restarts in (1, 2):
            os.kill(_server_pid(tmp_path), signal.SIGKILL)
            await log.wait_for("nats-server restarted", restarts=restarts)
        assert backoff.call_count == sequences
    finally:
        await broker.stop()


def _is_gone(pid: int) -> bool:
    return not _is_running(pid)


def _try_listen(squatter: socket.socket, port: int) -> bool:
    """Take the port, unless the next server was faster."""
    try:
        squatter.bind(("127.0.0.1", port))
    except OSError:
        return False
    squatter.listen()
    return True


async def test_status_and_effects_while_server_is_down(harness: BrokerHarness, tmp_path: Path) -> None:
    with socket.socket() as squatter:
        squatter.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        while True:
            await eventually(lambda: bool(harness.broker.status().ready and nats_server_pids(tmp_path)))
            pid = _server_pid(tmp_path)
            os.kill(pid, signal.SIGKILL)
            await eventually(partial(_is_gone, pid))
            if _try_listen(squatter, harness.broker.client_port):
                break
        entry = await harness.log.wait_for("nats-server restart failed")
        assert "address already in use" in str(entry["reason"])
        status = harness.broker.status()
        assert (status.ready, status.jetstream, status.listen) == (False, False, None)
        assert "address already in use" in str(status.reason)
        await harness.broker.disconnect(Member().user)
        await harness.broker.revoke_room(Member().user, ROOM)
        await harness.broker.announce({Member().user}, read_record(DirectoryBuilder().records[0]), {})
    await harness.log.wait_for("nats-server restarted")


async def test_failed_write_monitor_restarts_server(harness: BrokerHarness, monkeypatch: pytest.MonkeyPatch) -> None:
    fail_once(monkeypatch, write_errors, "_is_store_busy")
    await harness.log.wait_for("nats-server restarted")
    assert harness.broker.status().restarts == 1


async def test_failed_revocation_kills_server(harness: BrokerHarness, tmp_path: Path) -> None:
    alice = harness.member(ROOM)
    async with harness.connect(alice) as alice_conn:
        pid = _server_pid(tmp_path)
        freeze(pid)
        del harness.policy.rooms[alice.user]
        await harness.broker.disconnect(alice.user)
        assert not _is_running(pid)
        await alice_conn.closed.wait()
    await harness.log.wait_for("nats-server restarted")
    assert not await can_connect(harness, alice)


async def test_revocation_on_dead_server_spares_its_successor(harness: BrokerHarness, tmp_path: Path) -> None:
    async with harness.connect(harness.member(ROOM)) as alice_conn:
        pid = _server_pid(tmp_path)
        freeze(pid)
        revocation = asyncio.create_task(harness.broker.disconnect(alice_conn.member.user))
        await asyncio.sleep(0)  # let it send the request
        os.kill(pid, signal.SIGKILL)
        await harness.log.wait_for("nats-server restarted")
        assert revocation.done()
    assert harness.broker.status().restarts == 1


async def test_briefly_unresponsive_server_is_not_restarted(tmp_path: Path) -> None:
    now, policy, log = 100.0, TablePolicy(), LogRecorder()
    broker = build_broker(BrokerOptions(tmp_path, port=0), policy, log.logger, monotonic=lambda: now)
    await broker.start()
    try:
        harness = BrokerHarness(broker, policy, log)
        async with harness.connect(harness.member(ROOM)) as alice_conn:
            pid = _server_pid(tmp_path)
            freeze(pid)
            now += 2 * UNRESPONSIVE_TIMEOUT  # as if an import had paused polling
            await asyncio.sleep(POLL_INTERVAL + SYSTEM_TIMEOUT + 0.5)  # let one poll time out
            os.kill(pid, signal.SIGCONT)
            assert (await alice_conn.publish())["seq"] == 1
        assert broker.status().restarts == 0
    finally:
        await broker.stop()


async def test_frozen_server_is_replaced(harness: BrokerHarness, tmp_path: Path) -> None:
    pid = _server_pid(tmp_path)
    freeze(pid)
    await harness.log.wait_for("nats-server is down", timeout=30, reason="nats-server is not responding")
    await harness.log.wait_for("nats-server restarted")
    assert not _is_running(pid)
    assert await can_connect(harness, harness.member(ROOM))


async def test_stop_leaves_no_process_and_can_be_started_again(tmp_path: Path) -> None:
    policy, alice = TablePolicy(), Member()
    policy.rooms[alice.user] = {ROOM}
    for sequence in (1, 2):
        log = LogRecorder()
        broker = build_broker(BrokerOptions(tmp_path, port=0), policy, log.logger)
        await broker.start()
        try:
            async with BrokerHarness(broker, policy, log).connect(alice) as alice_conn:
                assert (await alice_conn.publish())["seq"] == sequence
            pid = _server_pid(tmp_path)
        finally:
            await broker.stop()
        assert not _is_running(pid)
        assert broker.status().reason == "stopped"
        assert not [entry for entry in log.entries if entry["level"] == "error"]


async def test_port_in_use_fails_startup(tmp_path: Path) -> None:
    with socket.socket() as squatter:
        squatter.bind(("127.0.0.1", 0))
        squatter.listen()
        options = BrokerOptions(tmp_path, port=squatter.getsockname()[1])
        output = f"cannot listen on --nats-bind 127.0.0.1:{options.port}: address already in use; stop the program"
        with pytest.raises(StartupError, match=output):
            await build_broker(options, TablePolicy(), LogRecorder().logger).start()


async def test_directory_name_cannot_inject_config(tmp_path: Path) -> None:
    directory = tmp_path / 'we"ird $HOME \\ {listen: "0.0.0.0:1"} # é'
    directory.mkdir()
    broker = build_broker(BrokerOptions(directory, port=0), TablePolicy(), LogRecorder().logger)
    await broker.start()
    await broker.stop()
    assert (directory / "nats" / "jetstream").is_dir()


async def test_unusable_data_directory_fails_startup(tmp_path: Path) -> None:
    (tmp_path / "run").write_text("in the way")
    with pytest.raises(StartupError, match=r"cannot create .*run: file exists"):
        await build_broker(BrokerOptions(tmp_path, port=0), TablePolicy(), LogRecorder().logger).start()


async def test_server_dies_with_daemon(tmp_path: Path) -> None:
    daemon = await asyncio.create_subprocess_exec(
        sys.executable,
        "-m",
        "tests.support.broker.standalone",
        str(tmp_path),
        stdout=asyncio.subprocess.PIPE,
    )
    assert daemon.stdout is not None
    assert await daemon.stdout.readline() == b"ready\n"
    pid = _server_pid(tmp_path)
    assert _is_running(pid)
    daemon.kill()
    await daemon.wait()
    await eventually(lambda: not _is_running(pid))


async def test_no_secret_leaves_the_daemons_memory(tmp_path: Path) -> None:
    secrets: list[bytes] = []

    def random(count: int) -> bytes:
        secrets.append(os.urandom(count))
        return secrets[-1]

    broker = build_broker(BrokerOptions(tmp_path, port=0), TablePolicy(), LogRecorder().logger, random=random)
    await broker.start()
    try:
        pid = _server_pid(tmp_path)
        config = tmp_path / "run" / "nats-server.conf"
        assert stat.S_IMODE(config.stat().st_mode) == 0o600
        assert stat.S_IMODE(config.parent.stat().st_mode) == 0o700
        exposed_data = [*read_tree(tmp_path).values()] + [_process_bytes(pid, name) for name in ("cmdline", "environ")]
    finally:
        await broker.stop()
    keys = [secret for secret in secrets if len(secret) == 32]
    assert len(keys) == 6
    for key in keys:
        encodings = [encode_seed(kind, key) for kind in "UAX"] + [key.hex(), base64.b64encode(key).decode()]
        assert not [text for text in [key, *map(str.encode, encodings)] for data in exposed_data if text in data]
    assert SigningKey.from_seed(keys[0], "A").public.encode() in b"".join(exposed_data), (
        "the search would find the public half"
    )


async def test_status_reflects_running_server(harness: BrokerHarness) -> None:
    status = harness.broker.status()
    assert status.listen == f"127.0.0.1:{harness.broker.client_port}"
    assert (status.ready, status.jetstream, status.durable, status.auth) == (True, True, True, "enforce")
    assert str(status.version).startswith("2.")


async def test_log_flood_does_not_hide_other_lines(tmp_path: Path) -> None:
    auth_error = '[7] [ERR] %s - authentication error - Nkey "' + "A" * 5000 + '"'
    output = [
        *(auth_error % f"203.0.113.7:{1024 + number} - cid:{number}" for number in range(500)),
        auth_error % "[2001:db8::8]:1024 - cid:500",
        "[7] [WRN] JetStream is short of something",
    ]
    (tmp_path / "said").write_text("\n".join(output) + "\n")
    server, log = tmp_path / "nats-server", LogRecorder()
    server.write_text(f'#!/bin/sh\nexec /bin/cat "{tmp_path}/said" >&2\n')
    server.chmod(0o700)
    process = await NatsProcess.start(server, tmp_path / "conf", log.logger)
    await process.exited
    lines = [str(entry["line"]) for entry in log.entries]
    assert [line.partition(":")[0] for line in lines[:-2]] == ["203.0.113.7"] * ACTOR_BURST
    assert lines[-2].startswith("[2001:db8::8]:1024 - cid:500 - authentication error")
    assert lines[-1] == "JetStream is short of something"
    assert max(map(len, lines)) == 500


async def test_client_supplied_log_text_has_no_effect(harness: BrokerHarness) -> None:
    """nats-server logs the nkey of a rejected login, which must not be able to trigger a restart."""
    name = "x [FTL] Filestore [ROOMS] critical write error: x: no space"
    assert "Authorization" in await try_login(harness.broker.client_port, lambda _: {"nkey": name, "sig": "x"})
    await eventually(lambda: any("no space" in str(entry.get("line")) for entry in harness.log.entries))
    assert harness.broker.status().reasons == []


async def test_launcher_exits_if_parent_is_gone() -> None:
    launcher = await asyncio.create_subprocess_exec(
        *(sys.executable, "-I", "-S", launch.__file__, "1", "/bin/true"), stderr=asyncio.subprocess.PIPE
    )
    _, output = await launcher.communicate()
    assert (launcher.returncode, output) == (1, b"the daemon exited before nats-server started\n")
