"""The daemon detects nats-server faults and reports them in `/healthz` and its log.

It retries where that can help, and otherwise exits with an actionable error.
"""

import asyncio
import os
import signal
import socket
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support.daemon import Daemon
from tests.support.health_checks import begin, down, health, health_where, serves, well
from tests.support.nats_server import real_server, script
from tests.support.node_options import StartDaemon
from tests.support.people import Place
from tests.support.processes import WAIT, kill_nats_server, nats_servers, no_nats_server
from unibus.server.broker.process import binary

SLOWLY = pytest.mark.faults


async def test_killed(start_daemon: StartDaemon) -> None:
    daemon: Daemon = await start_daemon()
    await begin(daemon)
    kill_nats_server(daemon.data_dir)
    told = await daemon.heard("nats-server is down")
    assert (told["reason"], told["level"]) == ("nats-server was killed by signal 9", "error")
    assert (await daemon.heard("nats-server restarted"))["restarts"] == 1
    assert (await health_where(daemon, well))["broker"]["restarts"] == 1
    await serves(daemon)


@pytest.mark.faults
async def test_hung(start_daemon: StartDaemon) -> None:
    daemon: Daemon = await start_daemon()
    await begin(daemon)
    (pid,) = nats_servers(daemon.data_dir)
    os.kill(pid, signal.SIGSTOP)
    shown = await health_where(daemon, down, 30)
    assert "nats-server is not responding" in shown["reasons"][0]
    await daemon.heard("nats-server is down")
    await health_where(daemon, well)
    assert pid not in nats_servers(daemon.data_dir)
    await serves(daemon)


@pytest.mark.faults
async def test_hung_when_the_daemon_is_told_to_end(start_daemon: StartDaemon) -> None:
    daemon: Daemon = await start_daemon()
    await begin(daemon)
    (pid,) = nats_servers(daemon.data_dir)
    os.kill(pid, signal.SIGSTOP)
    assert await daemon.stop() == 0
    await no_nats_server(daemon.data_dir)


@pytest.mark.faults
async def test_slow_to_start(start_daemon: StartDaemon, tmp_path: Path) -> None:
    server = script(
        tmp_path / "nats-server",
        f'case "$1" in --version|-t) ;; *) sleep 3;; esac\nexec {binary.find(None)} "$@"',
    )
    daemon: Daemon = await start_daemon("--nats-server", str(server))
    await begin(daemon)
    kill_nats_server(daemon.data_dir)
    await health_where(daemon, down)
    await health_where(daemon, well)
    await serves(daemon)


@pytest.mark.parametrize(
    "given", ["another program", *(pytest.param(x, marks=SLOWLY) for x in ("nothing", "an old server", "no program"))]
)
async def test_a_wrong_program_in_its_place_is_given_up_with_what_to_do(
    start_daemon: StartDaemon, tmp_path: Path, given: str
) -> None:
    path = tmp_path / "nats-server"
    daemon: Daemon = await start_daemon("--nats-server", str(real_server(path)))
    if given == "nothing":
        path.unlink()
    elif given == "no program":
        path.write_bytes(b"\x7fELF and nothing more")
    else:
        script(path, "echo nats-server: v2.9.1" if given == "an old server" else "echo something else")
    kill_nats_server(daemon.data_dir)
    shown = await health_where(daemon, lambda found: down(found) and "nats-server" in found["reasons"][0])
    assert shown["status"] == "degraded"
    assert await daemon.ended() == 1
    words = {"nothing": "cannot be run", "an old server": "is nats-server 2.9.1"}
    last = daemon.said.splitlines()[-1]
    assert last.startswith(f"unibus-membershipd: {path} {words.get(given, 'is not a nats-server')}")
    assert last.endswith("--nats-server")
    assert "Traceback" not in daemon.said
    refused = [entry for entry in daemon.log if entry["event"] == "nats-server restart failed"]
    assert len(refused) > 2, "the daemon should retry before it exits"


async def test_a_program_that_is_replaced_is_waited_for(start_daemon: StartDaemon, tmp_path: Path) -> None:
    path = tmp_path / "nats-server"
    daemon: Daemon = await start_daemon("--nats-server", str(real_server(path)))
    await begin(daemon)
    script(path, "echo half of it")
    kill_nats_server(daemon.data_dir)
    assert "is not a nats-server" in str((await daemon.heard("nats-server restart failed"))["reason"])
    real_server(path)
    await health_where(daemon, well)
    await serves(daemon)


async def test_its_port_taken(start_daemon: StartDaemon) -> None:
    daemon: Daemon = await start_daemon()
    await begin(daemon)
    with socket.socket() as squatter:
        squatter.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        kills = 1
        while not await taken(daemon, squatter, kills):
            await daemon.heard("nats-server restarted", kills)
            kills += 1
        shown = await health_where(daemon, lambda found: down(found) and "already in use" in found["reasons"][0])
        assert shown["reasons"][0].startswith("the broker is down: ")
        assert "address already in use" in str((await daemon.heard("nats-server restart failed"))["reason"])
    await health_where(daemon, well)
    await serves(daemon)


async def taken(daemon: Daemon, squatter: socket.socket, kills: int) -> bool:
    """Kill nats-server and bind its port. Return False if the restarted server bound it first."""
    kill_nats_server(daemon.data_dir)
    await daemon.heard("nats-server is down", kills)
    try:
        squatter.bind(("127.0.0.1", daemon.nats_port))
    except OSError:
        return False
    squatter.listen()
    return True


def block(data_dir: Path) -> Path:
    (found,) = (data_dir / "nats").rglob("*.blk")
    return found


def damage_the_beginning(data_dir: Path) -> None:
    with block(data_dir).open("r+b") as file:
        file.write(os.urandom(64))


def cut_off_half(data_dir: Path) -> None:
    path = block(data_dir)
    os.truncate(path, path.stat().st_size // 2)


def take_the_index_and_damage_the_middle(data_dir: Path) -> None:
    path = block(data_dir)
    path.with_name("index.db").unlink()
    with path.open("r+b") as file:
        file.seek(path.stat().st_size // 2)
        file.write(os.urandom(64))


def remove_all(data_dir: Path) -> None:
    for path in sorted((data_dir / "nats").rglob("*"), reverse=True):
        path.rmdir() if path.is_dir() else path.unlink()


@pytest.mark.parametrize(
    "damage",
    [
        damage_the_beginning,
        pytest.param(cut_off_half, marks=SLOWLY),
        pytest.param(take_the_index_and_damage_the_middle, marks=SLOWLY),
        pytest.param(remove_all, marks=SLOWLY),
    ],
)
async def test_a_damaged_store_is_named_until_an_operator_has_dealt_with_it(
    start_daemon: StartDaemon, damage: Callable[[Path], None]
) -> None:
    """nats-server itself reports healthy after such a loss."""
    first: Daemon = await start_daemon()
    await begin(first)
    assert await first.stop() == 0
    damage(first.data_dir)
    for _ in range(2):  # the report survives a restart
        daemon: Daemon = await start_daemon()
        (reason,) = (await health(daemon))["reasons"]
        assert reason.startswith("acknowledged messages are lost: the store ")
        assert str(daemon.data_dir) not in reason, "/healthz is public"
        assert (await daemon.heard("messages are lost"))["level"] == "error"
        async with asyncio.timeout(WAIT), Place(daemon.url, daemon.data_dir).enter("ada") as ada:
            await (await ada.room("ops")).send("after the loss")
        assert await daemon.stop() == 0
    (first.data_dir / "messages-mark").unlink()
    assert well(await health(await start_daemon()))


async def test_what_damage_the_server_itself_mends_is_no_loss(start_daemon: StartDaemon) -> None:
    first: Daemon = await start_daemon()
    await begin(first)
    assert await first.stop() == 0
    stream = block(first.data_dir).parents[1]
    (stream / "meta.inf").write_bytes(os.urandom(64))
    (stream / "meta.sum").unlink()
    (stream / "msgs" / "index.db").write_bytes(os.urandom(64))
    daemon: Daemon = await start_daemon()
    assert well(await health(daemon))
    await serves(daemon)
