"""A fake control plane that serves a `World` over real HTTP.

It checks nothing, and tests can override any response, so all verification is up to the client.
"""

import re
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager

from aiohttp import web

from tests.integration.client.world import World
from unibus.crypto.encoding import b64u
from unibus.crypto.heads import digest
from unibus.model.records import DIRECTORY, room_log
from unibus.model.wire import BusView, KeysPage, RoomsPage, SealedKey

Answer = Callable[[web.Request], Awaitable[web.StreamResponse]]
DEADLINE = 1.5
"""A short client timeout in seconds, for tests that wait for it to expire."""
_KEY_ID = re.compile(r'keyid="(U[A-Z2-7]{55})"')


class Server:
    """Serves `world`. `handlers` overrides responses by path; `requests` records every request."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.url = ""
        self.nats_port = 1
        self.nats_tls = False
        self.page = 500
        self.answers: dict[str, Answer] = {}
        self.upload: Answer | None = None  # upload paths are random, so they cannot be listed in `handlers`
        self.rooms: list[str] | None = None
        self.seen: list[str] = []

    async def handle(self, request: web.Request) -> web.StreamResponse:
        self.seen.append(f"{request.method} {request.path}")
        answer = self.upload if request.path.endswith("/upload") else self.answers.get(request.path)
        if answer is not None:
            return await answer(request)
        match request.path.strip("/").split("/"):
            case ["v1", "bus"]:
                return self.bus()
            case ["v1", "rooms"]:
                rooms = sorted(self.world.rooms) if self.rooms is None else self.rooms
                return shown(RoomsPage(rooms=rooms, next=None))
            case ["v1", "directory", "records"]:
                return self.records(DIRECTORY, request)
            case ["v1", "rooms", room, "records"]:
                return self.records(room_log(room), request)
            case ["v1", "rooms", room, "keys"]:
                return self.keys(room_log(room), request)
            case _:
                raise web.HTTPNotFound

    def bus(self) -> web.Response:
        genesis = self.world.genesis.decode()
        return shown(
            BusView(
                bus=self.world.bus,
                genesis=genesis,
                nats_host=None,
                nats_port=self.nats_port,
                nats_tls=self.nats_tls,
                nats_ws_port=None,
                nats_private=True,
            )
        )

    def records(self, log: str, request: web.Request) -> web.Response:
        records, after = self.world.logs[log], int(request.query["after"])
        texts = [raw.decode() for raw in records[after : after + self.page]]
        hashed = digest(records[-1]) if records else bytes(32)
        # Bypass the wire model, which would reject some of the invalid data.
        return web.json_response({"records": texts, "head": {"sequence": len(records), "hash": b64u(hashed)}})

    def keys(self, log: str, request: web.Request) -> web.Response:
        asker, after = _KEY_ID.findall(request.headers["Signature-Input"])[0], int(request.query["after"])
        sealed = [item for item in self.world.sealed[log, asker] if item[0] > after][: self.page]
        return shown(KeysPage(keys=[SealedKey(sequence=number, sealed=b64u(key)) for number, key in sealed]))


def shown(model: BusView | RoomsPage | KeysPage) -> web.Response:
    return web.json_response(text=model.model_dump_json())


def always(status: int, body: bytes = b"", **headers: str) -> Answer:
    """Return a handler with a fixed response."""

    async def answer(_request: web.Request) -> web.Response:
        return web.Response(status=status, body=body, headers=headers)

    return answer


@asynccontextmanager
async def serving(world: World, tls: ssl.SSLContext | None = None) -> AsyncIterator[Server]:
    """Serve `world` on a free port."""
    server = Server(world)
    app = web.Application()
    app.router.add_route("*", "/{path:.*}", server.handle)
    runner = web.AppRunner(app, access_log=None, shutdown_timeout=0.1)
    await runner.setup()
    try:
        await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=tls).start()
        server.url = f"{'https' if tls else 'http'}://127.0.0.1:{runner.addresses[0][1]}"
        yield server
    finally:
        await runner.cleanup()


def urls(*servers: Server) -> str:
    """Return the servers' URLs in the form that `connect` takes."""
    return ",".join(server.url for server in servers)
