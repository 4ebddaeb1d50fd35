"""One authenticated connection to NATS, and its state.

Its permissions are fixed when it is made. Must never sign anything for a server but a nonce.
"""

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
PING_SECONDS = 3  # a peer that has gone without a word is noticed after three of these
LONGEST_ANSWER = 4096
LONGEST_ANNOUNCEMENT = 8192
MAX_BUFFERED_BYTES = 256 * 1024
_REFUSED = re.compile(r'permissions violation for [a-z]+ to "room\.([a-z2-7]{26})\.')

T = TypeVar("T")

log = logging.getLogger("unibus.client")


@dataclass
class _Arrived(Msg):
    """A message, and when it was read."""

    came: float = field(default_factory=time.monotonic)


def came(msg: Msg) -> float:
    """When `msg`, which a `Client` got, was read, as `time.monotonic` has it."""
    return cast("_Arrived", msg).came


def read_answer(data: bytes, longest: int = LONGEST_ANSWER) -> object:
    """The JSON in which the bus answers or announces something, which never takes `longest` bytes.

    Raises InvalidInputError for what is longer, unread: a message may have so many that reading them takes all memory.
    """
    if len(data) > longest:
        raise InvalidInputError("the bus says more than it ever does")
    return load_json(data)


class Client(nats_compat.Client):
    """nats-py's client for one identity. Given a seed, nats-py signs whatever the server sends; here, only nonces."""

    msg_class = _Arrived

    def __init__(self, key: SigningKey) -> None:
        # Signals of one session arrive on two subscriptions, and look like replays if they are reordered too far.
        super().__init__(nkey=key.public, ordered=True)
        self._key = key

    def prove(self, nonce: str) -> bytes:
        """The signature over the server's nonce, in base64. Raises Untrusted for what is not a nonce."""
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
        """Close it, and let go of its socket however that goes."""
        try:
            await nats_compat.close(self)
        finally:
            self.abort()


class Connection:
    """One live NATS connection: `nats` to use, `gone` is set when it has ended, `going` when its server will end it.

    `short` is set when somebody waits for a room that it does not carry; `used` are those that it was wanted for.
    `rooms` are those whose signals it may hear, `writes` those it may also write into, as far as is known here.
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
        self.given_up = False  # by this side, on purpose
        self._unanswered: float | None = None
        self._refused: defaultdict[str, asyncio.Event] = defaultdict(asyncio.Event)

    def carries(self, room: str, *, write: bool) -> bool:
        """Whether `room` can be heard, or written into, over this connection."""
        return room in (self.writes if write else self.rooms) and not self._refused[room].is_set()

    def refused(self, room: str) -> None:
        """The bus refused something in `room`: what was believed when the connection was made no longer holds."""
        self._refused[room].set()

    async def complained(self, error: Exception) -> None:
        """The bus says what it refused; who waits for an answer learns of it because none comes."""
        log.debug("the bus says: %s", error)
        found = _REFUSED.search(str(error))
        if found is not None:
            self.refused(found[1])

    async def without(self, room: str) -> None:
        """Return once this connection is of no more use for `room`: it is gone, or the bus refused something there."""
        ends = [asyncio.ensure_future(event.wait()) for event in (self.gone, self._refused[room])]
        try:
            await asyncio.wait(ends, return_when=asyncio.FIRST_COMPLETED)
        finally:
            await end_tasks(*ends)

    async def request(self, subject: str, body: bytes, seconds: float) -> bytes:
        """The answer to a request, which fails at once when the connection ends. Raises NatsError, TimeoutError."""
        return (await self.unless_gone(self.nats.request(subject, body, timeout=seconds))).data

    async def unless_gone(self, asking: Coroutine[Any, Any, T]) -> T:
        """What `asking` gives. Raises ConnectionClosedError as soon as the connection ends: nats-py would wait on."""
        asked, ended = asyncio.ensure_future(asking), asyncio.ensure_future(self.gone.wait())
        try:
            await asyncio.wait({asked, ended}, return_when=asyncio.FIRST_COMPLETED)
            if not asked.done():
                raise ConnectionClosedError
            return await asked
        finally:
            await end_tasks(asked, ended)

    async def flush(self, seconds: int) -> None:
        """Return once the bus has what was published before. Raises NatsError, OSError."""
        await self.unless_gone(self.nats.flush(seconds))

    async def wait_writable(self, seconds: int) -> None:
        """Apply backpressure after a publish that has no acknowledgement.

        Args:
            seconds: How long to wait for the server if the send buffer is full.

        Raises:
            nats.errors.Error: The connection closed, or the server did not respond in time.
        """
        await asyncio.sleep(0)  # nats-py writes from its own task
        while self.nats.pending_data_size > MAX_BUFFERED_BYTES:
            await self.flush(seconds)

    async def subscribed(self) -> None:
        """Return once the bus has every subscription that was made. Raises NatsError, OSError."""
        # nats-py's flush overtakes a subscription that still waits to be written; the second one comes after it.
        await self.flush(CONNECT_SECONDS)
        await self.flush(CONNECT_SECONDS)

    def answered(self) -> None:
        """Something that was asked over this connection was answered."""
        self._unanswered = None

    def unanswered(self, now: float) -> float:
        """Something was not answered in time, at `now`: for how many seconds nothing has been, as far as was said."""
        self._unanswered = now if self._unanswered is None else self._unanswered
        return now - self._unanswered

    async def close(self) -> None:
        """End it. Safe to call twice."""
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
    """A connection to `address`, over TLS with `tls`, that hears `rooms` and may write into `writes`.

    `on_event` gets announcements. Raises NatsError, OSError, TimeoutError, CertificateRejectedError, Untrusted.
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
            # Nothing goes over the wire before TLS: a server's INFO could otherwise say that there is none.
            tls_handshake_first=tls is not None,
        )
        await nats.listen(events(login.user), on_event)
        await connection.subscribed()  # from here on nothing announced is missed
    except BaseException as error:
        await nats.end()
        if isinstance(error, ssl.SSLCertVerificationError):
            raise refused(address, error) from error
        raise
    return connection
