"""The HTTP server: its listening socket and its connections, with limits for every size and time.

aiohttp answers some errors itself, in plain text and partly with a traceback in the log: unknown routes, and requests
that it cannot parse. Here these become problem details like all others.
"""

import asyncio
import socket
import ssl
import time
from collections.abc import Callable
from dataclasses import dataclass

import structlog
from aiohttp import hdrs, web
from aiohttp.http import RawRequestMessage
from aiohttp.http_exceptions import LineTooLong
from multidict import CIMultiDict

from unibus.errors import HeadersTooLarge, RateLimited, TargetTooLong
from unibus.http.complete_response import CompleteResponse
from unibus.http.connection_limit import ConnectionLimit, Place
from unibus.http.dispatch import Tell
from unibus.http.limits import Limits
from unibus.http.nonces import HEADER, ServerNonces
from unibus.http.problems import plain_response, problem_response, refusal
from unibus.http.tls_accept import PendingConnection, TlsAcceptor
from unibus.model.rates import address_key
from unibus.services.refusals import Allowance
from unibus.tasks import end_tasks

UNREADABLE_AT_ONCE = 60
"""Invalid requests that are logged at once, and then in an hour: anybody can cause them."""
TAKEN_AT_ONCE = 16 * 1024
"""Bytes of an answer that Linux buffers by default although the client reads nothing (tcp_wmem)."""
READ = 64 * 1024
"""About how many bytes of a body are read before somebody takes them, and a sixteenth as many chunks."""
SERVER = "unibus"
"""The Server header. It has no version, which would help attackers."""


def telling(nonces: ServerNonces) -> Tell:
    """The function that sets the headers that all answers have."""

    def tell(headers: CIMultiDict[str]) -> None:
        headers[hdrs.SERVER] = SERVER  # aiohttp would name itself and Python
        headers[HEADER] = nonces.newest()

    return tell


@dataclass(frozen=True, slots=True)
class ListenerContext:
    """What all connections of one listener share.

    While the node is `draining`, each connection ends with its next answer, and its client continues with another node.
    `noted` decides whether an invalid request, or a refused handshake, is logged: it gives how many were left out
    before, or None. `charge` counts it for its address, or raises RateLimited. `key` groups addresses.
    """

    log: structlog.stdlib.BoundLogger
    limits: Limits
    crowd: ConnectionLimit
    draining: Callable[[], bool]
    tell: Tell
    noted: Callable[[], int | None]
    charge: Callable[[str | None], None]
    key: Callable[[str | None], str | None]


class Connection(web.RequestHandler, PendingConnection):
    """One connection. An invalid HTTP request is answered with a problem, and ends it.

    `crowded` says that there was no room for it: it may send one request, soon, and gets that error.
    """

    __slots__ = ("_answering", "_crowd", "_entered", "_handshake", "_ruined", "_shared", "_stopping", "crowded")

    def __init__(self, server: web.Server, shared: ListenerContext) -> None:
        limits = shared.limits
        super().__init__(
            server,
            loop=asyncio.get_running_loop(),
            keepalive_timeout=limits.idle_seconds,
            lingering_time=limits.linger_seconds,
            read_bufsize=READ,
            max_line_size=limits.target,
            max_field_size=limits.header,
            max_headers=limits.headers,
            auto_decompress=False,
            access_log=None,  # type: ignore[arg-type]  # aiohttp takes None for "no access log"; its types do not say so
        )
        self._shared = shared
        self._crowd = shared.crowd
        self._ruined = False
        self._answering = False
        self._stopping = False
        self._entered = False
        self.crowded = False
        self._handshake: asyncio.Task[None] | None = None

    def accept(self, transport: asyncio.BaseTransport) -> bool:
        """See `PendingConnection.accept`."""
        peer = _peer(transport)
        try:
            self._shared.charge(peer)
        except RateLimited:
            self._note("handshakes too often", peer=peer)
            return False
        return self._enter(transport)

    def _enter(self, transport: asyncio.BaseTransport) -> bool:
        self._entered = True
        place = self._crowd.enter(self, self._shared.key(_peer(transport)))
        self.crowded = place is not Place.INSIDE
        if self.crowded:
            self._keepalive_timeout = self._shared.limits.linger_seconds
        _end_unread(transport, self._shared.limits.idle_seconds)
        if place is Place.NONE:
            self.release()
        return place is not Place.NONE

    def handshaking(self, handshake: asyncio.Task[None]) -> None:
        """See `PendingConnection.handshaking`."""
        self._handshake = handshake

    def release(self) -> None:
        """See `PendingConnection.release`."""
        self._crowd.leave(self)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Begin to serve the connection, if there is room."""
        self._handshake = None
        let_in = self._entered or self._enter(transport)
        super().connection_made(transport)
        if not let_in:
            self.force_close()

    async def shutdown(self, timeout: float | None = 15.0) -> None:
        """Close it because the node ends; an answer may still be completed."""
        self._stopping = True
        await super().shutdown(timeout)

    def force_close(self) -> None:
        """Close it at once, even during its handshake."""
        if self._handshake is not None:
            self._handshake.cancel()
        if self.transport is not None and not self._stopping:
            # Closed only, it would stay open, and be counted nowhere, until its other side has taken the rest.
            self.transport.abort()
        super().force_close()

    def data_received(self, data: bytes) -> None:
        """Read on, and note that the client is no longer idle. After an invalid request nothing more is read."""
        if self._ruined:
            return
        super().data_received(data)
        newest = self._messages[-1][0] if self._messages else None
        if newest is None:
            return
        if not self._answering:  # else it would keep its place by one more request, however slowly it takes the answer
            self._crowd.works(self)
        if not isinstance(newest, RawRequestMessage):
            # Each piece that comes after this would be an error, too, and each error would hold its piece, in a circle:
            # megabytes, until somebody looks for garbage.
            self._ruined = True
            _forget_where(newest.exc)

    def connection_lost(self, exc: BaseException | None) -> None:
        """Make room for another."""
        self.release()
        super().connection_lost(exc)

    async def _drain_helper(self) -> None:
        # Here aiohttp waits for who is slow to read. Its error, if they leave, holds itself by where it was raised, and
        # with it all that was being sent, until somebody looks for garbage.
        try:
            await super()._drain_helper()
        except ConnectionError as error:
            _forget_where(error)
            raise

    def handle_error(
        self,
        request: web.BaseRequest,
        status: int = 500,
        exc: BaseException | None = None,
        message: str | None = None,  # noqa: ARG002 - aiohttp's signature; its message repeats what was sent
    ) -> web.StreamResponse:
        """The answer to a request that no handler has seen.

        Raises ConnectionError if a part of another answer was sent already, or the client is gone.
        """
        self._ruined = True
        _forget_where(exc)
        if request.writer.output_size > 0 or isinstance(exc, ConnectionError):
            raise ConnectionAbortedError
        answer = self._refused(request, status, exc)
        answer.force_close()
        return answer

    def _refused(self, request: web.BaseRequest, status: int, exc: BaseException | None) -> web.Response:
        if not self.crowded:
            try:
                self._shared.charge(request.remote)
            except RateLimited as error:
                return problem_response(error)
        self._note("unreadable request", peer=request.remote, status=status, reason=type(exc).__name__)
        return self._unreadable(status, exc)

    def _note(self, event: str, **facts: object) -> None:
        left_out = self._shared.noted()
        if left_out is not None:
            self._shared.log.info(event, **facts, left_out=left_out)

    def _unreadable(self, status: int, exc: BaseException | None) -> web.Response:
        limits = self._shared.limits
        # The parser tells what was too long by nothing but the limit, and too many headers by nothing but its words.
        match exc:
            case LineTooLong(args=(_, limits.target, _)):
                return problem_response(TargetTooLong(f"an address has at most {limits.target} bytes here"))
            case LineTooLong():
                return problem_response(HeadersTooLarge(f"a header has at most {limits.header} bytes here"))
            case web.HTTPException() | None:
                pass
            case _ if str(getattr(exc, "message", "")).startswith("Too many headers"):
                return problem_response(HeadersTooLarge(f"a request has at most {limits.headers} headers here"))
        return plain_response(status, "this is not a readable HTTP/1.1 request")

    async def finish_response(
        self, request: web.BaseRequest, resp: web.StreamResponse, start_time: float | None
    ) -> tuple[web.StreamResponse, bool]:
        """Send `resp`. If it is one of aiohttp's own errors, it becomes problem details first."""
        if resp.status >= 400 and isinstance(resp, web.HTTPException):
            resp = refusal(resp)
        # What nobody reads is dropped by the megabyte; but chunks are first taken apart, and may be of a byte each.
        unwanted = not request.content.is_eof() and request.content_length is None
        self._ruined = self._ruined or unwanted
        if unwanted or self.crowded or self._shared.draining():
            resp.force_close()
        self._crowd.answers(self)
        self._answering = True
        # After what asks for an upgrade there may be more requests, which aiohttp reads before it answers.
        try:
            at_once = (
                isinstance(resp, CompleteResponse)
                and not self._upgraded
                and await resp.send(request, self._shared.tell)
            )
        except ConnectionError:
            return resp, True
        sent = (resp, False) if at_once else await super().finish_response(request, resp, start_time)
        self._answering = False
        if isinstance(resp, web.Response):
            resp.body = None  # aiohttp keeps the answer until the next request comes
        if self._messages:  # the next request is here already
            self._crowd.works(self)
        elif self.transport is not None and not _on_its_way(self.transport, request.writer.output_size):
            self._crowd.rests(self)
        return sent


def _on_its_way(transport: asyncio.WriteTransport, size: int) -> bool:
    """Whether part of an answer of `size` bytes may still wait for the client to read.

    With TLS, a transport tells only about data that is not encrypted yet, so a large answer always counts as such.
    """
    encrypted = transport.get_extra_info("sslcontext") is not None
    return transport.get_write_buffer_size() > 0 or (encrypted and size > TAKEN_AT_ONCE)


def _forget_where(error: BaseException | None) -> None:
    """Remove an error's traceback, which would keep the data alive that was being parsed."""
    if error is not None:
        error.__traceback__ = None


def _peer(transport: asyncio.BaseTransport) -> str | None:
    """The client's address; None if it is gone."""
    found = transport.get_extra_info("peername")
    return found[0] if found else None


def _end_unread(transport: asyncio.BaseTransport, seconds: float) -> None:
    """Have the kernel close the connection if the client acknowledges no data for so many seconds.

    Nothing else would: it is not idle, and no handler is running. This also works after it was closed on our side.
    """
    connection = transport.get_extra_info("socket")
    if connection is not None:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, int(seconds * 1000))


class Site(web.BaseSite):
    """Serves `runner` on `host` and `port` (0: any free one, see `runner.addresses`), over TLS with `tls`.

    The other parameters are as in `ListenerContext`. `clock` gives seconds of a monotonic clock.
    """

    __slots__ = ("_host", "_port", "_shaking", "_shared", "_tls")

    def __init__(
        self,
        runner: web.ServerRunner,
        host: str,
        port: int,
        *,
        tell: Tell,
        log: structlog.stdlib.BoundLogger,
        limits: Limits,
        charge: Callable[[str | None], None],
        tls: ssl.SSLContext | None = None,
        draining: Callable[[], bool] = lambda: False,
        clock: Callable[[], float] = time.monotonic,
        key: Callable[[str | None], str | None] = address_key,
    ) -> None:
        super().__init__(runner)
        self._host, self._port, self._tls = host, port, tls
        self._shaking: set[asyncio.Task[None]] = set()
        unreadable = Allowance(UNREADABLE_AT_ONCE)
        self._shared = ListenerContext(
            log,
            limits,
            ConnectionLimit(limits.connections, clock),
            draining=draining,
            tell=tell,
            noted=lambda: unreadable.note(clock()),
            charge=charge,
            key=key,
        )

    @property
    def name(self) -> str:
        return f"{'https' if self._tls else 'http'}://{self._host}:{self._port}"

    @property
    def connections(self) -> int:
        """How many connections are open, including those in a TLS handshake."""
        return len(self._shared.crowd)

    async def start(self) -> None:
        """Listen. Raises OSError if the address is taken or not this machine's."""
        await super().start()
        server, tls = self._runner.server, self._tls
        if server is None:
            raise RuntimeError("the runner must be set up before its site starts")

        def connection() -> asyncio.Protocol:
            made = Connection(server, self._shared)
            return made if tls is None else TlsAcceptor(made, tls, self._shaking)

        self._server = await asyncio.get_running_loop().create_server(connection, self._host, self._port)

    async def stop(self) -> None:
        """Stop listening, and end the handshakes that are not complete."""
        await super().stop()
        await end_tasks(*self._shaking)
