"""Proxy settings that work for curl also work for a client's HTTP requests and for its WebSocket."""

import asyncio
import ssl
import time
from base64 import b64encode
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing, suppress
from pathlib import Path

import pytest
from yarl import URL

from tests.support.builders import identity
from tests.support.bus import RunningBus, run_bus
from tests.support.impostor import NODE_HOST, REMOTE_HOST, copy_stream
from tests.support.internals import context_of
from unibus import connect
from unibus._util.tasks import cancel_tasks
from unibus._util.tls import create_server_context
from unibus.errors import InvalidInputError, NotFoundError, UnavailableError
from unibus.model.api.schemas import BusView
from unibus.server.daemon.tls import auto


class MockProxy:
    """Passes every request to one node. `heads` has the request line and the headers of each."""

    def __init__(self, node_port: int) -> None:
        self._node_port = node_port
        self.heads: list[bytes] = []
        self.port = 0

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(OSError, EOFError):
            head = await reader.readuntil(b"\r\n\r\n")
            self.heads.append(head)
            node_reader, node_writer = await asyncio.open_connection("127.0.0.1", self._node_port)
            with closing(node_writer):
                if head.startswith(b"CONNECT"):
                    writer.write(b"HTTP/1.1 200 OK\r\n\r\n")
                else:
                    node_writer.write(head)
                await asyncio.gather(copy_stream(reader, node_writer), copy_stream(node_reader, writer))


@asynccontextmanager
async def run_proxy(bus: RunningBus, tls: ssl.SSLContext | None = None) -> AsyncIterator[MockProxy]:
    def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        tasks.append(asyncio.create_task(proxy.serve(reader, writer)))

    proxy = MockProxy(bus.ports[0])
    tasks: list[asyncio.Task[None]] = []
    async with await asyncio.start_server(accept, "127.0.0.1", 0, ssl=tls) as server:
        proxy.port = server.sockets[0].getsockname()[1]
        try:
            yield proxy
        finally:
            await cancel_tasks(*tasks)
            server.abort_clients()


@pytest.fixture
async def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[RunningBus]:
    for name in ("http_proxy", "https_proxy", "no_proxy"):
        monkeypatch.delenv(name, raising=False)
        monkeypatch.delenv(name.upper(), raising=False)
    async with run_bus(tmp_path / "data", users=["ada"], http_host=NODE_HOST) as bus:
        yield bus


async def send(bus: RunningBus, room: str = "ops", timeout: float = 30) -> None:
    async with connect(f"http://{REMOTE_HOST}:{bus.ports[0]}", identity("ada"), timeout=timeout) as ada:
        await (await ada.create_room(room)).send("hello")


async def test_network_in_no_proxy(node: RunningBus, monkeypatch: pytest.MonkeyPatch) -> None:
    async with run_proxy(node) as proxy:
        monkeypatch.setenv("HTTP_PROXY", f"127.0.0.1:{proxy.port}")
        monkeypatch.setenv("NO_PROXY", f"example.org, fd00::/8, {REMOTE_HOST}/24")
        await send(node, "direct")
        assert proxy.heads == []
        monkeypatch.setenv("NO_PROXY", "10.9.0.0/24")
        await send(node, "proxied")
        assert proxy.heads


async def test_forms_of_credentials(node: RunningBus, monkeypatch: pytest.MonkeyPatch) -> None:
    forms = {
        "token": "token:",
        ":token": ":token",
        "ada:p%40ss%2F%25+": "ada:p@ss/%+",
        "CORP\\ada:a:b[1]": "CORP\\ada:a:b[1]",
        "a%3Ab:c": "a:b:c",
        "zoë:%E2%82%AC": "zoë:€",
    }
    async with run_proxy(node) as proxy:
        for number, (written, sent) in enumerate(forms.items()):
            monkeypatch.setenv("http_proxy", f"http://{written}@127.0.0.1:{proxy.port}/")
            proxy.heads.clear()
            await send(node, f"room-{number}")
            header = b"\r\nProxy-Authorization: Basic " + b64encode(sent.encode()) + b"\r\n"
            assert [head for head in proxy.heads if header not in head] == []
            assert any(b"websockets" in head for head in proxy.heads)


async def test_proxy_with_tls(node: RunningBus, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    auto.ensure_certificate(tmp_path / "proxy", [], time.time())
    async with run_proxy(node, create_server_context(tmp_path / "proxy" / auto.CERTIFICATE_FILE)) as proxy:
        monkeypatch.setenv("http_proxy", f"https://127.0.0.1:{proxy.port}")
        with pytest.raises(UnavailableError, match=r"the proxy's certificate is not trusted: .* SSL_CERT_FILE"):
            await send(node, timeout=3)
        monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "proxy/ca.crt"))
        await send(node)
        assert any(b"websockets" in head for head in proxy.heads)


async def test_credentials_that_are_not_utf_8_are_refused(node: RunningBus, monkeypatch: pytest.MonkeyPatch) -> None:
    async with run_proxy(node) as proxy:
        monkeypatch.setenv("http_proxy", f"http://zo%EB:secret@127.0.0.1:{proxy.port}")
        with pytest.raises(InvalidInputError, match="the user and password in HTTP_PROXY must be UTF-8"):
            await send(node)


async def test_https_proxy_does_not_concern_an_http_address(node: RunningBus, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("https_proxy", "socks5://unused.invalid")
    async with connect(f"http://{REMOTE_HOST}:{node.ports[0]}", identity("ada")) as ada:
        with pytest.raises(NotFoundError):
            await context_of(ada).api.call(BusView, "GET", URL("/v1/nothing"))
