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

import pytest

from tests.integration.server.broker.stage import (
    ROOM,
    Logbook,
    Member,
    Stage,
    TablePolicy,
    can_connect,
    eventually,
    shake_hands,
)
from tests.support.builders import Story
from tests.support.directories import contents
from tests.support.processes import freeze, nats_servers
from unibus.crypto.nkeys import SigningKey, encode_seed
from unibus.errors import StartupError
from unibus.model.records import read_record
from unibus.server.broker.broker import Broker
from unibus.server.broker.cluster.peers import Peers
from unibus.server.broker.options import BrokerOptions
from unibus.server.broker.process import launch
from unibus.server.broker.process.nats_process import NatsProcess
from unibus.server.broker.session.monitor import CHECK_EVERY, SILENT_FOR
from unibus.server.broker.system_connections import SERVER_TIMEOUT, SystemConnections
from unibus.server.services.log_throttle import ACTOR_AT_ONCE


def _server_pid(data_dir: Path) -> int:
    (pid,) = nats_servers(data_dir)
    return pid


def _process_bytes(pid: int, name: str) -> bytes:
    return Path(f"/proc/{pid}/{name}").read_bytes()


def _is_there(pid: int) -> bool:
    """Return whether the process exists and is not a zombie."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0] != "Z"
    except (FileNotFoundError, ProcessLookupError):  # it exited before or during the read
        return False


async def test_a_killed_server_comes_back_with_its_frames_and_its_callout(stage: Stage, tmp_path: Path) -> None:
    alice = stage.member(ROOM)
    port = stage.plane.client_port
    async with stage.connect(alice) as a:
        assert (await a.publish(data=b"acknowledged"))["seq"] == 1
        os.kill(_server_pid(tmp_path), signal.SIGKILL)
        await a.closed.wait()
    told = await stage.log.heard("nats-server is down")
    assert told["reason"] == "nats-server was killed by signal 9"
    await stage.log.heard("nats-server restarted", restarts=1)
    assert stage.plane.client_port == port
    assert stage.plane.status().ready is True
    async with stage.connect(alice) as again:
        assert await (await again.read()).bodies(1) == [b"acknowledged"]
    assert not await can_connect(stage, Member())


class Saboteur(Peers):
    """Kills the second server while the daemon is still opening its session."""

    def __init__(self, data_dir: Path, log: Logbook) -> None:
        super().__init__("one", tuple, self._followed, log.logger)
        self._data_dir = data_dir
        self._met = 0

    async def listen(self, links: SystemConnections) -> Callable[[], Awaitable[None]]:
        self._met += 1
        if self._met == 2:
            os.kill(_server_pid(self._data_dir), signal.SIGKILL)
            await links.lost
        return await super().listen(links)

    async def _followed(self, log: str, position: int) -> None: ...


async def test_a_server_that_dies_while_it_starts_is_started_again(tmp_path: Path) -> None:
    policy, log = TablePolicy(), Logbook()
    plane = Broker(BrokerOptions(tmp_path, port=0), policy, log.logger, peers=Saboteur(tmp_path, log))
    await plane.start()
    try:
        os.kill(_server_pid(tmp_path), signal.SIGKILL)
        await log.heard("nats-server restart failed")
        await log.heard("nats-server restarted", restarts=2)
        assert not plane.supervisor.failed.done()
    finally:
        await plane.stop()


def _is_gone(pid: int) -> bool:
    return not _is_there(pid)


def _taken(squatter: socket.socket, port: int) -> bool:
    """Take the port, unless the next server was faster."""
    try:
        squatter.bind(("127.0.0.1", port))
    except OSError:
        return False
    squatter.listen()
    return True


async def test_while_the_server_is_down_the_status_says_why_and_effects_pass(stage: Stage, tmp_path: Path) -> None:
    with socket.socket() as squatter:
        squatter.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        while True:
            await eventually(lambda: bool(stage.plane.status().ready and nats_servers(tmp_path)))
            pid = _server_pid(tmp_path)
            os.kill(pid, signal.SIGKILL)
            await eventually(partial(_is_gone, pid))
            if _taken(squatter, stage.plane.client_port):
                break
        told = await stage.log.heard("nats-server restart failed")
        assert "address already in use" in str(told["reason"])
        status = stage.plane.status()
        assert (status.ready, status.jetstream, status.listen) == (False, False, None)
        assert "address already in use" in str(status.reason)
        await stage.plane.cut(Member().user)
        await stage.plane.withdraw(Member().user, ROOM)
        await stage.plane.announce({Member().user}, read_record(Story().records[0]), {})
    await stage.log.heard("nats-server restarted")


async def test_a_server_that_does_not_obey_a_revocation_is_killed(stage: Stage, tmp_path: Path) -> None:
    alice = stage.member(ROOM)
    async with stage.connect(alice) as a:
        pid = _server_pid(tmp_path)
        freeze(pid)
        del stage.policy.rooms[alice.user]
        await stage.plane.cut(alice.user)
        assert not _is_there(pid)
        await a.closed.wait()
    await stage.log.heard("nats-server restarted")
    assert not await can_connect(stage, alice)


async def test_a_revocation_that_a_dead_server_did_not_answer_spares_the_next(stage: Stage, tmp_path: Path) -> None:
    async with stage.connect(stage.member(ROOM)) as a:
        pid = _server_pid(tmp_path)
        freeze(pid)
        cutting = asyncio.create_task(stage.plane.cut(a.member.user))
        await asyncio.sleep(0)  # let it send the request
        os.kill(pid, signal.SIGKILL)
        await stage.log.heard("nats-server restarted")
        assert cutting.done()
    assert stage.plane.status().restarts == 1


async def test_a_server_that_is_busy_for_seconds_is_not_given_up(tmp_path: Path) -> None:
    now, policy, log = 100.0, TablePolicy(), Logbook()
    plane = Broker(BrokerOptions(tmp_path, port=0), policy, log.logger, monotonic=lambda: now)
    await plane.start()
    try:
        stage = Stage(plane, policy, log)
        async with stage.connect(stage.member(ROOM)) as a:
            busy = _server_pid(tmp_path)
            freeze(busy)
            now += 2 * SILENT_FOR  # as if an import had paused polling
            await asyncio.sleep(CHECK_EVERY + SERVER_TIMEOUT + 0.5)  # let one poll time out
            os.kill(busy, signal.SIGCONT)
            assert (await a.publish())["seq"] == 1
        assert plane.status().restarts == 0
    finally:
        await plane.stop()


async def test_a_frozen_server_is_noticed_and_replaced(stage: Stage, tmp_path: Path) -> None:
    frozen = _server_pid(tmp_path)
    freeze(frozen)
    await stage.log.heard("nats-server is down", within=30, reason="nats-server is not responding")
    await stage.log.heard("nats-server restarted")
    assert not _is_there(frozen)
    assert await can_connect(stage, stage.member(ROOM))


async def test_stop_leaves_no_process_and_can_be_started_again(tmp_path: Path) -> None:
    policy, alice = TablePolicy(), Member()
    policy.rooms[alice.user] = {ROOM}
    for sequence in (1, 2):
        log = Logbook()
        plane = Broker(BrokerOptions(tmp_path, port=0), policy, log.logger)
        await plane.start()
        try:
            async with Stage(plane, policy, log).connect(alice) as a:
                assert (await a.publish())["seq"] == sequence
            pid = _server_pid(tmp_path)
        finally:
            await plane.stop()
        assert not _is_there(pid)
        assert plane.status().reason == "stopped"
        assert not [entry for entry in log.entries if entry["level"] == "error"]


async def test_a_port_in_use_refuses_the_start_by_name(tmp_path: Path) -> None:
    with socket.socket() as squatter:
        squatter.bind(("127.0.0.1", 0))
        squatter.listen()
        options = BrokerOptions(tmp_path, port=squatter.getsockname()[1])
        said = f"cannot listen on --nats-bind 127.0.0.1:{options.port}: address already in use; stop the program"
        with pytest.raises(StartupError, match=said):
            await Broker(options, TablePolicy(), Logbook().logger).start()


async def test_no_directory_name_breaks_out_of_the_configuration(tmp_path: Path) -> None:
    odd = tmp_path / 'we"ird $HOME \\ {listen: "0.0.0.0:1"} # é'
    odd.mkdir()
    plane = Broker(BrokerOptions(odd, port=0), TablePolicy(), Logbook().logger)
    await plane.start()
    await plane.stop()
    assert (odd / "nats" / "jetstream").is_dir()


async def test_a_data_directory_that_cannot_be_used_refuses_the_start(tmp_path: Path) -> None:
    (tmp_path / "run").write_text("in the way")
    with pytest.raises(StartupError, match=r"cannot create .*run: file exists"):
        await Broker(BrokerOptions(tmp_path, port=0), TablePolicy(), Logbook().logger).start()


async def test_the_server_dies_with_a_daemon_that_is_killed(tmp_path: Path) -> None:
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
    assert _is_there(pid)
    daemon.kill()
    await daemon.wait()
    await eventually(lambda: not _is_there(pid))


async def test_no_secret_leaves_the_daemons_memory(tmp_path: Path) -> None:
    secrets: list[bytes] = []

    def random(count: int) -> bytes:
        secrets.append(os.urandom(count))
        return secrets[-1]

    plane = Broker(BrokerOptions(tmp_path, port=0), TablePolicy(), Logbook().logger, random=random)
    await plane.start()
    try:
        pid = _server_pid(tmp_path)
        config = tmp_path / "run" / "nats-server.conf"
        assert stat.S_IMODE(config.stat().st_mode) == 0o600
        assert stat.S_IMODE(config.parent.stat().st_mode) == 0o700
        seen = [*contents(tmp_path).values()] + [_process_bytes(pid, name) for name in ("cmdline", "environ")]
    finally:
        await plane.stop()
    keys = [secret for secret in secrets if len(secret) == 32]
    assert len(keys) == 6
    for key in keys:
        written = [encode_seed(kind, key) for kind in "UAX"] + [key.hex(), base64.b64encode(key).decode()]
        assert not [text for text in [key, *map(str.encode, written)] for data in seen if text in data]
    assert SigningKey.from_seed(keys[0], "A").public.encode() in b"".join(seen), "the search would find the public half"


async def test_what_runs_is_read_back(stage: Stage) -> None:
    status = stage.plane.status()
    assert status.listen == f"127.0.0.1:{stage.plane.client_port}"
    assert (status.ready, status.jetstream, status.durable, status.auth) == (True, True, True, "enforce")
    assert str(status.version).startswith("2.")


async def test_who_makes_the_server_talk_hides_nothing_else_that_it_says(tmp_path: Path) -> None:
    refused = '[7] [ERR] %s - authentication error - Nkey "' + "A" * 5000 + '"'
    said = [
        *(refused % f"203.0.113.7:{1024 + number} - cid:{number}" for number in range(500)),
        refused % "[2001:db8::8]:1024 - cid:500",
        "[7] [WRN] JetStream is short of something",
    ]
    (tmp_path / "said").write_text("\n".join(said) + "\n")
    server, log = tmp_path / "nats-server", Logbook()
    server.write_text(f'#!/bin/sh\nexec /bin/cat "{tmp_path}/said" >&2\n')
    server.chmod(0o700)
    child = await NatsProcess.start(server, tmp_path / "conf", log.logger)
    await child.ended
    lines = [str(entry["line"]) for entry in log.entries]
    assert [line.partition(":")[0] for line in lines[:-2]] == ["203.0.113.7"] * ACTOR_AT_ONCE
    assert lines[-2].startswith("[2001:db8::8]:1024 - cid:500 - authentication error")
    assert lines[-1] == "JetStream is short of something"
    assert max(map(len, lines)) == 500


async def test_a_strangers_words_never_pass_for_the_servers_own(stage: Stage) -> None:
    """nats-server logs the nkey of a rejected login, which must not be able to trigger a restart."""
    name = "x [FTL] Filestore [ROOMS] critical write error: x: no space"
    assert "Authorization" in await shake_hands(stage.plane.client_port, lambda _: {"nkey": name, "sig": "x"})
    await eventually(lambda: any("no space" in str(entry.get("line")) for entry in stage.log.entries))
    assert stage.plane.status().reasons == []


async def test_launch_refuses_when_its_daemon_is_gone() -> None:
    launcher = await asyncio.create_subprocess_exec(
        *(sys.executable, "-I", "-S", launch.__file__, "1", "/bin/true"), stderr=asyncio.subprocess.PIPE
    )
    _, said = await launcher.communicate()
    assert (launcher.returncode, said) == (1, b"the daemon exited before nats-server started\n")
