"""Strangers can hold at most 100 MiB in the daemon, the gateway and the web interface, and lock no user out.

All connections come from loopback, which is the worst case: like a proxy, it has no limit per address.
"""

import json
import os
import re
import resource
import signal
import socket
import ssl
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from itertools import cycle, islice
from pathlib import Path

import pytest
import requests
from yarl import URL

from tests.support.bus import run_bus_sync
from tests.support.cli import CliUser
from tests.support.gateway import AppBus, run_app_bus
from tests.support.pki import LocalCA
from unibus import sync

MIB = 2**20
CONNECTIONS = 1000  # the daemon serves 500, and keeps as many to reject them
GET = b"GET PATH HTTP/1.1\r\nHost: HOST\r\n"
POST = b"POST /v1/bus HTTP/1.1\r\nHost: HOST\r\n"
HUGE_HEADERS = (b"X: " + "🎉".encode() + b"\xff" * 3000 + b"\r\n") * 38  # four bytes per character as text
UPGRADE = (
    b"GET /v1/nats HTTP/1.1\r\nHost: HOST\r\nConnection: upgrade\r\nUpgrade: websocket\r\n"
    b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n"
)
ATTACKS = {
    "pipelined requests": (GET + HUGE_HEADERS + b"\r\n") * 8,
    "small pipelined requests": (GET + b"Xy: zz\r\n" * 38 + b"\r\n") * 400,
    "unfinished headers": GET + HUGE_HEADERS,
    "malformed input": b"GET /" + b"\x01" * 500_000,
    "unread bodies": POST + b"Content-Length: 900000\r\n\r\n" + bytes(800_000),
    "tiny chunks": POST + b"Transfer-Encoding: chunked\r\n\r\n" + b"1\r\nx\r\n" * 10_000,
    "unread responses": (GET + b"\r\n") * 40,
    "upgrades": UPGRADE + b"\x82\xff" + (2_000_000).to_bytes(8) + bytes(500_000),
    # These two start without a TLS handshake.
    "announced ClientHello": b"\x16\x03\x01\x00\x04\x01\x01\xff\xff",
    "unfinished ClientHello": b"\x16\x03\x01\x00\x04\x01\x01\xff\xff" + (b"\x16\x03\x01\x40\x00" + bytes(2**14)) * 7,
}


@dataclass(frozen=True)
class Target:
    """A process. `path` has its largest public response, and `serves_user` makes an authenticated request."""

    pid: int
    url: URL
    path: str
    serves_user: Callable[[], bool]

    def memory(self, field: str) -> int:
        match = re.search(rf"{field}:\s+(\d+) kB", Path(f"/proc/{self.pid}/status").read_text())
        assert match is not None
        return int(match[1]) * 1024


@pytest.fixture(scope="module")
def bus(tmp_path_factory: pytest.TempPathFactory) -> Iterator[AppBus]:
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(limits[0], 4 * CONNECTIONS), limits[1]))
    with run_app_bus(tmp_path_factory.mktemp("strangers")) as bus:
        yield bus
    resource.setrlimit(resource.RLIMIT_NOFILE, limits)


@contextmanager
def run_target(program: str, bus: AppBus, ca: LocalCA) -> Iterator[Target]:
    tls = [f"--tls-{name}={path}" for name, path in zip(("cert", "key"), ca.server(), strict=True)]
    if program == "daemon":
        with run_bus_sync(ca.home, *tls) as daemon:
            user = CliUser(ca.home / "ada", str(url := URL(daemon.url).with_scheme("https")))
            user.run_ok(f"--ca={ca.ca}", "init", "ada", f"--token-file={daemon.data_dir / 'bootstrap-token'}")

            def lists_users() -> bool:
                with sync.connect(str(url), user.identity, ca=ca.ca, timeout=60) as client:
                    return bool(client.users())

            yield Target(daemon.pid, url, "/openapi.json", lists_users)
        return
    process = bus.app.start("--json", program, "--port=0", *(tls if program == "gateway" else ["--no-browser"]))
    try:
        assert process.stdout is not None
        url = URL(json.loads(process.stdout.readline())["url"])
        if program == "gateway":
            token, path, call = bus.add_token(ca.home.name, "--write=ops"), "/metrics", ("POST", "/ops")
        else:
            token, path, call = url.fragment.rpartition("=")[2], "/images.css", ("GET", "/api/events")

        def serves_user() -> bool:
            headers = {"Authorization": f"Bearer {token}"}
            target = str(url.with_path(call[1]))
            with requests.request(call[0], target, headers=headers, verify=str(ca.ca), timeout=60, stream=True) as got:
                return got.ok

        yield Target(process.pid, url, path, serves_user)
    finally:
        process.terminate()
        assert "Error handling request" not in bus.app.finish(process).err


def connect(target: Target, tls: ssl.SSLContext | None) -> socket.socket:
    connection = socket.socket()
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 2048)
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 2**16)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1200)  # or the kernel takes whole responses
    connection.settimeout(30)
    connection.connect(("127.0.0.1", target.url.port or 0))
    return tls.wrap_socket(connection, server_hostname="127.0.0.1") if tls else connection


def send_available(unsent: dict[socket.socket, memoryview]) -> None:
    for connection in list(unsent):
        with suppress(OSError):  # it is full, or was evicted
            while data := unsent[connection]:
                unsent[connection] = data[connection.send(data[: 2**14]) :]


def attack(target: Target, attacks: Sequence[str], tls: ssl.SSLContext | None) -> None:
    """Share the connections among `attacks`. The process must go on serving its user."""
    host, path = target.url.authority.encode(), target.path.encode()
    inputs = {name: memoryview(ATTACKS[name].replace(b"HOST", host).replace(b"PATH", path)) for name in attacks}
    unsent: dict[socket.socket, memoryview] = {}

    def open_connection(name: str) -> None:
        with suppress(ConnectionError, ssl.SSLError):
            connection = stack.enter_context(connect(target, None if "ClientHello" in name else tls))
            connection.setblocking(False)
            unsent[connection] = inputs[name]

    with ExitStack() as stack:
        with ThreadPoolExecutor(50) as pool:
            list(pool.map(open_connection, islice(cycle(attacks), CONNECTIONS)))
        assert len(unsent) > CONNECTIONS // 2
        os.kill(target.pid, signal.SIGSTOP)  # so that everything arrives in one iteration of its event loop
        try:
            send_available(unsent)
        finally:
            os.kill(target.pid, signal.SIGCONT)
        for _ in range(3):
            assert target.serves_user()
            send_available(unsent)


@pytest.mark.parametrize(
    "program", ["daemon", pytest.param("gateway", marks=pytest.mark.slow), pytest.param("ui", marks=pytest.mark.slow)]
)
@pytest.mark.parametrize(
    "rounds",
    [
        pytest.param([[*ATTACKS]], id="together"),
        pytest.param([[name] for name in ATTACKS], id="singly", marks=[pytest.mark.slow, pytest.mark.timeout(600)]),
    ],
)
def test_strangers_hold_bounded_memory(program: str, rounds: list[list[str]], bus: AppBus, tmp_path: Path) -> None:
    """`pytest -rP` shows the peaks. Each includes what the allocator has kept from earlier rounds."""
    with run_target(program, bus, ca := LocalCA(tmp_path)) as target:
        assert target.serves_user()
        tls = ssl.create_default_context(cafile=ca.ca) if target.url.scheme == "https" else None
        before = target.memory("VmRSS")
        for attacks in rounds:
            Path(f"/proc/{target.pid}/clear_refs").write_text("5")  # resets the peak
            attack(target, attacks, tls)
            peak = (target.memory("VmHWM") - before) // MIB
            print(f"{program}: {peak} MiB with {', '.join(attacks)}")  # noqa: T201 - see above
            assert peak < 100
