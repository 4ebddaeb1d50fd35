"""sd_notify(3) messages and the watchdog, over a real socket."""

import asyncio
import contextlib
import os
import signal
import socket
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

from tests.support.daemon import Daemon, run_until_exit, spawn
from tests.support.nats_server import write_fake_server, write_server_wrapper
from tests.support.processes import TIMEOUT, kill_nats_server, nats_server_pids
from unibus._machine.sd_notify import encode_message, socket_address, watchdog_interval
from unibus.model.api.health import BrokerStatus
from unibus.server.daemon.main import describe_status
from unibus.server.daemon.sd_notify import (
    STALL_TIMEOUT,
    Liveness,
    SystemdNotifier,
)

UP = BrokerStatus(up=True, ready=True, restarts=0, auth="enforce", reason=None)
DOWN = BrokerStatus(up=False, ready=False, restarts=0, auth="enforce", reason="nats-server ended")


class FakeSystemd:
    """A service manager's end of the socket."""

    def __init__(self, socket_name: str) -> None:
        self.socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.socket.bind(socket_name)
        self.socket.setblocking(False)

    async def receive(self) -> dict[str, str]:
        """The next message's fields."""
        async with asyncio.timeout(TIMEOUT):
            datagram = await asyncio.get_running_loop().sock_recv(self.socket, 4096)
        return dict(line.split("=", 1) for line in datagram.decode().split("\n"))

    async def receive_field(self, field: str) -> str:
        """The value of `field` in the next message that has it."""
        while field not in (fields := await self.receive()):
            pass
        return fields[field]


@pytest.fixture
def data_dir(tmp_path: Path) -> Path:
    return tmp_path / "data"


@pytest.fixture
def server(tmp_path: Path) -> Path:
    """A replaceable nats-server executable."""
    return write_server_wrapper(tmp_path / "nats-server")


@pytest.fixture(params=["path", "abstract"])
def socket_name(request: pytest.FixtureRequest, tmp_path: Path) -> str:
    """A NOTIFY_SOCKET of either kind."""
    return str(tmp_path / "notify") if request.param == "path" else f"@unibus-test-{os.getpid()}-{tmp_path.name}"


@pytest.fixture
def listener(socket_name: str) -> Iterator[FakeSystemd]:
    path = socket_address(socket_name)
    assert path is not None
    systemd = FakeSystemd(path)
    yield systemd
    systemd.socket.close()


def test_status_cannot_inject_fields() -> None:
    injection = "down\nMAINPID=1\r\nREADY=1\x00\u2028\x85FDSTORE=1\x1b[2J"
    lines = encode_message({"STATUS": injection, "WATCHDOG": "1"}).split(b"\n")
    assert lines == [b"STATUS=down MAINPID=1  READY=1   FDSTORE=1 [2J", b"WATCHDOG=1"]
    assert len(encode_message({"STATUS": "x" * 100_000})) < 300


@pytest.mark.parametrize(
    ("name", "expected"),
    [("/run/notify", "/run/notify"), ("@a/b", "\0a/b"), ("", None), ("relative", None), ("vsock:2:1234", None)],
)
def test_only_paths_and_abstract_names_are_sockets(name: str, expected: str | None) -> None:
    assert socket_address(name) == expected


@pytest.mark.parametrize(
    ("environment", "seconds"),
    [
        ({}, None),
        ({"WATCHDOG_USEC": "30000000"}, 15.0),
        ({"WATCHDOG_USEC": "3000000", "WATCHDOG_PID": "7"}, 1.5),
        ({"WATCHDOG_USEC": "3000000", "WATCHDOG_PID": "8"}, None),
        ({"WATCHDOG_USEC": "0"}, None),
        ({"WATCHDOG_USEC": "-5"}, None),
        ({"WATCHDOG_USEC": "²"}, None),
    ],
)
def test_watchdog_interval(environment: dict[str, str], seconds: float | None) -> None:
    assert watchdog_interval(environment, 7) == seconds


def test_restart_attempts_count_as_progress() -> None:
    liveness, now = Liveness(0.0), 0.0
    for restarts in range(1, 100):
        now += STALL_TIMEOUT - 1.0
        liveness = liveness.update(DOWN.model_copy(update={"restarts": restarts}), now)
        assert liveness.is_alive(now)


def test_stalled_supervisor_is_not_alive() -> None:
    liveness = Liveness(0.0).update(UP, 10.0)
    for now in (20.0, 10.0 + STALL_TIMEOUT - 0.1):
        liveness = liveness.update(DOWN, now)
        assert liveness.is_alive(now)
    late = 10.0 + STALL_TIMEOUT
    assert not liveness.update(DOWN, late).is_alive(late)
    assert liveness.update(DOWN, late).update(UP, late).is_alive(late)


async def test_watchdog_is_pinged_only_while_alive(socket_name: str, listener: FakeSystemd) -> None:
    notifier = SystemdNotifier({"NOTIFY_SOCKET": socket_name, "WATCHDOG_USEC": "20000"}, os.getpid())
    broker, now = UP, 0.0
    watchdog = asyncio.create_task(
        notifier.run_watchdog(lambda: broker, lambda current: describe_status("http here", current, []), lambda: now)
    )
    try:
        assert await listener.receive() == {"STATUS": "http here, bus-auth enforce", "ERRNO": "0", "WATCHDOG": "1"}
        broker = DOWN
        assert "WATCHDOG" in await listener.receive()
        now = STALL_TIMEOUT
        while "WATCHDOG" in (fields := await listener.receive()):
            pass
        assert fields == {"STATUS": "http here, bus-auth enforce; the broker is down: nats-server ended", "ERRNO": "11"}
        broker = DOWN.model_copy(update={"restarts": 1})
        assert await listener.receive_field("WATCHDOG") == "1"
    finally:
        watchdog.cancel()
        await asyncio.gather(watchdog, return_exceptions=True)


def test_a_node_serves_after_its_first_report_even_if_degraded() -> None:
    assert describe_status("http here", UP, None) == {"STATUS": "http here, bus-auth enforce; starting", "ERRNO": "11"}
    assert describe_status("http here", UP, ["full"]) == {"STATUS": "http here, bus-auth enforce; full", "ERRNO": "0"}


async def test_missing_socket_is_ignored(tmp_path: Path) -> None:
    for socket_name in ("", "relative", str(tmp_path / "nobody"), f"@unibus-nobody-{os.getpid()}", "/" + "x" * 200):
        SystemdNotifier({"NOTIFY_SOCKET": socket_name}, os.getpid()).notify(READY="1")


async def test_full_socket_does_not_block(socket_name: str, listener: FakeSystemd) -> None:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as flood:
        flood.setblocking(False)
        with contextlib.suppress(BlockingIOError):
            while True:  # until its queue is full
                flood.sendto(b"READY=1", listener.socket.getsockname())
    notifier = SystemdNotifier({"NOTIFY_SOCKET": socket_name}, os.getpid())
    await asyncio.wait_for(asyncio.to_thread(notifier.notify, WATCHDOG="1"), TIMEOUT)


@pytest.fixture
async def daemon(data_dir: Path, server: Path, socket_name: str, listener: FakeSystemd) -> AsyncIterator[Daemon]:
    """A daemon with a watchdog timeout of 0.2 s."""
    environment = {"NOTIFY_SOCKET": socket_name, "WATCHDOG_USEC": "200000"}
    instance = Daemon(await spawn(data_dir, "--nats-server", str(server), **environment), data_dir)
    assert await listener.receive() == {"READY": "1"}
    await instance.wait_ready()
    yield instance
    if instance.process.returncode is None:
        await instance.kill()


async def test_daemon_reports_its_lifecycle(
    daemon: Daemon, data_dir: Path, server: Path, listener: FakeSystemd
) -> None:
    while (status := await listener.receive_field("STATUS")).endswith("; starting"):
        pass
    assert status == f"http 127.0.0.1:{daemon.http_port}, nats 127.0.0.1:{daemon.nats_port}, bus-auth enforce"
    daemon.process.send_signal(signal.SIGHUP)
    assert int(await listener.receive_field("MONOTONIC_USEC")) > 0
    assert await listener.receive_field("READY") == "1"
    write_fake_server(server, "exit 1")
    kill_nats_server(data_dir)
    while "the broker is down: " not in await listener.receive_field("STATUS"):
        pass
    write_server_wrapper(server)
    while "the broker is down" in await listener.receive_field("STATUS"):
        pass
    assert await listener.receive_field("WATCHDOG") == "1"
    daemon.process.send_signal(signal.SIGTERM)
    assert await listener.receive_field("STOPPING") == "1"
    assert await daemon.wait() == 0
    assert nats_server_pids(data_dir) == []


async def test_startup_error_is_reported(data_dir: Path, socket_name: str, listener: FakeSystemd) -> None:
    status_code, _ = await run_until_exit(data_dir, "--http-bind", "nonsense", NOTIFY_SOCKET=socket_name)
    assert status_code == os.EX_CONFIG
    assert "--http-bind must be HOST:PORT" in await listener.receive_field("STATUS")
