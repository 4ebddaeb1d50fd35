"""One authenticated NATS connection. Its permissions are fixed when it is opened."""

import asyncio
import logging
import math
import re
import secrets
import ssl
import time
from base64 import b64encode
from collections import defaultdict
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from typing import Any, cast, override

from nats.aio.msg import Msg
from nats.aio.subscription import Subscription
from nats.errors import ConnectionClosedError, FlushTimeoutError, NoServersError
from nats.errors import Error as NatsError
from yarl import URL

from unibus._transport import nats_compat
from unibus._util.tasks import cancel_tasks, wait_first
from unibus.client._http.tls import certificate_error
from unibus.client._nats.uploads import UploadEstimator
from unibus.crypto.encoding import b64u, load_json
from unibus.crypto.nats_login import NatsLogin
from unibus.crypto.nkeys import SigningKey
from unibus.errors import InvalidInputError, VerificationError
from unibus.model.subjects import events, inbox_prefix
lazy from unibus.client._nats.websocket import (
    WebSocketTransport,
    open_websocket,  # slow to import, and most clients do not need it
)

CONNECT_TIMEOUT = 5
PING_INTERVAL = 3  # a dead peer is detected after three intervals
MAX_MISSED_PINGS = 2
MAX_SKIPPED_PINGS = 4
"""Pings in a row that an idle sender leaves out, because the daemon must relay each ping of a whole fleet."""
MIN_PROGRESS_BYTES = 4096
"""Received bytes that show a download in progress during one timeout. Heartbeats alone stay below this."""
SLOW_UPLOAD_SECONDS = 0.5  # an upload that has taken this long explains a caller's timeout
MAX_REPLY_BYTES = 4096
MAX_ANNOUNCEMENT_BYTES = 8192
MAX_BUFFERED_BYTES = 256 * 1024
MAX_OPENING_DELIVERIES = 16
"""Limit for delivery requests in flight, because a node queues a user's requests and more would time out or fail."""
_NO_TIMEOUT = 10**6  # seconds; nats-py requires a number
_SENDER_SUBJECTS = (events(""), inbox_prefix(""))  # the prefixes of announcements, and of acknowledgements and replies
_PERMISSION_VIOLATION = re.compile(r'permissions violation for [a-z]+ to "room\.([a-z2-7]{26})\.')


log = logging.getLogger("unibus.client")


@dataclass
class _TimestampedMsg(Msg):
    received_at: float = field(default_factory=time.monotonic)


def arrival_time(msg: Msg) -> float:
    """Return the arrival time (`time.monotonic`) of a message received by a `NatsClient`."""
    return cast("_TimestampedMsg", msg).received_at


def parse_reply(data: bytes, max_bytes: int = MAX_REPLY_BYTES) -> object:
    """Parse a JSON reply or announcement.

    Raises:
        InvalidInputError: `data` is malformed or exceeds `max_bytes`. Parsing a huge message could exhaust memory.
    """
    if len(data) > max_bytes:
        raise InvalidInputError(f"the node's response exceeds {max_bytes} bytes")
    return load_json(data)


class NatsClient(nats_compat.HardenedClient):
    """A NATS client that signs only nonces. Given a seed, nats-py would sign anything that nats-server sends."""

    msg_class = _TimestampedMsg

    def __init__(self, key: SigningKey) -> None:
        # Signals of one session arrive on two subscriptions, and look like replays if they are reordered too far.
        super().__init__(nkey=key.public, ordered=True)
        self._key = key
        self._websocket: WebSocketTransport | None = None
        self._published_at_ping = 0
        self._skipped_pings = 0

    @property
    def received_bytes(self) -> int:
        """All bytes that have arrived, including those of an incomplete message."""
        return super().received_bytes if self._websocket is None else self._websocket.received_bytes

    async def use_websocket(self, address: str, tls: ssl.SSLContext | None, proxy: URL | None) -> None:
        """Open the WebSocket that `connect` will use."""
        self._websocket = await open_websocket(address, tls, proxy)
        self.use_transport(self._websocket)

    def sign_nonce(self, nonce: str) -> bytes:
        """Return the base64 signature of nats-server's nonce.

        Raises:
            VerificationError: nats-server sent something other than a nonce.
        """
        try:
            return b64encode(self._key.sign_nonce(nonce.encode()))
        except InvalidInputError as error:
            raise VerificationError(error.message) from error

    async def listen(self, subject: str, handler: Callable[[Msg], None]) -> Subscription:
        """Subscribe with a synchronous handler, which cannot fall behind, so nats-py's queue needs no limit."""

        async def callback(msg: Msg) -> None:
            handler(msg)

        return await self.subscribe(subject, cb=callback, pending_msgs_limit=-1, pending_bytes_limit=-1)

    @property
    def _is_idle_sender(self) -> bool:
        """Whether nothing was published since the last ping, no pong is due, and no room is read or listened to."""
        if self._pongs or self.stats["out_msgs"] != self._published_at_ping:
            return False
        return all(subscription.subject.startswith(_SENDER_SUBJECTS) for subscription in self._subs.values())

    @override
    async def _send_ping(self, future: asyncio.Future[Any] | None = None) -> None:
        """Send a ping, unless it is a periodic one, which has no `future`, and can be skipped."""
        if future is None and self._skipped_pings < MAX_SKIPPED_PINGS and self._is_idle_sender:
            self._skipped_pings += 1
            self._pings_outstanding = 0
            return
        self._skipped_pings = 0
        self._published_at_ping = self.stats["out_msgs"]
        await super()._send_ping(future)

    async def shutdown(self) -> None:
        """Close the connection, and release the socket even if that fails."""
        try:
            await nats_compat.close(self)
        finally:
            self.abort()
            if self._websocket is not None:
                self._websocket.abort()


class BrokerConnection:
    """A NATS connection and the rooms that it has permissions for.

    Attributes:
        nats: The underlying client.
        inbox: Subject prefix for acknowledgements.
        rooms: Rooms whose signals the connection may subscribe to, according to the local logs.
        writable_rooms: Rooms that the connection may also publish to.
        closed: Set when the connection has closed.
        lame_duck: Set when nats-server announces its shutdown.
        replacement_needed: Set when a task is waiting for a room that this connection does not cover.
        used_rooms: Rooms that have used this connection.
        opening_slots: Limits the delivery requests in flight.
        closed_locally: Whether the client closed the connection on purpose.
        quick_followers: The tokens of the deliveries that follow a room, and have not asked for a slow heartbeat.
        socket_error: The last network error.
    """

    def __init__(self, login: NatsLogin, rooms: frozenset[str], writable_rooms: frozenset[str]) -> None:
        self.nats = NatsClient(login.key)
        self.inbox = f"{inbox_prefix(login.user)}.{b64u(secrets.token_bytes(16))}"
        self.rooms = rooms
        self.writable_rooms = writable_rooms
        self.closed = asyncio.Event()
        self.lame_duck = asyncio.Event()
        self.replacement_needed = asyncio.Event()
        self.used_rooms: set[str] = set()
        self.opening_slots = asyncio.Semaphore(MAX_OPENING_DELIVERIES)
        self.closed_locally = False
        self.quick_followers: set[str] = set()
        self.socket_error: OSError | None = None
        self._first_timeout_at: float | None = None
        self._deliveries_opening = 0
        self._deliveries_answered = 0
        self._denied: defaultdict[str, asyncio.Event] = defaultdict(asyncio.Event)
        self._uploads = UploadEstimator()
        self._upload_watcher: asyncio.Task[None] | None = None
        self._upload_started_at = 0.0
        self._upload_deadline = 0.0  # in the past unless an upload is in progress
        self._delayed_flushes = 0

    @property
    def is_slow(self) -> bool:
        """Whether replies are waiting behind a slow upload or download."""
        is_uploading = self._upload_started_at + SLOW_UPLOAD_SECONDS < time.monotonic() < self._upload_deadline
        return not self.closed.is_set() and (is_uploading or self._delayed_flushes > 0)

    def covers(self, room: str, *, write: bool) -> bool:
        """Return whether this connection may subscribe to `room`, or publish to it if `write` is set."""
        return room in (self.writable_rooms if write else self.rooms) and not self._denied[room].is_set()

    def mark_denied(self, room: str) -> None:
        """Record that nats-server denied an operation in `room`, so the assumed permissions are out of date."""
        self._denied[room].set()

    async def on_error(self, error: Exception) -> None:
        """Handle an asynchronous broker error. The request that caused it simply times out."""
        log.debug("NATS error: %s", error)
        if isinstance(error, OSError):
            self.socket_error = error
        violation = _PERMISSION_VIOLATION.search(str(error))
        if violation is not None:
            self.mark_denied(violation[1])

    async def wait_unusable(self, room: str) -> None:
        """Wait until the connection closes or nats-server denies an operation in `room`."""
        await wait_first(self.closed.wait(), self._denied[room].wait())

    async def publish(self, subject: str, data: bytes, reply: str) -> None:
        """Publish a message, and keep the connection open for as long as a slow link may need to send the message."""
        await self.nats.publish(subject, data, reply)
        self._uploads.unconfirmed_bytes += len(data)
        if self._uploads.is_large and self._upload_watcher is None and not self.closed.is_set():
            self._upload_watcher = asyncio.create_task(self._watch_uploads(), name="nats upload")

    async def _watch_uploads(self) -> None:
        """Suspend the detection of a dead connection while published data may be under way."""
        uploads = self._uploads
        with suppress(NatsError, OSError):  # the connection has closed
            while uploads.is_large:
                size = uploads.unconfirmed_bytes
                self._upload_started_at = time.monotonic()
                self._upload_deadline = self._upload_started_at + uploads.max_seconds
                missed_pings = 1 + math.ceil(uploads.max_seconds / PING_INTERVAL)
                self.nats.options["max_outstanding_pings"] = max(MAX_MISSED_PINGS, missed_pings)
                await self.nats.flush(_NO_TIMEOUT)
                uploads.confirm(size, time.monotonic() - self._upload_started_at)
        self.nats.options["max_outstanding_pings"] = MAX_MISSED_PINGS
        self._upload_deadline = 0.0
        self._upload_watcher = None

    async def request(self, subject: str, body: bytes, timeout: float, headers: dict[str, str] | None = None) -> bytes:
        """Send a request and return the reply. Fails immediately if the connection closes."""
        return (await self.run_until_closed(self.nats.request(subject, body, timeout=timeout, headers=headers))).data

    @contextmanager
    def track_delivery_request(self) -> Iterator[Callable[[], int]]:
        """Count a delivery request as in flight for the duration of the block.

        Yields:
            A function that returns how many delivery requests have received a reply since the block began, up to the
            number that were in flight then. A growing count shows that the node is working through its queue.
        """
        ahead = self._deliveries_opening
        answered = self._deliveries_answered
        self._deliveries_opening += 1
        try:
            yield lambda: min(ahead, self._deliveries_answered - answered)
        finally:
            self._deliveries_opening -= 1
        self._deliveries_answered += 1

    async def run_until_closed[T](self, operation: Coroutine[Any, Any, T]) -> T:
        """Await `operation`, but fail as soon as the connection closes, where nats-py would keep waiting."""
        task = asyncio.ensure_future(operation)
        close_waiter = asyncio.ensure_future(self.closed.wait())
        try:
            await asyncio.wait({task, close_waiter}, return_when=asyncio.FIRST_COMPLETED)
            if not task.done():
                raise ConnectionClosedError
            return await task
        finally:
            await cancel_tasks(task, close_waiter)

    async def flush(self, timeout: int) -> None:
        """Wait until nats-server has processed every earlier subscription and published message.

        On a slow link, the confirmation waits behind all data in both directions, so the wait lasts as long as an
        upload or a download is in progress.

        Raises:
            nats.errors.Error: The connection closed, or was idle for `timeout` seconds.
        """
        pong = asyncio.ensure_future(self.run_until_closed(self.nats.flush(_NO_TIMEOUT)))
        try:
            received_bytes = self.nats.received_bytes
            await asyncio.wait({pong}, timeout=timeout)
            if not pong.done():
                await self._wait_behind_transfers(pong, received_bytes)
            await pong
        finally:
            await cancel_tasks(pong)

    async def _wait_behind_transfers(self, pong: asyncio.Future[None], received_bytes: int) -> None:
        self._delayed_flushes += 1
        try:
            while not pong.done():
                seconds = self._upload_deadline - time.monotonic()
                if self.nats.received_bytes - received_bytes >= MIN_PROGRESS_BYTES:
                    seconds = (MAX_MISSED_PINGS + 1) * PING_INTERVAL  # a full link pauses after each lost packet
                if seconds <= 0:
                    raise FlushTimeoutError
                received_bytes = self.nats.received_bytes
                await asyncio.wait({pong}, timeout=seconds)
        finally:
            self._delayed_flushes -= 1

    async def wait_writable(self, timeout: int) -> None:
        """Apply backpressure after a publish that has no acknowledgement.

        Raises:
            nats.errors.Error: The connection closed, or was idle for `timeout` seconds with a full send buffer.
        """
        await asyncio.sleep(0)  # nats-py writes from its own task
        while self.nats.pending_data_size > MAX_BUFFERED_BYTES:
            await self.flush(timeout)

    def record_reply(self) -> None:
        """Record that a request got a reply."""
        self._first_timeout_at = None

    def record_timeout(self, now: float) -> float:
        """Record a request timeout, and return the seconds since the first timeout after the last reply."""
        self._first_timeout_at = now if self._first_timeout_at is None else self._first_timeout_at
        return now - self._first_timeout_at

    async def close(self) -> None:
        """Close the connection. Idempotent."""
        self.closed_locally = self.closed_locally or not self.closed.is_set()
        self.closed.set()
        try:
            await cancel_tasks(self._upload_watcher)
        finally:
            await self.nats.shutdown()


async def open_connection(
    login: NatsLogin,
    address: str,
    tls: ssl.SSLContext | None,
    *,
    rooms: frozenset[str],
    writable_rooms: frozenset[str],
    on_event: Callable[[Msg], None],
    proxy: URL | None = None,
    on_challenge: Callable[[], None] = lambda: None,
) -> BrokerConnection:
    """Connect with permissions for `rooms`, and subscribe `on_event` to announcements.

    `proxy` applies to a WebSocket address. `on_challenge` is called when nats-server asks for the login.

    Raises:
        nats.errors.Error: nats-server rejected the connection.
        OSError: nats-server is unreachable or timed out.
        VerificationError: nats-server's certificate or nonce is invalid.
    """
    connection = BrokerConnection(login, rooms, writable_rooms)
    nats = connection.nats

    async def on_closed() -> None:
        connection.closed.set()

    async def on_lame_duck() -> None:
        connection.lame_duck.set()

    def sign_nonce(nonce: str) -> bytes:
        on_challenge()
        return nats.sign_nonce(nonce)

    if address.startswith("ws"):
        await nats.use_websocket(address, tls, proxy)
    try:
        await nats.connect(
            address,
            signature_cb=sign_nonce,
            token=login.token(rooms),
            inbox_prefix=inbox_prefix(login.user).encode(),
            allow_reconnect=False,
            max_reconnect_attempts=1,
            reconnect_time_wait=0,
            connect_timeout=CONNECT_TIMEOUT,
            ping_interval=PING_INTERVAL,
            max_outstanding_pings=MAX_MISSED_PINGS,
            pending_size=0,  # publish never blocks: nats-py's wait ignores cancellation and a closed connection
            disconnected_cb=on_closed,
            closed_cb=on_closed,
            error_cb=connection.on_error,
            lame_duck_mode_cb=on_lame_duck,
            tls=tls,
            # Otherwise a forged plaintext INFO could claim that nats-server has no TLS.
            tls_handshake_first=tls is not None,
        )
        await nats.listen(events(login.user), on_event)
        await connection.flush(CONNECT_TIMEOUT)  # no announcement is missed from here on
    except BaseException as error:
        await nats.shutdown()
        if isinstance(error, ssl.SSLCertVerificationError):
            raise certificate_error(address, error) from error
        if isinstance(error, NoServersError) and connection.socket_error is not None:
            raise connection.socket_error from None
        raise
    return connection
