"""One authenticated NATS connection. Its permissions are fixed when it is opened."""

import asyncio
import logging
import re
import secrets
import ssl
import time
from base64 import b64encode
from collections import defaultdict
from collections.abc import Callable, Coroutine
from dataclasses import dataclass, field
from typing import Any, TypeVar, cast

from nats.aio.msg import Msg
from nats.aio.subscription import Subscription
from nats.errors import ConnectionClosedError

from unibus import nats_compat
from unibus.client._http.tls import refused
from unibus.crypto.encoding import b64u, load_json
from unibus.crypto.nats_login import NatsLogin
from unibus.crypto.nkeys import SigningKey
from unibus.errors import InvalidInputError, VerificationError
from unibus.model.subjects import events, inbox_prefix
from unibus.tasks import end_tasks

CONNECT_SECONDS = 5
PING_SECONDS = 3  # a dead peer is detected after three intervals
LONGEST_ANSWER = 4096
LONGEST_ANNOUNCEMENT = 8192
MAX_BUFFERED_BYTES = 256 * 1024
_REFUSED = re.compile(r'permissions violation for [a-z]+ to "room\.([a-z2-7]{26})\.')

T = TypeVar("T")

log = logging.getLogger("unibus.client")


@dataclass
class _Arrived(Msg):
    came: float = field(default_factory=time.monotonic)


def came(msg: Msg) -> float:
    """Return the arrival time (`time.monotonic`) of a message received by a `NatsClient`."""
    return cast("_Arrived", msg).came


def read_answer(data: bytes, longest: int = LONGEST_ANSWER) -> object:
    """Parse a JSON reply or announcement.

    Raises:
        InvalidInputError: It is malformed, or too large. Parsing a maximum-size NATS message could exhaust memory.
    """
    if len(data) > longest:
        raise InvalidInputError(f"server response exceeds {longest} bytes")
    return load_json(data)


class Client(nats_compat.Client):
    """A NATS client that signs only nonces. Given a seed, nats-py would sign anything that the server sends."""

    msg_class = _Arrived

    def __init__(self, key: SigningKey) -> None:
        # Signals of one session arrive on two subscriptions, and look like replays if they are reordered too far.
        super().__init__(nkey=key.public, ordered=True)
        self._key = key

    def prove(self, nonce: str) -> bytes:
        """Return the base64 signature of the server's nonce.

        Raises:
            VerificationError: The server sent something other than a nonce.
        """
        try:
            return b64encode(self._key.sign_nonce(nonce.encode()))
        except InvalidInputError as error:
            raise VerificationError(error.message) from error

    async def listen(self, subject: str, handler: Callable[[Msg], None]) -> Subscription:
        """Subscribe with a synchronous handler. It cannot fall behind, so nats-py's queue needs no limit."""

        async def callback(msg: Msg) -> None:
            handler(msg)

        return await self.subscribe(subject, cb=callback, pending_msgs_limit=-1, pending_bytes_limit=-1)

    async def end(self) -> None:
        """Close the connection, and release the socket even if that fails."""
        try:
            await nats_compat.close(self)
        finally:
            self.abort()


class Connection:
    """A NATS connection and the rooms that it has permissions for.

    Attributes:
        nats: The underlying client.
        inbox: Subject prefix for acknowledgements.
        rooms: Rooms whose signals it may subscribe to, according to the local logs.
        writable_rooms: Rooms that it may also publish to.
        closed: Set when the connection has closed.
        lame_duck: Set when the server announces its shutdown.
        replacement_needed: Set when a task is waiting for a room that this connection does not cover.
        used_rooms: Rooms that have used this connection.
        closed_locally: Whether the client closed it on purpose.
    """

    def __init__(self, login: NatsLogin, rooms: frozenset[str], writes: frozenset[str]) -> None:
        self.nats = Client(login.key)
        self.inbox = f"{inbox_prefix(login.user)}.{b64u(secrets.token_bytes(16))}"
        self.rooms = rooms
        self.writes = writes
        self.gone = asyncio.Event()
        self.going = asyncio.Event()
        self.short = asyncio.Event()
        self.used: set[str] = set()
        self.given_up = False
        self._unanswered: float | None = None
        self._refused: defaultdict[str, asyncio.Event] = defaultdict(asyncio.Event)

    def carries(self, room: str, *, write: bool) -> bool:
        """Return whether this connection may subscribe to `room`, or publish to it if `write` is set."""
        return room in (self.writes if write else self.rooms) and not self._refused[room].is_set()

    def refused(self, room: str) -> None:
        """Record that the broker denied an operation in `room`, so the assumed permissions are out of date."""
        self._refused[room].set()

    async def complained(self, error: Exception) -> None:
        """Handle an asynchronous broker error. The request that caused it simply times out."""
        log.debug("NATS error: %s", error)
        found = _REFUSED.search(str(error))
        if found is not None:
            self.refused(found[1])

    async def without(self, room: str) -> None:
        """Wait until the connection closes or the broker denies an operation in `room`."""
        ends = [asyncio.ensure_future(event.wait()) for event in (self.gone, self._refused[room])]
        try:
            await asyncio.wait(ends, return_when=asyncio.FIRST_COMPLETED)
        finally:
            await end_tasks(*ends)

    async def request(self, subject: str, body: bytes, seconds: float) -> bytes:
        """Send a request and return the reply. Fails immediately if the connection closes."""
        return (await self.unless_gone(self.nats.request(subject, body, timeout=seconds))).data

    async def unless_gone(self, asking: Coroutine[Any, Any, T]) -> T:
        """Await `operation`, but fail as soon as the connection closes, where nats-py would keep waiting."""
        asked, ended = asyncio.ensure_future(asking), asyncio.ensure_future(self.gone.wait())
        try:
            await asyncio.wait({asked, ended}, return_when=asyncio.FIRST_COMPLETED)
            if not asked.done():
                raise ConnectionClosedError
            return await asked
        finally:
            await end_tasks(asked, ended)

    async def flush(self, seconds: int) -> None:
        """Wait until the broker has received everything published so far."""
        await self.unless_gone(self.nats.flush(seconds))

    async def wait_writable(self, seconds: int) -> None:
        """Apply backpressure after a publish that has no acknowledgement.

        Args:
            timeout: Seconds to wait for the server if the send buffer is full.

        Raises:
            nats.errors.Error: The connection closed, or the server did not respond in time.
        """
        await asyncio.sleep(0)  # nats-py writes from its own task
        while self.nats.pending_data_size > MAX_BUFFERED_BYTES:
            await self.flush(seconds)

    async def subscribed(self) -> None:
        """Wait until the broker has registered all subscriptions."""
        # nats-py's first flush can overtake a buffered subscription; the second cannot.
        await self.flush(CONNECT_SECONDS)
        await self.flush(CONNECT_SECONDS)

    def answered(self) -> None:
        """Record that a request got a reply."""
        self._unanswered = None

    def unanswered(self, now: float) -> float:
        """Record a request timeout, and return the seconds since the first timeout after the last reply."""
        self._unanswered = now if self._unanswered is None else self._unanswered
        return now - self._unanswered

    async def close(self) -> None:
        """Close the connection. Idempotent."""
        self.given_up = self.given_up or not self.gone.is_set()
        self.gone.set()
        await self.nats.end()


async def dial(
    login: NatsLogin,
    address: str,
    tls: ssl.SSLContext | None,
    *,
    rooms: frozenset[str],
    writes: frozenset[str],
    on_event: Callable[[Msg], None],
) -> Connection:
    """Connect with permissions for `rooms`, and subscribe `on_event` to announcements.

    Raises:
        nats.errors.Error: The broker rejected the connection.
        OSError: The broker is unreachable or timed out.
        VerificationError: The broker's certificate or nonce is invalid.
    """
    connection = Connection(login, rooms, writes)
    nats = connection.nats

    async def ended() -> None:
        connection.gone.set()

    async def going() -> None:
        connection.going.set()

    try:
        await nats.connect(
            address,
            signature_cb=nats.prove,
            token=login.token(rooms),
            inbox_prefix=inbox_prefix(login.user).encode(),
            allow_reconnect=False,
            max_reconnect_attempts=1,
            reconnect_time_wait=0,
            connect_timeout=CONNECT_SECONDS,
            ping_interval=PING_SECONDS,
            pending_size=0,  # publish never blocks: nats-py's wait ignores cancellation and a closed connection
            disconnected_cb=ended,
            closed_cb=ended,
            error_cb=connection.complained,
            lame_duck_mode_cb=going,
            tls=tls,
            # Otherwise a forged plaintext INFO could claim that the server has no TLS.
            tls_handshake_first=tls is not None,
        )
        await nats.listen(events(login.user), on_event)
        await connection.subscribed()  # no announcement is missed from here on
    except BaseException as error:
        await nats.end()
        if isinstance(error, ssl.SSLCertVerificationError):
            raise refused(address, error) from error
        raise
    return connection
