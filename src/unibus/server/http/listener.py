"""The HTTP listener and its connections.

This covers what a middleware cannot see: connection limits, clients that do not read, and requests that fail to parse.
"""

import asyncio
import math
import socket
import ssl
import time
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass

import structlog
from aiohttp import StreamReader, hdrs, web
from aiohttp.http_exceptions import BadHttpMessage, LineTooLong
from aiohttp.typedefs import Handler

from unibus._errors import HeadersTooLargeError, UriTooLongError
from unibus._util.connection_limit import Admission, ConnectionLimiter
from unibus._util.rate_limit import address_key
from unibus._util.tasks import cancel_tasks
from unibus._util.tls_accept import PendingConnection, TlsAcceptor
from unibus.errors import RateLimitedError
from unibus.server.http.app import UNSUPPORTED_EXPECTATION, set_common_headers
from unibus.server.http.limits import HttpLimits
from unibus.server.http.problems import plain_response, problem_response
from unibus.server.services.log_throttle import LogBudget

INVALID_REQUEST_LOG_LIMIT = 60
"""Invalid requests that are logged in a burst, and per hour after that."""
SOCKET_BUFFER_BYTES = 16 * 1024
"""Bytes of a response that Linux buffers by default even if the client reads nothing (tcp_wmem)."""
READ_BUFFER_BYTES = 64 * 1024
"""aiohttp stops reading once it has buffered twice this much of a body."""


@dataclass(frozen=True, slots=True)
class ListenerOptions:
    """A listener's settings.

    Attributes:
        limits: Size, time and connection limits.
        charge_address: Counts a handshake or an invalid request against an address's rate limit; raises if exceeded.
        tls: The server's TLS context, or None for plain HTTP.
        draining: While this returns True, each connection is closed after its next response.
        clock: Monotonic time in seconds.
        connection_key: Maps an address to the group whose connection limit it shares.
        shutdown_timeout: Seconds that requests in progress get to finish at shutdown.
    """

    limits: HttpLimits
    charge_address: Callable[[str | None], None]
    tls: ssl.SSLContext | None = None
    draining: Callable[[], bool] = lambda: False
    clock: Callable[[], float] = time.monotonic
    connection_key: Callable[[str | None], str | None] = address_key
    shutdown_timeout: float = 5.0


class Listener:
    """Serves an application on one address. `connections` includes those still in a TLS handshake."""

    def __init__(self, app: web.Application, options: ListenerOptions, log: structlog.stdlib.BoundLogger) -> None:
        app.middlewares.insert(0, _connection_middleware)
        self.app = app
        self.options = options
        self.connections = ConnectionLimiter(options.limits.connections, options.clock)
        self._log = log
        self._log_limit = LogBudget(INVALID_REQUEST_LOG_LIMIT)

    @asynccontextmanager
    async def listen(self, host: str, port: int) -> AsyncIterator[int]:
        """Serve until the context exits.

        Args:
            host: The address to bind.
            port: The port to bind, or 0 for any free one.

        Yields:
            The bound port.

        Raises:
            OSError: The address is in use or not local.
        """
        runner = web.AppRunner(self.app, shutdown_timeout=self.options.shutdown_timeout)
        await runner.setup()
        server, tls = runner.server, self.options.tls
        if server is None:
            raise RuntimeError("aiohttp's runner has no server after setup")
        handshakes: set[asyncio.Task[None]] = set()

        def create_protocol() -> asyncio.Protocol:
            connection = HttpConnection(server, self)
            return connection if tls is None else TlsAcceptor(connection, tls, handshakes)

        async with AsyncExitStack() as stack:
            stack.push_async_callback(runner.cleanup)
            stack.push_async_callback(lambda: cancel_tasks(*handshakes))
            loop = asyncio.get_running_loop()
            # Like nats-server, accept IPv4 on an IPv6 socket, which asyncio disables.
            if host.startswith("::") and socket.has_dualstack_ipv6():
                sock = socket.create_server((host, port), family=socket.AF_INET6, dualstack_ipv6=True)
                acceptor = await loop.create_server(create_protocol, sock=sock)
            else:
                acceptor = await loop.create_server(create_protocol, host, port)
            stack.callback(acceptor.close)
            yield acceptor.sockets[0].getsockname()[1]

    def log_rejection(self, event: str, **fields: object) -> None:
        """Log a rejected handshake or request, at a limited rate because anyone can cause one."""
        suppressed = self._log_limit.record_event(self.options.clock())
        if suppressed is not None:
            self._log.info(event, **fields, suppressed=suppressed)


@web.middleware
async def _connection_middleware(request: web.Request, handler: Handler) -> web.StreamResponse:
    if isinstance(request.protocol, HttpConnection):
        request.protocol.request_started(request)
    return await handler(request)


class HttpConnection(web.RequestHandler, PendingConnection):
    """One client connection.

    A connection that is `over_limit` exceeds the connection limit. It stays open for `linger_seconds`, just long enough
    to answer its first request with 503.
    """

    def __init__(self, server: web.Server, listener: Listener) -> None:
        limits = listener.options.limits
        super().__init__(
            server,
            loop=asyncio.get_running_loop(),
            keepalive_timeout=limits.idle_timeout,
            lingering_time=limits.linger_seconds,
            read_bufsize=READ_BUFFER_BYTES,
            max_line_size=limits.max_target_bytes,
            max_field_size=limits.max_header_bytes,
            max_headers=limits.max_headers,
            auto_decompress=False,
            access_log=None,  # type: ignore[arg-type]  # None disables the access log; aiohttp's types omit that
        )
        self.over_limit = False
        self._listener = listener
        self._options = listener.options
        self._registered = False
        self._stopping = False
        self._detached = False
        self._discard_input = False
        self._handshake: asyncio.Task[None] | None = None
        self._over_limit_timer: asyncio.TimerHandle | None = None
        self._request_body: StreamReader | None = None
        self._input_left = math.inf
        self._read_ahead = 0
        self._max_read_ahead = (
            limits.max_target_bytes + limits.max_headers * limits.max_header_bytes + 2 * READ_BUFFER_BYTES
        )

    def accept(self, transport: asyncio.BaseTransport) -> bool:
        peer = _peer(transport)
        try:
            self._options.charge_address(peer)
        except RateLimitedError:
            self._listener.log_rejection("handshake rate limited", peer=peer)
            return False
        return self._register(transport)

    def _register(self, transport: asyncio.BaseTransport) -> bool:
        self._registered = True
        admission = self._listener.connections.admit(self, self._options.connection_key(_peer(transport)))
        self.over_limit = admission is not Admission.ACCEPT
        _set_send_timeout(transport, self._options.limits.idle_timeout)
        if admission is Admission.DROP:
            self.release()
        return admission is not Admission.DROP

    def set_handshake(self, handshake: asyncio.Task[None]) -> None:
        self._handshake = handshake

    def release(self) -> None:
        self._listener.connections.remove(self)

    def limit_input(self, size: int) -> None:
        """Discard all input beyond the next `size` bytes, unless `detach` is called first."""
        self._input_left = size

    def detach(self) -> None:
        """Exempt a logged-in WebSocket from the HTTP limits, because nats-server's limits now apply."""
        self._detached = True
        self._input_left = math.inf
        self.release()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Start serving, if the connection limit allows it."""
        self._handshake = None
        accepted = self._registered or self._register(transport)
        super().connection_made(transport)
        if not accepted:
            self.force_close()
        elif self.over_limit:
            loop = asyncio.get_running_loop()
            self._over_limit_timer = loop.call_later(self._options.limits.linger_seconds, self.force_close)

    def connection_lost(self, _exc: BaseException | None) -> None:
        """Free the connection's slot."""
        self.release()
        self._request_body = None
        if self._over_limit_timer is not None:
            self._over_limit_timer.cancel()
        # Hide the error from aiohttp. It would raise it in a blocked write, creating a reference cycle that keeps the
        # response in memory. With None, the blocked write returns and the next write fails.
        super().connection_lost(None)

    async def shutdown(self, timeout: float | None = 15.0) -> None:
        """Close gracefully: a response in progress may still complete."""
        if self._detached:
            self.force_close()
        self._stopping = True
        await super().shutdown(timeout)

    def force_close(self) -> None:
        """Close immediately, even during the handshake."""
        if self._handshake is not None:
            self._handshake.cancel()
        if self.transport is not None and not self._stopping:
            # close() would keep the socket open, uncounted, until the client has read everything.
            self.transport.abort()
        super().force_close()

    def request_started(self, request: web.Request) -> None:
        """Mark the connection as busy, so that it is not evicted for a new one."""
        self._listener.connections.mark_busy(self)
        self._request_body = request.content
        self._read_ahead = 0

    def data_received(self, data: bytes) -> None:
        """Parse input, or discard it once too many bytes have arrived without progress.

        Progress means that a request started or its body grew. This bounds memory after a parse error, when aiohttp
        queues another error for every read, each with a copy of the data.
        """
        self._input_left -= len(data)
        if self._input_left < 0 or (data and self._read_ahead > self._max_read_ahead and not self._detached):
            self._discard_input = True
        if self._discard_input:
            return
        before = self._body_bytes()
        super().data_received(data)
        self._read_ahead = 0 if self._body_bytes() > before else self._read_ahead + len(data)

    def _body_bytes(self) -> int:
        return 0 if self._request_body is None else self._request_body.total_bytes

    def handle_error(
        self,
        request: web.BaseRequest,
        status: int = 500,
        exc: BaseException | None = None,
        message: str | None = None,  # noqa: ARG002 - aiohttp's signature; the message echoes the client's input
    ) -> web.StreamResponse:
        """Create the response to a request that failed before it reached the middlewares.

        Raises:
            ConnectionAbortedError: Part of a response was already sent, or the client is gone.
        """
        self._discard_input = True
        if exc is not None:
            exc.__traceback__ = None  # it holds the input in a reference cycle
        if request.writer.output_size > 0 or isinstance(exc, ConnectionError):
            raise ConnectionAbortedError
        response = self._reject(request, status, exc)
        set_common_headers(self._listener.app, response)
        return response

    def _reject(self, request: web.BaseRequest, status: int, error: BaseException | None) -> web.Response:
        if not self.over_limit:
            try:
                self._options.charge_address(request.remote)
            except RateLimitedError as rate_limited:
                return problem_response(rate_limited)
        self._listener.log_rejection(
            "malformed request", peer=request.remote, status=status, reason=type(error).__name__
        )
        # Without a route, aiohttp handles Expect itself: it echoes the value, and fails if that is not UTF-8.
        if hdrs.EXPECT in request.headers and isinstance(error, web.HTTPExpectationFailed | UnicodeError):
            return plain_response(417, UNSUPPORTED_EXPECTATION)
        return _parse_error_response(status, error, self._options.limits)

    async def finish_response(
        self, request: web.BaseRequest, resp: web.StreamResponse, start_time: float | None
    ) -> tuple[web.StreamResponse, bool]:
        """Send the response. The connection may now be evicted, or clients that read slowly could hold every slot."""
        if isinstance(resp, web.HTTPError):
            resp = self.handle_error(request, resp.status, resp)
        if not request.content.is_eof() and request.content_length is None:
            self._discard_input = True  # draining a chunked body is expensive: each chunk may be a single byte
        if self._discard_input or self.over_limit or self._options.draining():
            resp.force_close()
        self._listener.connections.mark_sending(self)
        result = await super().finish_response(request, resp, start_time)
        if isinstance(resp, web.Response):
            resp.body = None  # aiohttp keeps the response until the next request
        if self.transport is not None and not _has_unsent_data(self.transport, request.writer.output_size):
            self._listener.connections.mark_idle(self)
        return result


def _parse_error_response(status: int, error: BaseException | None, limits: HttpLimits) -> web.Response:
    # aiohttp has no separate exception types for these. If it changes their arguments, the response is a plain 400.
    match error:
        case LineTooLong(args=(_, limits.max_target_bytes, _)):
            return problem_response(UriTooLongError(f"the request target exceeds {limits.max_target_bytes} bytes"))
        case LineTooLong():
            return problem_response(HeadersTooLargeError(f"a header exceeds {limits.max_header_bytes} bytes"))
        case BadHttpMessage() if error.message.startswith("Too many headers"):
            return problem_response(HeadersTooLargeError(f"the request has more than {limits.max_headers} headers"))
    return plain_response(status, "malformed HTTP/1.1 request")


def _has_unsent_data(transport: asyncio.WriteTransport, size: int) -> bool:
    """Return whether part of a response of `size` bytes may still be buffered.

    A TLS transport reports only data that is not yet encrypted, so a large response always counts as unsent.
    """
    encrypted = transport.get_extra_info("sslcontext") is not None
    return transport.get_write_buffer_size() > 0 or (encrypted and size > SOCKET_BUFFER_BYTES)


def _peer(transport: asyncio.BaseTransport) -> str | None:
    address = transport.get_extra_info("peername")
    return address[0] if address else None


def _set_send_timeout(transport: asyncio.BaseTransport, seconds: float) -> None:
    """Have the kernel drop the connection if the client acknowledges no data for `seconds`.

    No other timeout applies: the connection is not idle and no handler is running. This also works after close().
    """
    connection = transport.get_extra_info("socket")
    if connection is not None:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, int(seconds * 1000))
