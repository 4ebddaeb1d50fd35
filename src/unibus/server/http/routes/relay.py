"""Serves NATS over WebSocket on the HTTP port, by copying bytes to and from nats-server.

nats-server authenticates, limits and disconnects these clients like any other. Until the login is accepted, the
HTTP limits on connections apply as well, and input is limited to what a login needs. After that, the auth callout
limits each user's connections, and `relay_memory` their buffers.
"""

import asyncio
import contextlib
import time
from typing import cast

from aiohttp import ClientConnectionResetError, WSMsgType, hdrs, web
from yarl import URL

from unibus._errors import BrokerUnavailableError
from unibus._util.addresses import RELAY_PATH
from unibus._util.rate_limit import TokenBucket
from unibus._util.tasks import cancel_tasks
from unibus.errors import ForbiddenError, InvalidInputError
from unibus.server.http.body import WRITE_TIMEOUT
from unibus.server.http.forwarding import IS_FORWARDED, PUBLIC_URL
from unibus.server.http.listener import HttpConnection
from unibus.server.http.operations import Auth, ResponseSpec, RouteTable
from unibus.server.http.relay_memory import RelayMeter
from unibus.server.http.routing import Call
from unibus.server.services.interfaces import RelayedConnection

MAX_MESSAGE_BYTES = 2 * 2**20
MAX_MESSAGES_BEFORE_LOGIN = 32
MAX_BYTES_BEFORE_LOGIN = 32 * 1024  # twice the longest CONNECT line
IDLE_MESSAGE_RATE = 10
"""The limit per second on WebSocket pings, pongs and empty messages, which nats-server never sees and cannot count."""
IDLE_MESSAGE_BURST = 100
"""The WebSocket pings, pongs and empty messages that a client may send at once."""
CLOSE_TIMEOUT = 1.0
_READ_SIZE = 64 * 1024  # most WebSocket clients see progress only when a whole message has arrived

routes = RouteTable()


@routes.add(
    "GET",
    RELAY_PATH,
    ResponseSpec(101, "The NATS client protocol over WebSocket"),
    auth=Auth.NONE,
    errors=(InvalidInputError, ForbiddenError, BrokerUnavailableError),
    long_running=True,
)
async def connect_nats(call: Call) -> web.StreamResponse:
    """Connect to NATS over WebSocket. The client logs in as it would on the NATS port."""
    request = call.request
    socket = web.WebSocketResponse(autoping=False, compress=False, max_msg_size=MAX_MESSAGE_BYTES)
    # aiohttp would log a warning for every unknown subprotocol.
    if hdrs.SEC_WEBSOCKET_PROTOCOL in request.headers or not socket.can_prepare(request):
        raise InvalidInputError("expected a WebSocket upgrade without a subprotocol; a proxy must forward Upgrade")
    _check_origin(request)
    cast("HttpConnection", request.protocol).limit_input(MAX_BYTES_BEFORE_LOGIN)
    async with call.api.open_relay(request.remote or "", forwarded=request.get(IS_FORWARDED, False)) as broker:
        relay = _Relay(call, socket, broker)
        try:
            await socket.prepare(request)
        except ConnectionError:
            raise ClientConnectionResetError from None
        await relay.run()
    return socket


def _check_origin(request: web.Request) -> None:
    """Keep other sites from using a browser's client certificate or its place in the network."""
    origin = request.headers.get(hdrs.ORIGIN)
    public_url = request.get(PUBLIC_URL)
    allowed = {None, f"http://{request.host}", f"https://{request.host}", public_url and str(URL(public_url).origin())}
    if origin not in allowed:
        raise ForbiddenError("cross-origin WebSocket connections are not allowed")


class _Relay:
    def __init__(self, call: Call, socket: web.WebSocketResponse, broker: RelayedConnection) -> None:
        self._call = call
        self._connection = cast("HttpConnection", call.request.protocol)
        self._socket = socket
        self._broker = broker
        self._meter = RelayMeter(self._connection)
        self._logged_in = False

    async def run(self) -> None:
        """Copy until either side closes or fails."""
        with contextlib.closing(self._meter):
            await self._copy_and_close()

    async def _copy_and_close(self) -> None:
        tasks = [asyncio.create_task(copy, name="nats relay") for copy in (self._to_client(), self._to_broker())]
        try:
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        finally:
            await cancel_tasks(*tasks)
        transport = self._connection.transport
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(CLOSE_TIMEOUT):
                await self._socket.close()
        if transport is not None and transport.get_write_buffer_size():
            transport.abort()

    async def _to_client(self) -> None:
        await self._socket.send_bytes(self._broker.greeting)
        while data := await self._broker.reader.read(_READ_SIZE):
            if not self._logged_in and b"PONG\r\n" in data:  # nats-server answers a PING only after a login
                self._logged_in = True
                self._connection.detach()
                self._call.api.limiter.refund_request(self._call.request)
                self._meter.start(self._call.api.relay_budgets.get(self._broker.get_user()))
            async with asyncio.timeout(WRITE_TIMEOUT):
                await self._socket.send_bytes(data)
            self._meter.update()

    async def _to_broker(self) -> None:
        writer = self._broker.writer
        count = 0
        idle_limit = TokenBucket(IDLE_MESSAGE_RATE, IDLE_MESSAGE_BURST)
        async for message in self._socket:
            count += 1
            if message.type is WSMsgType.ERROR or (count > MAX_MESSAGES_BEFORE_LOGIN and not self._logged_in):
                return
            idle = message.type in {WSMsgType.PING, WSMsgType.PONG} or not message.data
            if idle and idle_limit.acquire_or_delay(time.monotonic()):
                return
            data = message.data.encode() if message.type is WSMsgType.TEXT else message.data
            if message.type is WSMsgType.PING:
                await self._socket.pong(data)
            elif message.type is not WSMsgType.PONG:
                writer.write(data)
                await writer.drain()
            self._meter.record_handled(len(data))
            del message, data  # or they would stay in memory while the next one arrives
            await asyncio.sleep(0)  # a flood of tiny messages must not starve other clients
