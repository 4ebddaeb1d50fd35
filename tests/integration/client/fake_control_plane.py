"""A fake control plane that serves a `World` over real HTTP.

It checks nothing, and tests can override any response, so all verification is up to the client.
"""

import re
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager

from aiohttp import web

from tests.support.world import World
from unibus.client._logs.changes import SignedChange
from unibus.crypto.encoding import b64u, unb64u
from unibus.crypto.heads import digest
from unibus.crypto.nkeys import DeviceId
from unibus.model.api.schemas import AppendRequest, BusView, HeadView, KeysPage, RoomsPage, SealedKey
from unibus.model.records import DIRECTORY, room_log

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]
SHORT_TIMEOUT = 1.5
"""A short client timeout in seconds, for tests that wait for it to expire."""
_KEY_ID = re.compile(r'keyid="(U[A-Z2-7]{55})"')


class FakeControlPlane:
    """Serves `world`. `handlers` overrides responses by path; `requests` records every request."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.url = ""
        self.nats_port = 1
        self.nats_tls = False
        self.public_url: str | None = None
        self.nodes: list[str] = []
        self.page_size = 500
        self.handlers: dict[str, Handler] = {}
        self.upload_handler: Handler | None = None  # upload paths are random, so they cannot be listed in `handlers`
        self.rooms: list[str] | None = None
        self.requests: list[str] = []
        self.records_sent = self.keys_sent = 0

    async def handle(self, request: web.Request) -> web.StreamResponse:
        self.requests.append(f"{request.method} {request.path}")
        if request.path == "/v1/invitations" and request.path not in self.handlers:
            return web.json_response({"invitations": []})
        handler = self.upload_handler if request.path.endswith("/upload") else self.handlers.get(request.path)
        if handler is not None:
            return await handler(request)
        match request.path.strip("/").split("/"):
            case ["v1", "bus"]:
                return self.bus()
            case ["v1", "rooms"]:
                name = request.query.get("name")
                rooms = sorted(room.id for room in self.world.rooms.values() if name in {None, room.name})
                return json_response(RoomsPage(rooms=rooms if self.rooms is None else self.rooms, next=None))
            case ["v1", *_, name, "records"]:
                log = DIRECTORY if name == DIRECTORY else room_log(name)
                return await self.append(log, request) if request.method == "POST" else self.records(log, request)
            case ["v1", "rooms", room, "keys"]:
                return self.keys(room_log(room), request)
            case _:
                raise web.HTTPNotFound

    def bus(self) -> web.Response:
        return json_response(
            BusView(
                bus=self.world.bus,
                nats_host=None,
                nats_port=self.nats_port,
                nats_tls=self.nats_tls,
                nats_private=True,
                public_url=self.public_url,
                nodes=self.nodes,
            )
        )

    async def append(self, log: str, request: web.Request) -> web.Response:
        body = AppendRequest.model_validate_json(await request.read())
        sealed = {user: unb64u(text) for user, text in body.sealed.items()}
        head = self.world.append(SignedChange(log, body.record.encode(), sealed)).head
        return web.json_response({"sequence": head.sequence, "hash": head.hash}, status=201)

    def records(self, log: str, request: web.Request) -> web.Response:
        records, after = self.world.logs[log], int(request.query["after"])
        texts = [raw.decode() for raw in records[after : after + self.page_size]]
        self.records_sent += len(texts)
        head_hash = digest(records[-1]) if records else bytes(32)
        # Bypass the wire model, which would reject some of the invalid data.
        return web.json_response({"records": texts, "head": {"sequence": len(records), "hash": b64u(head_hash)}})

    def keys(self, log: str, request: web.Request) -> web.Response:
        device, after = DeviceId(_KEY_ID.findall(request.headers["Signature-Input"])[0]), int(request.query["after"])
        requester = self.world.directory.user_of(device)
        sealed = [item for item in self.world.sealed[log, requester] if item[0] > after][: int(request.query["limit"])]
        self.keys_sent += len(sealed)
        return json_response(KeysPage(keys=[SealedKey(sequence=number, sealed=b64u(key)) for number, key in sealed]))


def json_response(model: BusView | RoomsPage | KeysPage) -> web.Response:
    return web.json_response(text=model.model_dump_json())


def respond_with(status: int, body: bytes = b"", **headers: str) -> Handler:
    """Return a handler with a fixed response."""

    async def handler(_request: web.Request) -> web.Response:
        return web.Response(status=status, body=body, headers=headers)

    return handler


@asynccontextmanager
async def serve_control_plane(world: World, tls: ssl.SSLContext | None = None) -> AsyncIterator[FakeControlPlane]:
    """Serve `world` on a free port."""
    server = FakeControlPlane(world)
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


def urls(*servers: FakeControlPlane) -> str:
    """Return the servers' URLs in the form that `connect` takes."""
    return ",".join(server.url for server in servers)


def records_handler(server: FakeControlPlane, room_id: str) -> Handler:
    """Return a handler that serves and appends the room's records."""

    async def handler(request: web.Request) -> web.Response:
        if request.method == "GET":
            return server.records(room_log(room_id), request)
        body = AppendRequest.model_validate_json(await request.read())
        sealed = {user: unb64u(key) for user, key in body.sealed.items()}
        head = server.world.append(SignedChange(room_log(room_id), body.record.encode(), sealed)).head
        return web.json_response(text=HeadView(sequence=head.sequence, hash=head.hash).model_dump_json())

    return handler
