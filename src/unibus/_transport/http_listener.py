"""The HTTP listener of the daemon, the gateway and the web interface, which bounds what strangers can cost.

A stranger is a connection without an authenticated request in progress. Connections are limited in number, from before
their TLS handshake. What strangers make the process buffer beyond that is estimated, and limited in total.

A proxy shares each connection between its clients. A connection is therefore reused only after a request that every
proxy delimits as aiohttp does.
"""

import asyncio
import socket
import ssl
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, closing
from dataclasses import dataclass
from http import HTTPStatus
from typing import cast

from aiohttp import EMPTY_PAYLOAD, HttpVersion11, StreamReader, __version__, hdrs, web
from aiohttp.http_exceptions import HttpProcessingError
from aiohttp.typedefs import Handler

from unibus._errors import StartupError
from unibus._transport.connection_limit import Admission, ConnectionLimiter, MemoryBudget
from unibus._transport.handshake_queue import HandshakeQueue
from unibus._transport.tls_transport import TlsTransport
from unibus._util.rate_limit import address_key

HANDSHAKE_TIMEOUT = 5.0
_TLS_HANDSHAKE_RECORD = 22  # the first byte of TLS, and of no HTTP method
MALFORMED_REQUEST = "malformed HTTP/1.1 request"
READ_BUFFER_BYTES = 64 * 1024
"""aiohttp stops reading once it has buffered twice this much of a body."""
_PARSED_FACTOR = 8  # memory per byte of headers or framing: aiohttp keeps them as bytes, as text and in its errors
_REQUEST_BYTES = 16 * 1024  # the objects of a pipelined request with many headers
_MAX_BODY_BYTES = 2 * 2**20  # no handler keeps more of a stranger's body
_REQUIRED_NAMES = ("_loop", "_messages", "_task_handler", "_upgraded", "_waiter", "finish_response", "handle_error")
"""What `ListenerConnection` uses or overrides beyond aiohttp's documented interface."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ConnectionLimits:
    """Sizes in bytes, times in seconds."""

    max_target_bytes: int = 4096  # path and query
    max_header_bytes: int = 3072  # a header's name or value
    max_headers: int = 40
    idle_timeout: float = 75.0  # to send the next request's headers, or to read any of a response
    linger_seconds: float = 2.0  # time spent draining a rejected body, so that the client sees the response
    connections: int = 500  # fits a limit of 1024 file descriptors


class Listener:
    """Serves an application on one address.

    Args:
        app: Its handlers call `mark_authenticated`.
        limits: The limits of its connections.
        tls: The server's TLS context, or None for plain HTTP.
        tls_optional: Serve plain HTTP beside TLS. A connection's first byte tells which it uses.
        strangers_only: Count only strangers against the connection limit, and always evict one for a new connection.
            This suits an application that limits its users itself: no flood can lock them out, even through their own
            proxy. Otherwise connections in use are kept, and the application must reject those that are `over_limit`.
        keep_alive: Whether a connection may serve more than one request.
        clock: Monotonic time in seconds.
        connection_key: Maps an address to the group whose connection limit it shares.

    Raises:
        StartupError: The installed aiohttp lacks something that the limits need.
    """

    def __init__(
        self,
        app: web.Application,
        limits: ConnectionLimits,
        tls: ssl.SSLContext | None,
        *,
        strangers_only: bool,
        tls_optional: bool = False,
        keep_alive: bool = True,
        clock: Callable[[], float] = time.monotonic,
        connection_key: Callable[[str | None], str | None] = address_key,
    ) -> None:
        if missing := [name for name in _REQUIRED_NAMES if not hasattr(web.RequestHandler, name)]:
            raise StartupError(
                f"cannot use aiohttp {__version__}, because it has no {', '.join(missing)}: "
                "reinstall unibus and its dependencies"
            )
        app.middlewares.insert(0, _connection_middleware)
        app.on_response_prepare.append(self._close_unless_reusable)
        self._keep_alive = keep_alive
        self.app = app
        self.limits = limits
        self.tls = tls
        self.tls_optional = tls_optional
        self.strangers_only = strangers_only
        self.connection_key = connection_key
        self.connections = ConnectionLimiter(limits.connections, clock)
        self.memory = MemoryBudget()
        self.handshakes = HandshakeQueue()

    async def _close_unless_reusable(self, request: web.Request, response: web.StreamResponse) -> None:
        if not (self._keep_alive and _has_plain_framing(request)):
            response.force_close()
            if response.status != HTTPStatus.SWITCHING_PROTOCOLS:
                response.headers[hdrs.CONNECTION] = "close"  # aiohttp has already chosen the headers

    def create_connection(self, server: web.Server) -> ListenerConnection:
        """Return the protocol of a new TCP connection."""
        return ListenerConnection(server, self)

    @asynccontextmanager
    async def listen(
        self, host: str, port: int, shutdown_timeout: float, *, handler_cancellation: bool = False
    ) -> AsyncIterator[int]:
        """Serve until the context exits, and yield the bound port. Port 0 picks a free one.

        Requests in progress then get `shutdown_timeout` seconds. With `handler_cancellation`, a handler is cancelled
        when its client disconnects.

        Raises:
            OSError: The address is in use or not local.
        """
        runner = web.AppRunner(self.app, shutdown_timeout=shutdown_timeout, handler_cancellation=handler_cancellation)
        await runner.setup()
        server = cast("web.Server", runner.server)
        loop = asyncio.get_running_loop()
        try:
            # Like nats-server, accept IPv4 on an IPv6 socket, which asyncio disables.
            if host.startswith("::") and socket.has_dualstack_ipv6():
                sock = socket.create_server((host, port), family=socket.AF_INET6, dualstack_ipv6=True)
                acceptor = await loop.create_server(lambda: self.create_connection(server), sock=sock)
            else:
                acceptor = await loop.create_server(lambda: self.create_connection(server), host, port)
            with closing(acceptor):
                yield acceptor.sockets[0].getsockname()[1]
        finally:
            await runner.cleanup()


def _has_plain_framing(request: web.BaseRequest) -> bool:
    """Return whether the request and its response end at the same bytes for any proxy (RFC 9112, section 11.2).

    This lists what is safe, because parsers differ in ways that are not all known. HEAD is not safe: aiohttp sends the
    body of a streamed response to it, which a proxy takes for the next response.
    """
    methods = {"POST", "PUT", "PATCH"}
    if not request.body_exists:
        methods |= {"GET", "DELETE"}
    return (
        request.version == HttpVersion11
        and request.method in methods
        and not any(name in request.headers for name in (hdrs.TRANSFER_ENCODING, hdrs.UPGRADE, hdrs.EXPECT))
    )


def mark_authenticated(request: web.BaseRequest) -> None:
    """Exempt a request from the limits on strangers, until its response is sent. Call this before reading its body."""
    if isinstance(request.protocol, ListenerConnection):
        request.protocol.mark_authenticated()


@web.middleware
async def _connection_middleware(request: web.Request, handler: Handler) -> web.StreamResponse:
    if isinstance(request.protocol, ListenerConnection):
        request.protocol.request_started(forwarded=hdrs.X_FORWARDED_FOR in request.headers)
    return await handler(request)


class ListenerConnection(web.RequestHandler):
    """One client connection. If it is `over_limit`, it stays open for `linger_seconds`, to answer one request."""

    def __init__(self, server: web.Server, listener: Listener) -> None:
        limits = listener.limits
        super().__init__(
            server,
            loop=asyncio.get_running_loop(),
            keepalive_timeout=limits.idle_timeout,
            lingering_time=limits.linger_seconds,
            read_bufsize=READ_BUFFER_BYTES,
            max_line_size=limits.max_target_bytes,
            max_field_size=limits.max_header_bytes,
            max_headers=limits.max_headers,
            auto_decompress=False,  # aiohttp would also inflate the bodies of rejected requests
            access_log=None,  # type: ignore[arg-type]  # None disables the access log; aiohttp's types omit that
        )
        self.over_limit = False
        self._listener = listener
        self._tls: TlsTransport | None = None
        self._may_start_tls = listener.tls_optional
        self._queued_input: bytearray | None = None  # what arrives before the handshake's turn
        self.peer: str | None = None
        self._address: str | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._authenticated = self._stopping = self._discard_input = self._ends_with_headers = False
        self._body: StreamReader = EMPTY_PAYLOAD  # of the last request that was parsed
        self._held_bytes = self._read_ahead = 0
        self._max_read_ahead = (
            limits.max_target_bytes + limits.max_headers * limits.max_header_bytes + 2 * READ_BUFFER_BYTES
        )

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Start serving, if the connection limit allows it."""
        listener = self._listener
        peername = transport.get_extra_info("peername")
        self.peer = peername[0] if peername else None
        self._address = listener.connection_key(self.peer)
        requires_tls = listener.tls is not None and not listener.tls_optional
        admission = Admission.DROP if requires_tls and not self.admit_handshake() else self._admit()
        self.over_limit = admission is not Admission.ACCEPT
        if hasattr(socket, "TCP_USER_TIMEOUT"):  # no other timeout covers a client that stops reading
            milliseconds = int(listener.limits.idle_timeout * 1000)
            transport.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, milliseconds)
        super().connection_made(transport)
        if admission is Admission.DROP:
            listener.connections.remove(self)
            self.force_close()
        elif requires_tls:
            self._start_tls()
        else:
            self._restart_timer()

    def admit_handshake(self) -> bool:
        """Return whether the client may start a TLS handshake."""
        return True

    def _start_tls(self) -> None:
        self._tls = TlsTransport(cast("asyncio.Transport", self.transport), cast("ssl.SSLContext", self._listener.tls))
        self.transport = cast("asyncio.Transport", self._tls)
        self._queued_input = bytearray()
        self._restart_timer()

    def _admit(self) -> Admission:
        admission = self._listener.connections.admit(self, self._address)
        if self._listener.strangers_only:
            self._listener.connections.mark_idle(self)
        return admission

    def _restart_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        if self._tls is not None and not self._tls.established:
            self._timer = self._loop.call_later(HANDSHAKE_TIMEOUT, self.force_close)
        elif self.over_limit:
            self._timer = self._loop.call_later(self._listener.limits.linger_seconds, self.force_close)

    def connection_lost(self, _exc: BaseException | None) -> None:
        """Free the connection's slot and its buffers, which reference cycles would keep."""
        self._listener.connections.remove(self)
        self._listener.memory.release(self)
        self._listener.handshakes.discard(self._begin_handshake)
        self._queued_input = None
        if self._waiter is not None and self._task_handler is not None:
            self._task_handler.cancel()  # it may have been woken for a request that came with close_notify
        self._messages.clear()
        self._body = EMPTY_PAYLOAD
        self._tls = None
        self.transport = None
        if self._timer is not None:
            self._timer.cancel()
        # Hide the error from aiohttp. It would raise it in a blocked write, creating a reference cycle that keeps the
        # response in memory. With None, the blocked write returns and the next write fails.
        super().connection_lost(None)

    async def shutdown(self, timeout: float | None = 15.0) -> None:
        """Close gracefully: a response in progress may still complete."""
        self._stopping = True
        await super().shutdown(timeout)

    def force_close(self) -> None:
        """Close immediately."""
        if self.transport is not None and not self._stopping:
            self.transport.abort()  # close() would keep the socket open, uncounted, until the client has read all
        while len(self._messages) > 1:  # aiohttp may be about to take the first
            self._messages.pop()
        super().force_close()

    def request_started(self, *, forwarded: bool) -> None:
        """Mark the connection as busy, so that it is not evicted for a new one.

        A `forwarded` request only becomes the last to be evicted, until it is authenticated. A proxy may use every
        connection, so strangers behind it could otherwise lock everyone out.
        """
        self._read_ahead = 0
        if not self._listener.strangers_only:
            self._listener.connections.mark_busy(self)
            if forwarded:
                self._listener.connections.mark_idle(self)

    def mark_authenticated(self) -> None:
        """Stop counting the connection as a stranger."""
        self._authenticated = True
        self._held_bytes = 0
        self._listener.memory.release(self)
        if self._listener.strangers_only:
            self._listener.connections.remove(self)
        else:
            self._listener.connections.mark_busy(self)
            self._listener.connections.mark_known(self._address)

    def data_received(self, data: bytes) -> None:
        """Decrypt and parse input. aiohttp passes no data to resume parsing."""
        if data and not (self._authenticated or self._listener.memory.has_room(len(data) * _PARSED_FACTOR)):
            self.force_close()
            return
        if data and self._may_start_tls:
            self._may_start_tls = False
            if data[0] == _TLS_HANDSHAKE_RECORD:
                if self.transport is None or not self.admit_handshake():
                    self.force_close()
                    return
                self._start_tls()
        if data and self._queued_input is not None:
            if not self._queued_input:
                self._listener.handshakes.add(self._begin_handshake, low_priority=self.over_limit)
            self._queued_input += data
            self._listener.memory.charge(self, len(self._queued_input) * _PARSED_FACTOR)
            return
        tls = self._tls
        if data and tls is not None:
            in_handshake = not tls.established
            size = len(data)
            data = tls.decrypt(data)
            if in_handshake:
                self._held_bytes += 2 * size
                if tls.established:
                    self._restart_timer()
        self.parse(data)
        self._charge()

    def _begin_handshake(self) -> None:
        data = bytes(self._queued_input or b"")
        self._queued_input = None
        if self.transport is not None:
            self.data_received(data)

    def parse(self, data: bytes) -> None:
        """Parse plaintext, or discard it once too many bytes have arrived without progress.

        Progress means that a request started or a body grew. This bounds memory after a parse error, when aiohttp
        queues another error for every read, each with a copy of the data.
        """
        self._discard_input |= bool(data) and self._read_ahead > self._max_read_ahead
        if self._discard_input:
            return
        before = self._body.total_bytes
        super().data_received(data)
        if self._messages and self._messages[-1][1] is not self._body:
            self._body = self._messages[-1][1]
            before = 0
        growth = self._body.total_bytes - before
        if growth or (self._authenticated and self._upgraded):
            self._read_ahead = 0
        else:
            self._read_ahead += len(data)
        if data:
            self._ends_with_headers = data.endswith(b"\r\n\r\n")
            body_bytes = min(growth, max(0, _MAX_BODY_BYTES - before))
            self._held_bytes += max(0, len(data) - growth) * _PARSED_FACTOR + body_bytes

    def pause_writing(self) -> None:
        """Count a response that the client does not read."""
        super().pause_writing()
        self._charge()

    def _charge(self) -> None:
        if not self._authenticated and self.transport is not None:
            pipelined = max(0, len(self._messages) - 1) * _REQUEST_BYTES
            unsent = 2 * self.transport.get_write_buffer_size()  # the handler has a copy
            encrypted = 0 if self._tls is None else self._tls.buffered_bytes
            self._listener.memory.charge(self, self._held_bytes + pipelined + unsent + encrypted)

    def handle_error(
        self, request: web.BaseRequest, status: int = 500, exc: BaseException | None = None, message: str | None = None
    ) -> web.StreamResponse:
        """Answer a request that failed outside the middlewares, and ignore all further input."""
        self._discard_input = True
        if isinstance(exc, HttpProcessingError):  # anyone can cause this, so it is neither logged nor echoed
            exc.__traceback__ = None  # it holds the input in a reference cycle
            return web.Response(status=status, text=MALFORMED_REQUEST)
        return super().handle_error(request, status, exc, message)

    async def finish_response(
        self, request: web.BaseRequest, resp: web.StreamResponse, start_time: float | None
    ) -> tuple[web.StreamResponse, bool]:
        """Send the response. The connection may now be evicted, or clients that read slowly could hold every slot."""
        connections = self._listener.connections
        strangers_only = self._listener.strangers_only
        if not request.content.is_eof() and request.content_length is None:
            self._discard_input = True  # draining a chunked body is expensive: each chunk may be a single byte
        if self._discard_input or self.over_limit:
            resp.force_close()
        if not strangers_only:
            connections.mark_sending(self)
        result = await super().finish_response(request, resp, start_time)
        if isinstance(resp, web.Response):
            resp.body = None  # aiohttp keeps the response until the next request
        if self._authenticated or (self._ends_with_headers and not self._messages and request.content.is_eof()):
            self._held_bytes = 0  # in the second case, the parser cannot hold part of another request
        self._charge()
        was_authenticated = self._authenticated
        self._authenticated = False
        if self.transport is not None:
            if strangers_only and was_authenticated:
                self._admit()
            elif not self.transport.get_write_buffer_size():
                connections.mark_idle(self)
        return result
