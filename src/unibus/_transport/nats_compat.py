"""Hardens nats-py's client against hostile publishers, a hostile nats-server and broken links.

nats-server does not validate reply subjects or headers. In nats-py, a malformed subject or header stops all reading on
the connection, usually without an error, and the announced size of a message is unbounded. Here malformed text is
replaced and the message is still delivered, because a reader would take a dropped message for a gap.

This is the only module that may use nats-py's private names. `tests/integration/transport/test_nats_compat.py`
lists the test that needs each name, and fails if nats-py changes a name. `HardenedClient` refuses a release that lacks
a name.
"""
# ruff: noqa: SLF001 - see above

import asyncio
import contextlib
import json
import ssl
import time
from functools import cache
from typing import Any, cast
from urllib.parse import ParseResult

from nats.aio.client import DEFAULT_BUFFER_SIZE, DEFAULT_FLUSH_TIMEOUT, Srv, __version__
from nats.aio.client import Client as Nats
from nats.aio.transport import TcpTransport, Transport
from nats.errors import Error, ProtocolError
from nats.protocol.parser import Parser

from unibus._errors import StartupError
from unibus._util.tasks import retrieve_exception, wait_shielded

_OPERATIONS_PER_TURN = 16
MAX_LINE_BYTES = 2**17
"""Limit for a protocol line: eight times the limit for members in `server.broker.process.config`."""
MAX_MESSAGE_BYTES = 64 * 2**20
"""Limit for a message including headers: the highest `max_payload` that nats-server supports."""
CLOSE_TIMEOUT = 2.0
_RECONNECT_DELAY = 0.2  # seconds
_MAX_HEADERS = 32
"""Header lines beyond this number are ignored: neither nats-server nor a legitimate client sends so many."""
_MAX_HEADER_BYTES = 8192
"""A message's headers are truncated to this size."""
_KEPT_BUFFER_BYTES = 4 * 2**20
_HEADER_VERSION = b"NATS/1.0"
_REQUIRED_NAMES = (
    *("_auth_configured", "_connect_to_server", "_pings_outstanding", "_ps", "_public_nkey", "_subs", "_transport"),
    *("_process_err", "_process_info", "_process_msg", "_process_ping", "_process_pong", "_transport_encrypted"),
    *("_pongs", "_send_ping"),
)


@cache
def _keep_frame_buffers() -> None:
    """Keep glibc from returning a large frame's buffers to the kernel, which made page faults a third of bulk's cost.

    glibc keeps freed memory up to twice the largest block that the process has freed; see "dynamic mmap threshold" in
    mallopt(3). This frees such a block without touching its pages. A program's own malloc settings take precedence.
    """
    bytes(_KEPT_BUFFER_BYTES)


class StrictParser(Parser):
    """NATS protocol parser that splits exactly as nats-server does: at single spaces and CRLF."""

    def __init__(self, client: Nats, *, ordered: bool) -> None:
        super().__init__(client)
        self._keep_order = ordered
        self._last_sid = 0
        self.received_bytes = 0

    def reset(self) -> None:
        """Reset the parser for a new connection."""
        super().reset()
        self._pending_message: tuple[int, bytes, bytes, int, int] | None = None

    async def parse(self, data: bytes = b"") -> None:
        """Parse received bytes and dispatch complete operations.

        Raises:
            ProtocolError: The input is malformed or exceeds a size limit.
        """
        buffer: bytearray = self.buf
        buffer += data
        self.received_bytes += len(data)
        if data:
            self.nc._pings_outstanding = 0  # any data proves liveness; on a slow link the PONG is queued behind it
        operations = 0
        while buffer:
            if self._pending_message is None:
                operations += 1
                if operations % _OPERATIONS_PER_TURN == 0:
                    await asyncio.sleep(0)  # a flooded connection must not delay the others on this event loop
                end = buffer.find(b"\r\n", 0, MAX_LINE_BYTES)
                if end < 0:
                    if len(buffer) >= MAX_LINE_BYTES:
                        raise ProtocolError
                    return
                line = bytes(buffer[:end])
                del buffer[: end + 2]
                await self._handle_line(line)
            else:
                sid, subject, reply, header_size, size = self._pending_message
                if len(buffer) < size + 2:
                    return
                with memoryview(buffer) as view:  # avoids a second copy
                    raw_headers = bytes(view[:header_size])
                    payload = bytes(view[header_size:size])
                del buffer[: size + 2]
                self._pending_message = None
                if self._keep_order and sid != self._last_sid:
                    self._last_sid = sid
                    await asyncio.sleep(0)  # each subscription has its own task: let the previous one catch up
                await self.nc._process_msg(sid, subject, reply, payload, _clean_headers(raw_headers))

    async def _handle_line(self, line: bytes) -> None:
        client = self.nc
        kind, _, rest = line.partition(b" ")
        match kind:
            case b"MSG" | b"HMSG":
                self._pending_message = _parse_message_args(rest.split(b" "), with_headers=kind == b"HMSG")
            case b"PING":
                await client._process_ping()
            case b"PONG":
                with contextlib.suppress(asyncio.InvalidStateError):  # the flush that sent the PING was cancelled
                    await client._process_pong()
            case b"+OK":
                pass
            case b"-ERR":
                await client._process_err(rest.decode(errors="replace").lower())
            case b"INFO":
                try:
                    await client._process_info(json.loads(rest))
                except Exception as error:
                    raise ProtocolError from error
            case _:
                raise ProtocolError


def _parse_message_args(words: list[bytes], *, with_headers: bool) -> tuple[int, bytes, bytes, int, int]:
    """Parse MSG or HMSG arguments into (sid, subject, reply, header size, total size)."""
    size_fields = 2 if with_headers else 1
    if not size_fields + 2 <= len(words) <= size_fields + 3:
        raise ProtocolError
    subject, sid, *reply = words[:-size_fields]
    try:
        subscription_id, *sizes = map(int, (sid, *words[-size_fields:]))
    except ValueError as error:
        raise ProtocolError from error
    header_size, size = (sizes[0], sizes[1]) if with_headers else (0, sizes[0])
    if not 0 <= header_size <= size <= MAX_MESSAGE_BYTES:
        raise ProtocolError
    return subscription_id, _ascii(subject), _ascii(reply[0]) if reply else b"", header_size, size


def _clean_headers(headers: bytes) -> bytes | None:
    """Return headers that nats-py parses quickly and without an error, or None if there are none."""
    if len(headers) <= len(_HEADER_VERSION):
        return None
    if len(headers) > _MAX_HEADER_BYTES or headers.count(b"\r\n") > _MAX_HEADERS:
        # A member can send message-sized headers, which take a second to parse.
        lines = headers[:_MAX_HEADER_BYTES].split(b"\r\n", _MAX_HEADERS)[:_MAX_HEADERS]
        headers = b"\r\n".join(lines) + b"\r\n\r\n"
    return _ascii(headers)


def _ascii(text: bytes) -> bytes:
    """Replace non-ASCII bytes, which unibus never uses in subjects or headers, by question marks."""
    if text.isascii():
        return text
    return text.decode("ascii", "replace").encode("ascii", "replace")


class _SocketTransport(TcpTransport):
    """nats-py's TCP transport, with fixes for TLS and for closing a broken connection."""

    def __init__(self, client: Nats) -> None:
        super().__init__()  # type: ignore[no-untyped-call]  # untyped in nats-py
        self._client = client

    async def connect_tls(
        self, uri: str | ParseResult, ssl_context: ssl.SSLContext, buffer_size: int, connect_timeout: int
    ) -> None:
        # A handshake on a closed transport would wait for its timeout, and uvloop would log a traceback.
        if self._io_writer is not None:
            if self._io_writer.is_closing():
                raise ConnectionResetError("the connection was closed before the TLS handshake")
            # The handshake starts in a new task, and must be the one to notice a reset that arrives meanwhile.
            cast("asyncio.Transport", self._io_writer.transport).pause_reading()
        await super().connect_tls(uri, ssl_context, buffer_size, connect_timeout)
        # nats-py creates a protocol but never gives it its transport. Without that, reading has no backpressure, and
        # asyncio logs a warning when nats-server closes.
        if self._io_writer is not None:
            transport = self._io_writer.transport
            if not transport.is_closing():
                transport.get_protocol().connection_made(transport)

    def write(self, payload: bytes) -> None:
        # uvloop raises this for a closed transport, and nats-py would stop reconnecting. `drain` reports the failure.
        with contextlib.suppress(RuntimeError):
            super().write(payload)  # type: ignore[no-untyped-call]  # untyped in nats-py

    def writelines(self, payload: list[bytes]) -> None:
        with contextlib.suppress(RuntimeError):  # uvloop raises this for a closed transport; `drain` reports it
            super().writelines(payload)  # type: ignore[no-untyped-call]  # untyped in nats-py

    async def drain(self) -> None:
        try:
            await super().drain()  # type: ignore[no-untyped-call]  # untyped in nats-py
        except OSError:
            if not self._client.is_closed:  # an error in the final flush would make nats-py skip its close callbacks
                raise

    async def wait_closed(self) -> None:
        # All waiters share one future, so cancelling any waiter would cancel the others. nats-py's `close` cancels its
        # reconnect task, which may be waiting here, and then calls this method too.
        closing = asyncio.create_task(super().wait_closed())  # type: ignore[no-untyped-call]  # untyped in nats-py
        closing.add_done_callback(retrieve_exception)  # nobody asks for it after a cancellation
        await wait_shielded(closing)

    def abort(self) -> None:
        if self._io_writer is not None:
            self._io_writer.transport.abort()


class HardenedClient(Nats):
    """A hardened nats-py client that reconnects only after a call to `enable_reconnect`.

    For a WebSocket, call `use_transport` before `connect`.

    Args:
        nkey: Public key to log in with, for use with `signature_cb`. nats-py's public alternative takes a seed and
            signs whatever nats-server sends.
        ordered: Start the callbacks of different subscriptions in the order in which their messages arrived.

    Attributes:
        server_info: The INFO that nats-server sent when the connection was opened.

    Raises:
        StartupError: The installed nats-py cannot be hardened.
    """

    def __init__(self, *, nkey: str | None = None, ordered: bool = False) -> None:
        super().__init__()
        if missing := [name for name in _REQUIRED_NAMES if name not in vars(self) and not hasattr(Nats, name)]:
            raise _unsupported(f"it has no {', '.join(missing)}")
        _keep_frame_buffers()
        self.server_info: dict[str, Any] = {}
        self._public_nkey = nkey
        self._auth_configured = nkey is not None  # log in even if nats-server also accepts anonymous clients
        self._parser = StrictParser(self, ordered=ordered)
        self._ps = self._parser
        self._socket = _SocketTransport(self)
        self.use_transport(self._socket)

    async def connect(self, *args: Any, **options: Any) -> None:
        """Connect like nats-py, but with `allow_reconnect` off. A malformed handshake raises `nats.errors.Error`."""
        try:
            await super().connect(*args, **{**options, "allow_reconnect": False})
        except OSError:
            raise  # certificate errors are also ValueErrors
        except (ValueError, TypeError, AttributeError, LookupError, RecursionError) as error:
            raise Error(f"nats: invalid server handshake: {error!r}") from error
        # nats-server sends a PING during a slow login. nats-py mistakes the PING for the login's reply, returns
        # without being connected, and then refuses every publish.
        if not self.is_connected:
            await close(self)
            raise TimeoutError("nats: the server did not confirm the login in time")

    async def close(self) -> None:
        """Close like nats-py, but end the subscriptions' tasks even if this call is cancelled or times out.

        nats-py ends those tasks only after its last flush, and a second call does nothing.
        """
        try:
            await super().close()
        finally:
            for subscription in self._subs.values():
                subscription._stop_processing()

    def enable_reconnect(self) -> None:
        """Reconnect whenever the connection breaks, with unlimited attempts. Call this after `connect`."""
        self.options["allow_reconnect"] = True
        self.options["max_reconnect_attempts"] = -1
        self.options["reconnect_time_wait"] = _RECONNECT_DELAY

    async def flush(self, timeout: int = DEFAULT_FLUSH_TIMEOUT) -> None:
        """Wait until nats-server has processed every earlier subscription and message.

        nats-py writes its PING ahead of the commands that it has buffered, so its own flush does not confirm them.

        Raises:
            nats.errors.Error: The connection is closed, or a round trip took more than `timeout` seconds.
        """
        if self.pending_data_size:
            await asyncio.sleep(0)  # nats-py empties its buffer from another task
        if self.pending_data_size:
            await super().flush(timeout)  # the socket is full, and the buffer follows this PING
        await super().flush(timeout)

    @property
    def received_bytes(self) -> int:
        """All bytes that have arrived, including those of an incomplete message."""
        return self._parser.received_bytes

    def use_transport(self, transport: Transport) -> None:
        """Make `connect` use `transport`. nats-py's own WebSocket has no size limit and ignores proxies."""
        self._chosen_transport = transport

    def abort(self) -> None:
        """Release the socket at once. `close` leaves it open if the peer has stopped reading."""
        self._socket.abort()

    async def _connect_to_server(self, s: Srv) -> None:
        # nats-py's own method replaces the transport.
        s.last_attempt = time.monotonic()
        self._transport = self._chosen_transport
        self._transport_encrypted = False  # otherwise nats-py would skip TLS when it reconnects
        await self._transport.connect(s.uri, DEFAULT_BUFFER_SIZE, self.options["connect_timeout"])

    async def _process_info(
        self,
        info: dict[str, Any],
        initial_connection: bool = False,  # noqa: FBT001, FBT002 - nats-py's signature
    ) -> None:
        if self._transport is not self._chosen_transport or self._ps is not self._parser:  # before the login is sent
            raise _unsupported("it replaced the transport or the parser")
        # Disable server discovery. nats-py compares every advertised address with all earlier ones, so a few hostile
        # INFO lines could block the event loop for hours.
        await super()._process_info({**info, "connect_urls": None}, initial_connection=initial_connection)
        self.server_info = self.server_info or info


def _unsupported(reason: str) -> StartupError:
    return StartupError(f"cannot use nats-py {__version__}, because {reason}: reinstall unibus and its dependencies")


async def close(client: Nats) -> None:
    """Close `client`, ignoring errors. Uses a timeout because nats-py can hang if the connection breaks."""
    with contextlib.suppress(Error, OSError, TimeoutError):
        async with asyncio.timeout(CLOSE_TIMEOUT):
            await client.close()
