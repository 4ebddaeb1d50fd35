"""Maintains the client's NATS connection, with backoff and failover.

Permissions are fixed at connect time, so a connection is replaced when other rooms are needed. If the rooms do not fit
on one connection, they take turns. This is why nats-py's own reconnect is disabled; subscriptions, deliveries and
unacknowledged frames are restored by their owners. The client fails over when a node is unreachable, unresponsive or
shutting down.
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
ROOMS_HEARD = 100  # the remaining slots rotate among rooms that only publish
STEADY_SECONDS = 5.0  # a connection that lasts this long resets the backoff
EACH_SECONDS = 0.01  # minimum lifetime of a connection per room using it, in seconds
PROBE_SECONDS = 2
LEAVE_SECONDS = 6.0  # seconds without any reply before trying another node
MISSED_SECONDS = 15.0  # seconds; longer than a node restart
GOING_SECONDS = 1.0  # seconds over which clients spread their move away from a stopping server

_TOO_LATE = "authentication timeout"  # nats-server's error when the auth callout does not reply in time

log = logging.getLogger("unibus.client")


class ConnectionManager:
    """Keeps one `BrokerConnection` open from first use until `close`.

    Args:
        login: The NATS credentials.
        locate: Returns the current NATS URL and its TLS context, if any.
        check_access: Raises if this identity is no longer a user, which stops reconnection.
        may_subscribe: Returns whether the local logs allow subscribing to a room.
        may_write: Returns whether the local logs allow publishing to a room.
        on_event: Called with each announcement.
        on_connect: Called after connecting if announcements may have been missed.
        fail_over: Makes `locate` prefer another node, and returns the number of nodes.
        warn_after: Seconds without a connection before a warning is logged.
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
        """Start connecting in the background. Idempotent."""
        if self._task is None and self._failure is None:
            self._task = asyncio.create_task(self._run(), name="nats connection")

    async def close(self) -> None:
        """Close the connection and stop reconnecting. Idempotent."""
        await self._fail(BrokerUnavailableError(ENDED))
        await end_tasks(self._task, self._probing)

    async def connection(self, room: str | None = None, *, write: bool = True) -> Connection:
        """Wait for an open connection.

        Args:
            room: A room that the connection must cover.
            write: Require permission to publish to `room`, not only to subscribe.

        Raises:
            ForbiddenError: This identity lacks that permission.
            UnknownUserError: This identity was revoked.
            BrokerUnavailableError: The manager is closed.
        """
        self.start()
        place = object()
        async with self._changed:
            try:
                while (found := self.up(room, write=write)) is None:
                    if self._failure is not None:
                        raise copy(self._failure)  # a reused exception would accumulate tracebacks
                    if room is not None:
                        self._ask_for(room, write=write)
                        self._waiting.setdefault(place, room)
                    await self._changed.wait()
            finally:
                self._waiting.pop(place, None)
        return found

    def up(self, room: str | None, *, write: bool = True) -> Connection | None:
        """Return the current connection if it is open and covers `room`, otherwise None."""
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
        if self._connection is not None and not self._connection.gone.is_set():
            if not (self._may_write if write else self._may_hear)(room):
                raise ForbiddenError(f"you may not {'send to' if write else 'subscribe to'} room {room}")
            self._connection.short.set()

    def carry(self, room: str) -> None:
        """Include `room` in future connections, as long as there is a free slot."""
        self._rooms[room] = None
        self._rooms.move_to_end(room)

    @property
    def rooms(self) -> tuple[str, ...]:
        """The rooms for the next connection: pinned, then awaited, then previously used ones.

        If they do not all fit, the most and the least recently used are preferred. A program that cycles through its
        rooms needs the least recent next, so plain LRU would reconnect for every room.
        """
        used = chain(islice(reversed(self._rooms), ROOMS_CARRIED // 2), self._rooms)
        wanted = dict.fromkeys([*self._held, *self._waiting.values(), *used])
        return tuple(islice(filter(self._may_hear, wanted), ROOMS_CARRIED))

    def hold(self, room: str) -> None:
        """Include `room` in every future connection, until `unpin_room`.

        Raises:
            LimitReachedError: Too many rooms are pinned.
        """
        if len(self._held | {room}) > ROOMS_HEARD:
            raise LimitReachedError(
                f"a client can receive signals from at most {ROOMS_HEARD} rooms; connect a second client for more"
            )
        self._held.add(room)

    def release(self, room: str) -> None:
        """Allow other rooms to displace `room` again."""
        self._held.discard(room)

    def unanswered(self, connection: Connection) -> None:
        """Probe `connection` after a timeout, and replace it if it is dead or requests keep timing out."""
        if connection.gone.is_set() or (self._probing is not None and not self._probing.done()):
            return
        self._probing = asyncio.create_task(self._probe(connection), name="nats probe")

    def doubt(self) -> None:
        """Probe the current connection, which may be dead."""
        if self._connection is not None:
            self.unanswered(self._connection)

    async def leave(self, connection: Connection) -> bool:
        """Close `connection` and switch nodes. Return False, and do nothing, if there is only one node."""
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
            # Waiters must not hang, whatever the error is.
            log.exception("NATS connection task failed")
            await self._fail(BrokerUnavailableError(f"cannot maintain the connection to the bus: {error!r}"))
        finally:
            self._found()
            if self._connection is not None:
                await self._connection.close()

    async def _keep_up(self) -> None:
        loop = asyncio.get_running_loop()
        pauses, unfit = delays(), 0
        while True:
            if self._missing is None:
                # Readers wait indefinitely, so tell the user why nothing arrives.
                text = "no connection to the bus for %g s, still trying; run `unibus health` to check the node"
                self._missing = loop.call_later(self._missed, log.warning, text, self._missed)
            try:
                async with asyncio.timeout(CONNECT_SECONDS):
                    connection = await self._connect()
            except (NatsError, OSError, TimeoutError, UnibusError) as error:
                log.debug("cannot connect to NATS: %s", error)
                # Skip a node that fails TLS checks, and report the error only if all nodes do.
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
                return  # closed meanwhile; `unibus.tasks` explains how the cancellation can be swallowed
            if not lived:
                self._on_up()
            ended = await self._until_gone(connection, began)
            if loop.time() - began >= STEADY_SECONDS:
                pauses = delays()
            if ended and not connection.given_up:
                # Avoid a reconnect storm, and a busy loop if the server accepts and then drops connections.
                await asyncio.sleep(next(pauses))

    def _found(self) -> None:
        if self._missing is not None:
            self._missing.cancel()
            self._missing = None

    async def _until_gone(self, connection: Connection, began: float) -> bool:
        """Return True when the connection closes, or False when its time slice ends and other rooms are waiting."""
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
                await asyncio.wait([gone], timeout=random.uniform(0, GOING_SECONDS))  # noqa: S311 - jitter
            else:
                await gone
        finally:
            for waiting in ends:
                waiting.cancel()
        await connection.close()
        return True

    async def _refusal(self, error: Exception) -> UnibusError | None:
        """Return the reason to stop reconnecting, or None if a retry may succeed."""
        if unheard(error):
            return None
        try:
            if isinstance(error, UnibusError):
                raise error
            await self._allowed()
        except SignatureStaleError:
            return None  # clock skew can be corrected
        except UnibusError as reason:
            if isinstance(reason, VerificationError) or (reason.status < 500 and reason.status not in PASSING):
                return reason
        return None

    async def _connect(self) -> Connection:
        address, tls = await self._locate()
        # Permissions that are granted later require a new connection.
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
        """Switch to `connection`. Return whether the old one was still alive, so that no announcement was lost."""
        before, lived = self._connection, False
        try:
            if before is not None and not before.gone.is_set():
                # The flush receives earlier announcements and delivers pending publishes.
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
    """Return whether a connection attempt timed out before it was authenticated.

    That says nothing about this identity's access, and checking it over HTTP would add load during a reconnect storm.
    """
    return isinstance(error, TimeoutError) or _TOO_LATE in str(error).lower()
