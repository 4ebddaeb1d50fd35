"""Limits the connections that have no authenticated request in progress. Each token's own limit covers the others."""

import asyncio
import ssl
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any, cast

from aiohttp import web
from aiohttp.http_exceptions import HttpProcessingError

from unibus._util.connection_limit import ConnectionLimiter
from unibus._util.rate_limit import address_key
from unibus._util.tasks import cancel_tasks
from unibus._util.tls_accept import PendingConnection, TlsAcceptor

MAX_CONNECTIONS = 512  # half of the usual limit on open files
MAX_HEADERS = 40
IDLE_TIMEOUT = 75.0  # seconds that a connection may take to send a request's headers


class Acceptor:
    """Creates connections. A new one always gets in, and evicts the oldest of the address that has the most."""

    def __init__(self, tls: ssl.SSLContext | None) -> None:
        self._tls = tls
        self._limiter = ConnectionLimiter(MAX_CONNECTIONS, time.monotonic)
        self._handshakes: set[asyncio.Task[None]] = set()

    def create_protocol(self, server: web.Server) -> asyncio.Protocol:
        """Return the protocol for a new TCP connection."""
        connection = _Connection(server, self._limiter)
        return connection if self._tls is None else TlsAcceptor(connection, self._tls, self._handshakes)

    async def aclose(self) -> None:
        """Abort the TLS handshakes in progress."""
        await cancel_tasks(*self._handshakes)


@contextmanager
def prevent_eviction(request: web.Request) -> Iterator[None]:
    """Exempt a request's connection from the limit for the duration of the block."""
    connection = request.protocol
    if isinstance(connection, _Connection):
        connection.release()
    try:
        yield
    finally:
        if isinstance(connection, _Connection) and connection.transport is not None:
            connection.accept(connection.transport)


@dataclass(frozen=True, slots=True)
class _Slot:
    """What the limiter evicts. aiohttp's own `force_close` keeps the socket until the client has read everything."""

    evict: Callable[[], None]

    def force_close(self) -> None:
        self.evict()


class _Connection(web.RequestHandler, PendingConnection):
    def __init__(self, server: web.Server, limiter: ConnectionLimiter) -> None:
        super().__init__(
            server,
            loop=asyncio.get_running_loop(),
            keepalive_timeout=IDLE_TIMEOUT,
            max_headers=MAX_HEADERS,
            auto_decompress=False,  # aiohttp would also inflate the bodies of rejected requests
            access_log=None,  # type: ignore[arg-type]  # None disables the access log; aiohttp's types omit that
        )
        self._limiter = limiter
        self._handshake: asyncio.Task[None] | None = None
        self._socket: asyncio.BaseTransport | None = None  # aiohttp forgets its transport when it starts to close it
        self._slot: _Slot | None = None

    def accept(self, transport: asyncio.BaseTransport) -> bool:
        if self._slot is None:
            self._slot = _Slot(self._evict)
            peer = transport.get_extra_info("peername")
            self._limiter.admit(self._slot, address_key(peer[0] if peer else None))
            # No grace period: with one, a flood through a proxy would lock out its other users.
            self._limiter.mark_idle(self._slot)
        return True

    def set_handshake(self, handshake: asyncio.Task[None]) -> None:
        self._handshake = handshake

    def release(self) -> None:
        if self._slot is not None:
            self._limiter.remove(self._slot)
            self._slot = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._handshake, self._socket = None, transport
        self.accept(transport)
        super().connection_made(transport)

    def connection_lost(self, exc: BaseException | None) -> None:
        self._socket = None
        self.release()
        super().connection_lost(exc)

    def _evict(self) -> None:
        if self._handshake is not None:
            self._handshake.cancel()
        if self._socket is not None:
            cast("asyncio.Transport", self._socket).abort()

    def log_exception(self, *args: Any, **options: Any) -> None:
        if not isinstance(options.get("exc_info"), HttpProcessingError):  # anyone can send a malformed request
            super().log_exception(*args, **options)
