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

from tests.support.bus import RunningBus
from tests.support.daemon import Daemon
from tests.support.health_checks import (
    assert_serving,
    get_health,
    is_broker_down,
    is_healthy,
    populate_bus,
    wait_for_health,
)
from tests.support.nats_server import write_script, write_server_wrapper
from tests.support.processes import TIMEOUT, kill_nats_server, nats_server_pids, wait_nats_server_exit
from unibus.server.broker.process import binary

FAULTS = pytest.mark.faults


@pytest.mark.deadlines("real")  # a login during the restart must fail before the client gives up
async def test_killed_broker_is_restarted(node: RunningBus) -> None:
    daemon = await node.launch()
    await populate_bus(daemon)
    kill_nats_server(daemon.data_dir)
    entry = await daemon.wait_for_log("nats-server is down")
    assert (entry["reason"], entry["level"]) == ("nats-server was killed by signal 9", "error")
    assert (await daemon.wait_for_log("nats-server restarted"))["restarts"] == 1
    assert (await wait_for_health(daemon, is_healthy))["broker"]["restarts"] == 1
    await assert_serving(daemon)


@pytest.mark.faults
async def test_hung_broker_is_restarted(node: RunningBus) -> None:
    daemon = await node.launch()
    await populate_bus(daemon)
    (pid,) = nats_server_pids(daemon.data_dir)
    os.kill(pid, signal.SIGSTOP)
    report = await wait_for_health(daemon, is_broker_down, 30)
    assert "nats-server is not responding" in report["reasons"][0]
    await daemon.wait_for_log("nats-server is down")
    await wait_for_health(daemon, is_healthy)
    assert pid not in nats_server_pids(daemon.data_dir)
    await assert_serving(daemon)


@pytest.mark.faults
async def test_hung_broker_does_not_block_shutdown(node: RunningBus) -> None:
    daemon = await node.launch()
    await populate_bus(daemon)
    (pid,) = nats_server_pids(daemon.data_dir)
    os.kill(pid, signal.SIGSTOP)
    assert await daemon.stop() == 0
    await wait_nats_server_exit(daemon.data_dir)


@pytest.mark.faults
async def test_slow_broker_startup_is_tolerated(node: RunningBus, tmp_path: Path) -> None:
    server = write_script(
        tmp_path / "nats-server",
        f'case "$1" in --version|-t) ;; *) sleep 3;; esac\nexec {binary.find(None)} "$@"',
    )
    daemon = await node.launch("--nats-server", str(server))
    await populate_bus(daemon)
    kill_nats_server(daemon.data_dir)
    await wait_for_health(daemon, is_broker_down)
    await wait_for_health(daemon, is_healthy)
    await assert_serving(daemon)


@pytest.mark.parametrize(
    "replacement",
    ["another program", *(pytest.param(x, marks=FAULTS) for x in ("nothing", "an old server", "no program"))],
)
@pytest.mark.deadlines("real")  # a login during the restart must fail before the client gives up
async def test_daemon_exits_if_the_binary_stays_invalid(node: RunningBus, tmp_path: Path, replacement: str) -> None:
    path = tmp_path / "nats-server"
    daemon = await node.launch("--nats-server", str(write_server_wrapper(path)))
    if replacement == "nothing":
        path.unlink()
    elif replacement == "no program":
        path.write_bytes(b"\x7fELF and nothing more")
    else:
        write_script(path, "echo nats-server: v2.9.1" if replacement == "an old server" else "echo something else")
    kill_nats_server(daemon.data_dir)
    report = await wait_for_health(
        daemon, lambda status: is_broker_down(status) and "nats-server" in status["reasons"][0]
    )
    assert report["status"] == "degraded"
    assert await daemon.wait() == 1
    messages = {"nothing": "cannot be run", "an old server": "is nats-server 2.9.1"}
    last = daemon.stderr.splitlines()[-1]
    assert last.startswith(f"unibus-membershipd: {path} {messages.get(replacement, 'is not a nats-server')}")
    assert last.endswith("--nats-server")
    assert "Traceback" not in daemon.stderr
    failures = [entry for entry in daemon.log if entry["event"] == "nats-server restart failed"]
    assert len(failures) > 2, "the daemon should retry before it exits"


@pytest.mark.deadlines("real")  # a login during the restart must fail before the client gives up
async def test_restart_waits_for_a_binary_upgrade(node: RunningBus, tmp_path: Path) -> None:
    path = tmp_path / "nats-server"
    daemon = await node.launch("--nats-server", str(write_server_wrapper(path)))
    await populate_bus(daemon)
    write_script(path, "echo half of it")
    kill_nats_server(daemon.data_dir)
    assert "is not a nats-server" in str((await daemon.wait_for_log("nats-server restart failed"))["reason"])
    write_server_wrapper(path)
    await wait_for_health(daemon, is_healthy)
    await assert_serving(daemon)


async def test_restart_waits_for_a_busy_port(node: RunningBus) -> None:
    daemon = await node.launch()
    await populate_bus(daemon)
    with socket.socket() as blocker:
        blocker.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        kills = 1
        while not await kill_and_bind_port(daemon, blocker, kills):
            await daemon.wait_for_log("nats-server restarted", kills)
            kills += 1
        report = await wait_for_health(
            daemon, lambda status: is_broker_down(status) and "already in use" in status["reasons"][0]
        )
        assert report["reasons"][0].startswith("the broker is down: ")
        assert "address already in use" in str((await daemon.wait_for_log("nats-server restart failed"))["reason"])
    await wait_for_health(daemon, is_healthy)
    await assert_serving(daemon)


async def kill_and_bind_port(daemon: Daemon, blocker: socket.socket, kills: int) -> bool:
    """Kill nats-server and bind its port. Return False if the restarted server bound it first."""
    kill_nats_server(daemon.data_dir)
    await daemon.wait_for_log("nats-server is down", kills)
    try:
        blocker.bind(("127.0.0.1", daemon.nats_port))
    except OSError:
        return False
    blocker.listen()
    return True


def block_file(data_dir: Path) -> Path:
    (path,) = (data_dir / "nats").rglob("*.blk")
    return path


def corrupt_start(data_dir: Path) -> None:
    with block_file(data_dir).open("r+b") as file:
        file.write(os.urandom(64))


def truncate_half(data_dir: Path) -> None:
    path = block_file(data_dir)
    os.truncate(path, path.stat().st_size // 2)


def delete_index_and_corrupt_middle(data_dir: Path) -> None:
    path = block_file(data_dir)
    path.with_name("index.db").unlink()
    with path.open("r+b") as file:
        file.seek(path.stat().st_size // 2)
        file.write(os.urandom(64))


def remove_all(data_dir: Path) -> None:
    for path in sorted((data_dir / "nats/jetstream").rglob("*"), reverse=True):
        path.rmdir() if path.is_dir() else path.unlink()


@pytest.mark.parametrize(
    "damage",
    [
        corrupt_start,
        pytest.param(truncate_half, marks=FAULTS),
        pytest.param(delete_index_and_corrupt_middle, marks=FAULTS),
        pytest.param(remove_all, marks=FAULTS),
    ],
)
async def test_message_loss_is_reported_until_acknowledged(node: RunningBus, damage: Callable[[Path], None]) -> None:
    """nats-server itself reports healthy after such a loss."""
    first: Daemon = await node.launch()
    await populate_bus(first)
    assert await first.stop() == 0
    damage(first.data_dir)
    for _ in range(2):  # the report survives a restart
        daemon = await node.launch()
        (reason,) = (await get_health(daemon))["reasons"]
        assert reason.startswith("acknowledged messages are lost: the store ")
        assert str(daemon.data_dir) not in reason, "/healthz is public"
        assert (await daemon.wait_for_log("messages are lost"))["level"] == "error"
        async with asyncio.timeout(TIMEOUT), node.connect_as("ada") as ada:
            await (await ada.room("ops")).send("after the loss")
        assert await daemon.stop() == 0
    (first.data_dir / "messages-checkpoint").unlink()
    assert is_healthy(await get_health(await node.launch()))


async def test_recoverable_metadata_damage_is_not_a_loss(node: RunningBus) -> None:
    first: Daemon = await node.launch()
    await populate_bus(first)
    assert await first.stop() == 0
    stream = block_file(first.data_dir).parents[1]
    (stream / "meta.inf").write_bytes(os.urandom(64))
    (stream / "meta.sum").unlink()
    (stream / "msgs" / "index.db").write_bytes(os.urandom(64))
    daemon = await node.launch()
    assert is_healthy(await get_health(daemon))
    await assert_serving(daemon)
