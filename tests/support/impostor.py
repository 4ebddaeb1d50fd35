"""The network between a client and its node, as a test controls it: it records, redirects and breaks connections."""

import asyncio
import ssl
import time
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, closing, suppress
from pathlib import Path
from typing import Literal

import aiohttp
from aiohttp import web

from tests.support.internals import context_of
from unibus import Client
from unibus._transport.http_listener import ConnectionLimits, Listener
from unibus._util.tasks import cancel_tasks
from unibus._util.tls import create_server_context
from unibus.client._http.line import load_node_ca
from unibus.crypto.encoding import b64u
from unibus.model.records import DIRECTORY, read_record
from unibus.server.daemon.tls import auto

# Both addresses lead to loopback, but unibus takes them for another machine's.
NODE_HOST = "127.1"
REMOTE_HOST = "0.0.0.0"  # noqa: S104 - dialled, not bound
Target = Literal["node", "impostor", "no tls", "old node", "rate limit"]
_CANNED = {
    "no tls": b"HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n",
    "rate limit": b"HTTP/1.1 429 Too Many Requests\r\nRetry-After: 86400\r\nContent-Length: 0\r\n\r\n",
    "old node": b"HTTP/1.1 404 Not Found\r\nContent-Type: application/problem+json\r\nConnection: close\r\n\r\n"
    b'{"type":"urn:unibus:problem:not-found","title":"Not Found","status":404}',
}


def is_tls(data: bytes) -> bool:
    return data[0] == 22


async def fetch_directory(client: Client) -> list[str]:
    """Return the directory's records, as any member can."""
    return list((await context_of(client).api.get_records(DIRECTORY, 0)).records)


class Impostor:
    """Poses as the node with a CA of its own.

    Attributes:
        records: The directory that it serves.
        relay_to: If set, the node's address, to which it passes each signed request unchanged.
        requests: The target, the headers and the body of each request.
        relayed: The node's status and response for each request that was passed on.
    """

    def __init__(self, directory: Path) -> None:
        auto.ensure_certificate(directory, [], time.time())
        self.pem = (directory / "ca.crt").read_bytes()
        self.digest = load_node_ca(self.pem).digest
        self.context = create_server_context(directory / auto.CERTIFICATE_FILE)
        self.records: Sequence[str] = ()
        self.relay_to: tuple[str, ssl.SSLContext] | None = None
        self.requests: list[str] = []
        self.relayed: list[tuple[int, str]] = []

    async def handle(self, request: web.Request) -> web.Response:
        self.requests.append(f"{request.method} {request.path_qs} {dict(request.headers)} {await request.text()}")
        if request.path == "/v1/ca":
            return web.Response(body=self.pem)
        if request.path == "/v1/bus":
            bus = read_record(self.records[0].encode()).head.hash if self.records else None
            view = {"bus": bus, "nats_host": None, "nats_port": 4250, "nats_tls": False, "ca": self.digest}
            return web.json_response(view | {"nats_relay": True})
        if self.relay_to is not None:
            return await self._relay(request, *self.relay_to)
        head = read_record(self.records[-1].encode()).head
        records = list(self.records[int(request.query.get("after", 0)) :])
        return web.json_response({"records": records, "head": {"sequence": head.sequence, "hash": b64u(head.digest)}})

    async def _relay(self, request: web.Request, address: str, tls: ssl.SSLContext) -> web.Response:
        url = f"https://{address}{request.path_qs}"
        async with aiohttp.ClientSession() as http, http.get(url, headers=request.headers, ssl=tls) as got:
            self.relayed.append((got.status, await got.text()))
            return web.Response(status=got.status, text=await got.text(), content_type=got.content_type)


class NetworkPath:
    """Listens on `port`. `route` chooses each connection's target from its first bytes.

    Attributes:
        cleartext: What clients have sent on connections without TLS.
    """

    def __init__(self, node: tuple[str, int], impostor: Impostor, impostor_port: int) -> None:
        self._addresses = {"node": node, "impostor": ("127.0.0.1", impostor_port)}
        self._tasks: set[asyncio.Task[None]] = set()
        self.impostor = impostor
        self.route: Callable[[bytes], Target] = lambda _: "node"
        self.cleartext: list[bytes] = []
        self.port = 0

    async def redirect(self, target: Target | Callable[[bytes], Target]) -> None:
        """Close all connections, and choose the target of later ones."""
        self.route = target if callable(target) else lambda _: target
        await cancel_tasks(*self._tasks)

    def accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.create_task(self._serve(reader, writer))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        task.add_done_callback(lambda _: writer.close())

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError):
            if not (first := await reader.read(65536)):
                return
            if not is_tls(first):
                self.cleartext.append(first)
            target = self.route(first)
            if target in _CANNED:
                writer.write(_CANNED[target])
                return
            their_reader, their_writer = await asyncio.open_connection(*self._addresses[target])
            with closing(their_writer):
                their_writer.write(first)
                await asyncio.gather(copy_stream(reader, their_writer), copy_stream(their_reader, writer))


async def copy_stream(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with closing(writer), suppress(OSError):
        while data := await reader.read(65536):
            writer.write(data)
            await writer.drain()


@asynccontextmanager
async def intercept(
    node: tuple[str, int], directory: Path, address: tuple[str, int] = ("127.0.0.1", 0)
) -> AsyncIterator[NetworkPath]:
    """Listen on `address`, and at first forward everything to `node`. The impostor's files go to `directory`."""
    impostor = Impostor(directory)
    app = web.Application()
    app.router.add_route("*", "/{path:.*}", impostor.handle)
    # Without keep-alive, `route` decides about every request.
    listener = Listener(
        app, ConnectionLimits(), impostor.context, strangers_only=True, tls_optional=True, keep_alive=False
    )
    async with listener.listen("127.0.0.1", 0, 1) as impostor_port:
        path = NetworkPath(node, impostor, impostor_port)
        with closing(await asyncio.start_server(path.accept, *address)) as server:
            path.port = server.sockets[0].getsockname()[1]
            try:
                yield path
            finally:
                await path.redirect("no tls")
