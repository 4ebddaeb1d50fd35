"""The daemon's additions to the shared listener: rate limits and error responses that no middleware can apply."""

import math
import ssl
import time
from collections.abc import Callable
from dataclasses import dataclass

import structlog
from aiohttp import hdrs, web
from aiohttp.http_exceptions import BadHttpMessage, LineTooLong

from unibus._errors import HeadersTooLargeError, UriTooLongError
from unibus._transport import http_listener
from unibus._util.rate_limit import address_key
from unibus.errors import RateLimitedError
from unibus.server.http.app import UNSUPPORTED_EXPECTATION, set_common_headers
from unibus.server.http.limits import HttpLimits
from unibus.server.http.problems import plain_response, problem_response
from unibus.server.services.limits.log_throttle import LogBudget

INVALID_REQUEST_LOG_LIMIT = 60
"""Invalid requests that are logged in a burst, and per hour after that."""


@dataclass(frozen=True, slots=True)
class ListenerOptions:
    """A listener's settings.

    Attributes:
        limits: Size, time and connection limits.
        charge_address: Counts a handshake or an invalid request against an address's rate limit; raises if exceeded.
        refund_address: Undoes the penalty of a handshake, once its connection has authenticated.
        tls: The listener's TLS context, or None for plain HTTP.
        tls_optional: Serve plain HTTP beside TLS.
        draining: While this returns True, each connection is closed after its next response.
        clock: Monotonic time in seconds.
        connection_key: Maps an address to the group whose connection limit it shares.
    """

    limits: HttpLimits
    charge_address: Callable[[str | None], None]
    refund_address: Callable[[str | None], None] = lambda _: None
    tls: ssl.SSLContext | None = None
    tls_optional: bool = False
    draining: Callable[[], bool] = lambda: False
    clock: Callable[[], float] = time.monotonic
    connection_key: Callable[[str | None], str | None] = address_key


class Listener(http_listener.Listener):
    """Serves the daemon's application."""

    def __init__(self, app: web.Application, options: ListenerOptions, log: structlog.stdlib.BoundLogger) -> None:
        super().__init__(
            app,
            options.limits,
            options.tls,
            strangers_only=False,
            tls_optional=options.tls_optional,
            clock=options.clock,
            connection_key=options.connection_key,
        )
        self.options = options
        self._log = log
        self._log_limit = LogBudget(INVALID_REQUEST_LOG_LIMIT)

    def create_connection(self, server: web.Server) -> HttpConnection:
        """Return the protocol of a new TCP connection."""
        return HttpConnection(server, self)

    def log_rejection(self, event: str, **fields: object) -> None:
        """Log a rejected handshake or request, at a limited rate because anyone can cause one."""
        suppressed = self._log_limit.record_event(self.options.clock())
        if suppressed is not None:
            self._log.info(event, **fields, suppressed=suppressed)


class HttpConnection(http_listener.ListenerConnection):
    """One client connection to the daemon.

    Attributes:
        is_prepaid: The TLS handshake has paid for the next request in the address's rate limit.
        received_bytes: The plaintext that has arrived so far.
        on_buffered: Called when input has arrived, and when output begins or ceases to wait for the client.
    """

    _listener: Listener

    def __init__(self, server: web.Server, listener: Listener) -> None:
        super().__init__(server, listener)
        self._options = listener.options
        self._detached = False
        self._input_left = math.inf
        self._is_refund_due = False
        self.is_prepaid = False
        self.received_bytes = 0
        self.on_buffered: Callable[[], None] = lambda: None

    def admit_handshake(self) -> bool:
        """Charge a TLS handshake to the address's rate limit, and return whether the limit allows it."""
        try:
            self._options.charge_address(self.peer)
        except RateLimitedError:
            self._listener.log_rejection("handshake rate limited", peer=self.peer)
            return False
        self.is_prepaid = True
        self._is_refund_due = True
        return True

    def mark_authenticated(self) -> None:
        """Also refund the handshake, so that many machines behind one NAT can reconnect at once."""
        super().mark_authenticated()
        if self._is_refund_due:
            self._is_refund_due = False
            self._options.refund_address(self.peer)

    def limit_input(self, size: int) -> None:
        """Discard all input beyond the next `size` bytes, unless `detach` is called first."""
        self._input_left = size

    def detach(self) -> None:
        """Exempt a logged-in WebSocket from the HTTP limits, because nats-server's limits now apply."""
        self._detached = True
        self._input_left = math.inf
        self.mark_authenticated()
        self._listener.connections.remove(self)

    async def shutdown(self, timeout: float | None = 15.0) -> None:
        """Close gracefully, except a WebSocket, which would never finish."""
        if self._detached:
            self.force_close()
        await super().shutdown(timeout)

    def parse(self, data: bytes) -> None:
        """Parse plaintext, up to the limit of `limit_input`."""
        self._input_left -= len(data)
        self._discard_input |= self._input_left < 0
        self.received_bytes += len(data)
        super().parse(data)
        self.on_buffered()

    def pause_writing(self) -> None:
        """Report that output waits for the client."""
        super().pause_writing()
        self.on_buffered()

    def resume_writing(self) -> None:
        """Report that the client has caught up."""
        super().resume_writing()
        self.on_buffered()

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
            exc.__traceback__ = None  # the traceback holds the input in a reference cycle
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
        """Send the response. An HTTP error that aiohttp raised is first converted to problem details."""
        if isinstance(resp, web.HTTPError):
            resp = self.handle_error(request, resp.status, resp)
        if self._options.draining():
            resp.force_close()
        return await super().finish_response(request, resp, start_time)


def _parse_error_response(status: int, error: BaseException | None, limits: HttpLimits) -> web.Response:
    # aiohttp has no separate exception types for these. If it changes their arguments, the response is a plain 400.
    match error:
        case LineTooLong(args=(_, limits.max_target_bytes, _)):
            return problem_response(UriTooLongError(f"the request target exceeds {limits.max_target_bytes} bytes"))
        case LineTooLong():
            return problem_response(HeadersTooLargeError(f"a header exceeds {limits.max_header_bytes} bytes"))
        case BadHttpMessage() if error.message.startswith("Too many headers"):
            return problem_response(HeadersTooLargeError(f"the request has more than {limits.max_headers} headers"))
    return plain_response(status, http_listener.MALFORMED_REQUEST)
