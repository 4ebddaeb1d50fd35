"""Keeps the client's NATS connection up: reconnects with growing pauses, and changes to another node if needed.

A connection names the rooms that it uses, because its permissions are fixed when it is made. If other rooms are needed,
a new connection replaces it; if all of them do not fit one, they take turns. Reconnecting is not left to nats-py: each
connection has its own rooms, and subscriptions, deliveries and unacknowledged frames are set up again by their owners.
The client leaves a node that accepts no connection, does not answer, or is about to stop. Never reads a message.
"""

import asyncio
import contextlib
import logging
import random
import ssl
from collections import OrderedDict
from collections.abc import Awaitable, Callable
from copy import copy
from itertools import chain, islice

from nats.aio.msg import Msg
from nats.errors import Error as NatsError

from unibus.client._backoff import PASSING, delays
from unibus.client._http.exchange import ENDED
from unibus.client._nats.connection import CONNECT_SECONDS, LONGEST_ANNOUNCEMENT, Connection, dial, read_answer
from unibus.crypto.nats_login import NatsLogin
from unibus.errors import (
    BrokerUnavailableError,
    CertificateRejectedError,
    ForbiddenError,
    InvalidInputError,
    LimitReachedError,
    SignatureStaleError,
    TlsDowngradedError,
    UnibusError,
    VerificationError,
)
from unibus.tasks import end_tasks

ROOMS_CARRIED = 200
ROOMS_HEARD = 100  # of these; what is left is for writing by turns
STEADY_SECONDS = 5.0  # a connection that lasted as long was no failed attempt
EACH_SECONDS = 0.01  # of a connection's life for each room that uses it, before it makes way for rooms that wait
PROBE_SECONDS = 2
LEAVE_SECONDS = 6.0  # without an answer to anything, after which another node may do better
MISSED_SECONDS = 15.0  # without a connection, after which it is said that there is none; a restart takes less
GOING_SECONDS = 1.0  # within which the clients of a server that is about to end leave it, each at a time of its own

_TOO_LATE = "authentication timeout"  # nats-server's word when nobody has said in time who may come in

log = logging.getLogger("unibus.client")


class ConnectionManager:
    """Keeps one `Connection` up while it is wanted.

    `locate` gives the NATS address now, and whom to trust there if it has TLS; `allowed` returns while this identity is
    on the bus and raises the reason when it is not, which ends the link; `may_hear` and `may_write` say which rooms are
    open to this identity, as far as it knows; `on_event` gets announcements; `on_up` is called for a new
    connection before which some may have been missed; `leave` has another node located the next time, if there
    is one, and says how many there are. After `missed` seconds without a connection the log has a warning.
    """

    def __init__(
        self,
        login: NatsLogin,
        *,
        locate: Callable[[], Awaitable[tuple[str, ssl.SSLContext | None]]],
        allowed: Callable[[], Awaitable[object]],
        may_hear: Callable[[str], bool],
        may_write: Callable[[str], bool],
        on_event: Callable[[object], None],
        on_up: Callable[[], None],
        leave: Callable[[], int] = lambda: 1,
        missed: float = MISSED_SECONDS,
    ) -> None:
        self._login = login
        self._locate = locate
        self._allowed = allowed
        self._may_hear = may_hear
        self._may_write = may_write
        self._on_event = on_event
        self._on_up = on_up
        self._leave = leave
        self._missed = missed
        self._missing: asyncio.TimerHandle | None = None
        self._probing: asyncio.Task[None] | None = None
        self._rooms: OrderedDict[str, None] = OrderedDict()
        self._held: set[str] = set()
        self._waiting: dict[object, str] = {}
        self._connection: Connection | None = None
        self._changed = asyncio.Condition()
        self._task: asyncio.Task[None] | None = None
        self._failure: UnibusError | None = None

    def start(self) -> None:
        """Begin to connect, if it has not begun."""
        if self._task is None and self._failure is None:
            self._task = asyncio.create_task(self._run(), name="bus link")

    async def close(self) -> None:
        """End the connection and stop connecting. Safe to call twice."""
        await self._fail(BrokerUnavailableError(ENDED))
        await end_tasks(self._task, self._probing)

    async def connection(self, room: str | None = None, *, write: bool = True) -> Connection:
        """A live connection, one that may write into `room`, or only hear its signals, if given. Waits for its turn.

        Raises what ended the link: UnknownUserError after a revocation, BrokerUnavailableError after `close`. Raises Forbidden.
        """
        self.start()
        place = object()
        async with self._changed:
            try:
                while (found := self.up(room, write=write)) is None:
                    if self._failure is not None:
                        raise copy(self._failure)  # itself, it would keep what all who were ever told had in hand
                    if room is not None:
                        self._ask_for(room, write=write)
                        self._waiting.setdefault(place, room)
                    await self._changed.wait()
            finally:
                self._waiting.pop(place, None)
        return found

    def up(self, room: str | None, *, write: bool = True) -> Connection | None:
        """The connection of now, if it will do: what `connection` would give without waiting."""
        current = self._connection
        if current is None or self._failure is not None or current.gone.is_set():
            return None
        if room is not None:
            if not current.carries(room, write=write):
                return None
            current.used.add(room)
            self.carry(room)
        return current

    def _ask_for(self, room: str, *, write: bool) -> None:
        """Have the connection of now, which does not carry `room`, make way for one that does. Raises Forbidden."""
        if self._connection is not None and not self._connection.gone.is_set():
            if not (self._may_write if write else self._may_hear)(room):
                raise ForbiddenError("this room takes no messages from you" if write else "this room is closed to you")
            self._connection.short.set()

    def carry(self, room: str) -> None:
        """From the next connection on, open `room` too, while there is a place."""
        self._rooms[room] = None
        self._rooms.move_to_end(room)

    @property
    def rooms(self) -> tuple[str, ...]:
        """What the next connection opens: what is heard, who waits in their order, what was used.

        If that is too much: what was used last, and what rests longest, for whoever goes round all rooms comes to that
        next, and would need a new connection for each.
        """
        used = chain(islice(reversed(self._rooms), ROOMS_CARRIED // 2), self._rooms)
        wanted = dict.fromkeys([*self._held, *self._waiting.values(), *used])
        return tuple(islice(filter(self._may_hear, wanted), ROOMS_CARRIED))

    def hold(self, room: str) -> None:
        """Open `room` on every connection from the next on, until `release`. Raises LimitReachedError."""
        if len(self._held | {room}) > ROOMS_HEARD:
            raise LimitReachedError(f"signals of at most {ROOMS_HEARD} rooms are heard at once: connect again for more")
        self._held.add(room)

    def release(self, room: str) -> None:
        """Let `room` give way to others again."""
        self._held.discard(room)

    def unanswered(self, connection: Connection) -> None:
        """Something asked over `connection` was not answered in time: it ends if it is dead, or of no use for long."""
        if connection.gone.is_set() or (self._probing is not None and not self._probing.done()):
            return
        self._probing = asyncio.create_task(self._probe(connection), name="bus link probe")

    def doubt(self) -> None:
        """There is reason to think that the connection of now is dead, if there is one: it is tried."""
        if self._connection is not None:
            self.unanswered(self._connection)

    async def leave(self, connection: Connection) -> bool:
        """End `connection` and go to another node. False, and nothing is done, where there is none."""
        if self._leave() == 1:
            return False
        await connection.close()
        return True

    async def _probe(self, connection: Connection) -> None:
        silent = connection.unanswered(asyncio.get_running_loop().time())
        try:
            await connection.flush(PROBE_SECONDS)
        except (NatsError, OSError, TimeoutError):
            self._leave()
            await connection.close()
        else:
            if silent >= LEAVE_SECONDS:
                await self.leave(connection)

    async def _run(self) -> None:
        try:
            await self._keep_up()
        except Exception as error:
            # Whatever ended it, nobody may wait for a connection that never comes.
            log.exception("the link to the bus has failed")
            await self._fail(BrokerUnavailableError(f"the connection to the bus cannot be kept up: {error!r}"))
        finally:
            self._found()
            if self._connection is not None:
                await self._connection.close()

    async def _keep_up(self) -> None:
        loop = asyncio.get_running_loop()
        pauses, unfit = delays(), 0
        while True:
            if self._missing is None:
                # Who reads waits for as long as it takes, and has to know why it is so quiet.
                text = "no connection to the bus for %g s, still trying: unibus health says how the node is"
                self._missing = loop.call_later(self._missed, log.warning, text, self._missed)
            try:
                async with asyncio.timeout(CONNECT_SECONDS):
                    connection = await self._connect()
            except (NatsError, OSError, TimeoutError, UnibusError) as error:
                log.debug("bus not reached: %s", error)
                # A node that is not to be trusted is passed over for another, and named when no other is left.
                unfit = unfit + 1 if isinstance(error, CertificateRejectedError | TlsDowngradedError) else 0
                refusal = None if 0 < unfit < self._leave() else await self._refusal(error)
                if refusal is not None:
                    await self._fail(refusal)
                    return
                await asyncio.sleep(next(pauses))
                continue
            self._found()
            began, unfit = loop.time(), 0
            lived = await self._publish(connection)
            if self._failure is not None:
                return  # closed meanwhile, and `unibus.tasks` says how the cancellation can have been swallowed
            if not lived:
                self._on_up()
            ended = await self._until_gone(connection, began)
            if loop.time() - began >= STEADY_SECONDS:
                pauses = delays()
            if ended and not connection.given_up:
                # All clients of a server that ends lose it at one moment; and one that lets in and cuts off is no bus.
                await asyncio.sleep(next(pauses))

    def _found(self) -> None:
        """A connection is there, or not looked for any more."""
        if self._missing is not None:
            self._missing.cancel()
            self._missing = None

    async def _until_gone(self, connection: Connection, began: float) -> bool:
        """True once it has ended; False once others wait for rooms that it does not carry, and it has had its turn."""
        ends = [asyncio.ensure_future(event.wait()) for event in (connection.gone, connection.going, connection.short)]
        gone, going, short = ends
        try:
            await asyncio.wait(ends, return_when=asyncio.FIRST_COMPLETED)
            if short.done() and not going.done():
                while not gone.done():
                    left = began + EACH_SECONDS * len(connection.used) - asyncio.get_running_loop().time()
                    if left <= 0:
                        return False
                    await asyncio.wait([gone], timeout=left)
            elif not gone.done() and self._leave() > 1:
                await asyncio.wait([gone], timeout=random.uniform(0, GOING_SECONDS))  # noqa: S311 - a spread, no secret
            else:
                await gone
        finally:
            for waiting in ends:
                waiting.cancel()
        await connection.close()
        return True

    async def _refusal(self, error: Exception) -> UnibusError | None:
        """Why a failed attempt was the last one, or None if another may succeed."""
        if unheard(error):
            return None
        try:
            if isinstance(error, UnibusError):
                raise error
            await self._allowed()
        except SignatureStaleError:
            return None  # a clock, here or there, is wrong until it is set
        except UnibusError as reason:
            if isinstance(reason, VerificationError) or (reason.status < 500 and reason.status not in PASSING):
                return reason
        return None

    async def _connect(self) -> Connection:
        address, tls = await self._locate()
        # A right that is given later is not held by this connection: whoever needs it then makes a new one.
        rooms = frozenset(self.rooms)
        writes = frozenset(room for room in rooms if self._may_write(room))
        return await dial(self._login, address, tls, rooms=rooms, writes=writes, on_event=self._event)

    def _event(self, msg: Msg) -> None:
        try:
            told = read_answer(msg.data, LONGEST_ANNOUNCEMENT)
        except InvalidInputError:
            return
        self._on_event(told)

    async def _publish(self, connection: Connection) -> bool:
        """Give out `connection`, and end the one before. Whether that one lived: then no announcement was missed."""
        before, lived = self._connection, False
        try:
            if before is not None and not before.gone.is_set():
                # What was announced before the new one listened is read by then, and what was sent has reached the bus.
                with contextlib.suppress(NatsError, OSError, TimeoutError):
                    await before.flush(PROBE_SECONDS)
                    lived = not before.gone.is_set()
            async with self._changed:
                self._connection = connection
                self._changed.notify_all()
        except BaseException:
            await connection.close()
            raise
        if before is not None:
            await before.close()
        return lived

    async def _fail(self, reason: UnibusError) -> None:
        async with self._changed:
            self._failure = self._failure or reason
            self._changed.notify_all()


def unheard(error: Exception) -> bool:
    """Whether an attempt failed because the bus, or the node, has too much to do to look at who comes.

    That says nothing about this identity, and to ask the control plane about it would be one more question from each of
    very many who come back at one moment.
    """
    return isinstance(error, TimeoutError) or _TOO_LATE in str(error).lower()
