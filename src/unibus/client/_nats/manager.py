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
from collections import OrderedDict
from collections.abc import Callable
from copy import copy
from itertools import chain, islice

from nats.aio.msg import Msg
from nats.errors import Error as NatsError

from unibus._errors import BrokerUnavailableError, TlsDowngradedError, http_status
from unibus._util.tasks import (
    BackgroundTasks,
    backoff_delays,
    check_loop,
    log_internal_errors,
    running_loop,
)
from unibus.client._http.api import ControlApi
from unibus.client._http.session import CLOSED_MESSAGE
from unibus.client._logs.follower import LogFollower
from unibus.client._logs.replica import LogReplica
from unibus.client._nats.connection import (
    CONNECT_TIMEOUT,
    MAX_ANNOUNCEMENT_BYTES,
    BrokerConnection,
    open_connection,
    parse_reply,
)
from unibus.client._nats.dialer import BrokerLocator, Dialer, NatsAddress, is_overload_error
from unibus.client.outages import outage_log
from unibus.crypto.nats_login import NatsLogin
from unibus.errors import (
    CertificateRejectedError,
    ForbiddenError,
    InvalidInputError,
    LimitReachedError,
    UnavailableError,
    UnibusError,
    VerificationError,
)
from unibus.errors._remedies import Advice, Remedy
from unibus.model.records import DIRECTORY

MAX_ROOMS_PER_CONNECTION = 200
MAX_PINNED_ROOMS = 100  # the remaining slots rotate among rooms that only publish
STABLE_CONNECTION_SECONDS = 5.0  # a connection that lasts this long resets the backoff
TIME_SLICE_PER_ROOM = 0.01  # minimum lifetime of a connection per room using it, in seconds
PROBE_TIMEOUT = 2
FAILOVER_TIMEOUT = 6.0  # seconds without any reply before trying another node
OFFLINE_WARNING_DELAY = 15.0  # seconds; longer than a node restart
LAME_DUCK_JITTER = 1.0  # seconds over which clients spread their move away from a stopping nats-server
IDLE_RECONNECT_RATE = 50  # idle clients a second, if each user has one; a small node admits about as many
MAX_IDLE_RECONNECT_DELAY = 60.0  # seconds

log = logging.getLogger("unibus.client")


class RoomAccess:
    """What the local logs allow this identity on NATS.

    Attributes:
        early_rooms: Rooms that count as writable until their logs are fetched; see `ClientContext.connect_early`.
    """

    def __init__(self, api: ControlApi, replica: LogReplica) -> None:
        self._api = api
        self._replica = replica
        self.early_rooms: set[str] = set()

    def may_subscribe(self, room: str) -> bool:
        """Return whether this identity is in `room`, and the room is not archived."""
        state = self._replica.rooms.get(room)
        if state is None:
            return room in self.early_rooms
        return not state.archived and state.role(self._replica.user, self._replica.directory) is not None

    def may_write(self, room: str) -> bool:
        """Return whether this identity may publish to `room`."""
        state = self._replica.rooms.get(room)
        if state is None:
            return room in self.early_rooms
        return state.may_write(self._replica.user, self._replica.directory)

    def count_users(self) -> int:
        """Return the number of users who are not revoked."""
        directory = self._replica.directory
        return sum(map(directory.is_active, directory.users))

    async def check_login(self) -> None:
        """Raise if this identity may not log in at all, as after its revocation."""
        directory = self._replica.directory
        if directory.is_backup_user(self._replica.user):
            raise ForbiddenError("a user with the backup role cannot log in to NATS: use another identity")
        await self._api.get_records(DIRECTORY, directory.head.sequence)


class ConnectionManager:
    """Keeps one `BrokerConnection` open from first use until `close`.

    Args:
        login: The NATS credentials.
        locator: Finds the current node's NATS addresses.
        access: Says what the local logs allow this identity to do.
        follower: Receives the announcements.
        warn_after: Seconds without a connection before a warning is logged.

    Attributes:
        last_error: The addresses and causes of the last failed attempt to connect; None after a successful one.
    """

    def __init__(
        self,
        login: NatsLogin,
        locator: BrokerLocator,
        access: RoomAccess,
        follower: LogFollower,
        *,
        warn_after: float = OFFLINE_WARNING_DELAY,
    ) -> None:
        self._loop = running_loop()
        self._login = login
        self._locator = locator
        self._access = access
        self._follower = follower
        self.last_error: str | None = None
        self._warn_after = warn_after
        self._warning_timer: asyncio.TimerHandle | None = None
        self._offline_since = 0.0
        self._probe_task: asyncio.Task[None] | None = None
        self._rooms: OrderedDict[str, None] = OrderedDict()
        self._pinned_rooms: set[str] = set()
        self._waiters: dict[object, str] = {}
        self._connection: BrokerConnection | None = None
        self._changed = asyncio.Condition()
        self._needed = asyncio.Event()  # set if anyone has waited since the last connection opened
        self._tasks = BackgroundTasks(log_internal_errors(log))
        self._task: asyncio.Task[None] | None = None
        self._failure: UnibusError | None = None

    def start(self) -> None:
        """Start connecting in the background. Idempotent."""
        if self._task is None and self._failure is None:
            self._task = self._tasks.supervise(self._run, "nats connection")
            self._task.add_done_callback(self._on_task_done)

    def _on_task_done(self, _task: asyncio.Task[None]) -> None:
        """Allow a new connection. The end of `asyncio.run` cancels the task, although a lazy client may still send."""
        self._task = None
        if self._waiters:
            self.start()

    def start_if_writable(self, room: str) -> None:
        """Start connecting in the background if the local logs allow publishing to `room`."""
        if self._access.may_write(room):
            self.start()

    async def close(self) -> None:
        """Close the connection and stop reconnecting. Idempotent."""
        await self._fail(BrokerUnavailableError(CLOSED_MESSAGE))
        await self._tasks.close()

    async def acquire(self, room: str | None = None, *, write: bool = True) -> BrokerConnection:
        """Wait for an open connection that may subscribe to `room`, if given, and with `write` also publish to it.

        Raises:
            ForbiddenError: This identity lacks that permission.
            UnknownUserError: This identity was revoked.
            BrokerUnavailableError: The manager is closed.
        """
        check_loop(self._loop)
        self.start()
        waiter = object()
        async with self._changed:
            try:
                while (connection := self.acquire_nowait(room, write=write)) is None:
                    if self._failure is not None:
                        raise copy(self._failure)  # a reused exception would accumulate tracebacks
                    if room is not None:
                        self._request_room(room, write=write)
                        self._waiters.setdefault(waiter, room)
                    self._needed.set()
                    await self._changed.wait()
            finally:
                self._waiters.pop(waiter, None)
        return connection

    def acquire_nowait(self, room: str | None, *, write: bool = True) -> BrokerConnection | None:
        """Return the current connection if it is open and covers `room`, otherwise None."""
        check_loop(self._loop)
        current = self._connection
        if current is None or self._failure is not None or current.closed.is_set():
            return None
        if room is not None:
            if not current.covers(room, write=write):
                return None
            current.used_rooms.add(room)
            self.add_room(room)
        return current

    def _request_room(self, room: str, *, write: bool) -> None:
        if self._connection is not None and not self._connection.closed.is_set():
            has_access = self._access.may_write if write else self._access.may_subscribe
            if not has_access(room):
                action = "send to" if write else "subscribe to"
                raise ForbiddenError(Advice(f"you may not {action} room {room}", Remedy.CHECK_ROLE, room=room))
            self._connection.replacement_needed.set()

    def add_room(self, room: str) -> None:
        """Include `room` in future connections, as long as there is a free slot."""
        self._rooms[room] = None
        self._rooms.move_to_end(room)

    @property
    def rooms(self) -> tuple[str, ...]:
        """The rooms for the next connection: pinned rooms, rooms that `acquire` waits for, then rooms used earlier.

        If the rooms used earlier do not all fit, the most and the least recently used are preferred. A program that
        cycles through its rooms needs the least recently used room next, so plain LRU would reconnect for every room.
        """
        used_rooms = chain(islice(reversed(self._rooms), MAX_ROOMS_PER_CONNECTION // 2), self._rooms)
        candidates = dict.fromkeys([*self._pinned_rooms, *self._waiters.values(), *used_rooms])
        return tuple(islice(filter(self._access.may_subscribe, candidates), MAX_ROOMS_PER_CONNECTION))

    def pin_room(self, room: str) -> None:
        """Include `room` in every future connection, until `unpin_room`.

        Raises:
            LimitReachedError: Too many rooms are pinned.
        """
        if len(self._pinned_rooms | {room}) > MAX_PINNED_ROOMS:
            raise LimitReachedError(
                f"a client can receive signals from at most {MAX_PINNED_ROOMS} rooms; connect a second client for more"
            )
        self._pinned_rooms.add(room)

    def unpin_room(self, room: str) -> None:
        """Allow other rooms to displace `room` again."""
        self._pinned_rooms.discard(room)

    def report_timeout(self, connection: BrokerConnection) -> None:
        """Probe `connection` after a timeout, and replace it if it is dead or requests keep timing out."""
        if connection.closed.is_set() or (self._probe_task is not None and not self._probe_task.done()):
            return
        self._probe_task = self._tasks.spawn(self._probe(connection), "nats probe")

    async def probe(self, connection: BrokerConnection) -> bool:
        """Like `report_timeout`, but wait until everything that nats-server has sent so far has arrived.

        Returns:
            Whether the connection is alive, and slow transfers delayed the probe. They then explain the timeout too.
        """
        started_at = asyncio.get_running_loop().time()
        if self._probe_task is not None:  # the reply to an earlier probe may be ahead of the missing data
            await asyncio.wait([self._probe_task])
        self.report_timeout(connection)
        if self._probe_task is not None:
            await asyncio.wait([self._probe_task])
        return not connection.closed.is_set() and asyncio.get_running_loop().time() - started_at > PROBE_TIMEOUT

    def probe_connection(self) -> None:
        """Probe the current connection, which may be dead."""
        if self._connection is not None:
            self.report_timeout(self._connection)

    async def fail_over(self, connection: BrokerConnection) -> bool:
        """Close `connection` and switch nodes. Return False, and do nothing, if there is only one node."""
        if self._locator.node_count == 1:
            return False
        if not connection.closed.is_set():  # or another caller has already switched
            self._locator.demote_node()
        await connection.close()
        return True

    async def _probe(self, connection: BrokerConnection) -> None:
        loop = asyncio.get_running_loop()
        started_at = loop.time()
        unresponsive_for = connection.record_timeout(started_at)
        try:
            await connection.flush(PROBE_TIMEOUT)
        except NatsError, OSError, TimeoutError:
            self._locator.demote_node()
            await connection.close()
        else:
            if loop.time() - started_at > PROBE_TIMEOUT:
                connection.record_reply()  # the link is slow, and another node would only restart its transfers
            elif unresponsive_for >= FAILOVER_TIMEOUT:
                await self.fail_over(connection)

    async def _run(self) -> None:
        try:
            await self._reconnect_loop()
        except Exception as error:
            self.last_error = f"internal error {error!r}"  # waiters treat the failure like an outage
            raise
        finally:
            self._cancel_warning()
            if self._connection is not None:
                await self._connection.close()

    async def _reconnect_loop(self) -> None:
        loop = asyncio.get_running_loop()
        backoff = backoff_delays()
        tls_failures = 0
        while True:
            self._schedule_warning()
            try:
                connection = await self._connect()
            except (NatsError, OSError, TimeoutError, UnibusError) as error:
                log.debug("cannot connect to NATS: %s", error)
                # Skip a node that fails TLS checks, and report the error only if all nodes do.
                if isinstance(error, CertificateRejectedError | TlsDowngradedError):
                    tls_failures += 1
                    self._locator.demote_node()
                else:
                    tls_failures = 0
                has_untried_node = 0 < tls_failures < self._locator.node_count
                fatal_error = None if has_untried_node else await self._fatal_error(error)
                if fatal_error is not None:
                    await self._fail(fatal_error)
                    return
                await self._wait_to_reconnect(next(backoff))
                continue
            self._cancel_warning()
            outage_log().record_success("nats")
            connected_at = loop.time()
            tls_failures = 0
            overlapped = await self._activate(connection)
            if self._failure is not None:
                return  # closed meanwhile; `unibus._util.tasks` explains how the cancellation can be swallowed
            if not overlapped and not self._access.early_rooms:
                self._follower.catch_up()
            closed = await self._wait_until_replacement_due(connection, connected_at)
            if loop.time() - connected_at >= STABLE_CONNECTION_SECONDS:
                backoff = backoff_delays()
            if closed and not connection.closed_locally:
                # Avoid a reconnect storm, and a busy loop if nats-server accepts and then drops connections.
                await self._wait_to_reconnect(next(backoff))

    async def _wait_to_reconnect(self, delay: float) -> None:
        """Wait for `delay` seconds, and on a large bus longer, unless someone needs the connection.

        A restart disconnects all clients at once. Idle clients spread their return, so that the others go first.
        """
        await asyncio.sleep(delay)
        spread = min(self._access.count_users() / IDLE_RECONNECT_RATE, MAX_IDLE_RECONNECT_DELAY)
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self._needed.wait(), random.uniform(0, spread))  # noqa: S311 - jitter

    @property
    def is_slow(self) -> bool:
        """Whether replies are waiting behind a slow upload or download."""
        return self._connection is not None and self._connection.is_slow

    def diagnose(self, failure: str) -> Advice:
        """Complete the message of a timeout with what is known about its cause, and what to do."""
        if self.last_error:
            return Advice(f"{failure}; {self.last_error}", Remedy.DIAGNOSE_CONNECTION)
        if self.is_slow:
            return Advice(failure, Remedy.ALLOW_MORE_TIME)
        return Advice(failure, Remedy.CHECK_NODE)

    def _schedule_warning(self) -> None:
        """Readers wait indefinitely, so tell the user why nothing arrives, and again if the cause changes."""
        loop = asyncio.get_running_loop()
        if self._warning_timer is None:
            self._offline_since = loop.time()
            self._warning_timer = loop.call_later(self._warn_after, self._warn_offline)
        elif loop.time() >= self._warning_timer.when():
            self._warn_offline()

    def _warn_offline(self) -> None:
        seconds = asyncio.get_running_loop().time() - self._offline_since
        advice = self.diagnose(f"no connection to the bus for {seconds:.0f} s, still trying")
        outage_log().warn_offline(str(advice), self.last_error or "")

    def _cancel_warning(self) -> None:
        if self._warning_timer is not None:
            self._warning_timer.cancel()
            self._warning_timer = None

    async def _wait_until_replacement_due(self, connection: BrokerConnection, connected_at: float) -> bool:
        """Wait until a new connection is needed, and return whether `connection` is closed by then.

        The connection stays open if it is replaced only because its time slice has ended and other rooms are waiting.
        If nats-server announces its shutdown and there is another node, the connection is closed after a random delay.
        """
        waiters = [
            asyncio.ensure_future(event.wait())
            for event in (connection.closed, connection.lame_duck, connection.replacement_needed)
        ]
        closed, lame_duck, replacement_needed = waiters
        try:
            await asyncio.wait(waiters, return_when=asyncio.FIRST_COMPLETED)
            if replacement_needed.done() and not lame_duck.done():
                while not closed.done():
                    remaining = (
                        connected_at
                        + TIME_SLICE_PER_ROOM * len(connection.used_rooms)
                        - asyncio.get_running_loop().time()
                    )
                    if remaining <= 0:
                        return False
                    await asyncio.wait([closed], timeout=remaining)
            elif not closed.done() and self._locator.node_count > 1:
                self._locator.demote_node()
                await asyncio.wait([closed], timeout=random.uniform(0, LAME_DUCK_JITTER))  # noqa: S311 - jitter
            else:
                await closed
        finally:
            for waiter in waiters:
                waiter.cancel()
        await connection.close()
        return True

    async def _fatal_error(self, error: Exception) -> UnibusError | None:
        """Return the reason to stop reconnecting, or None if a retry may succeed."""
        if is_overload_error(error):
            return None
        try:
            if isinstance(error, UnibusError):
                raise error
            await self._access.check_login()
        except UnibusError as reason:
            if isinstance(reason, VerificationError) or (
                http_status(reason) < 500 and not isinstance(reason, UnavailableError)
            ):
                return reason
        return None

    async def _connect(self) -> BrokerConnection:
        dialer = Dialer(self._open)
        try:
            async with asyncio.timeout(CONNECT_TIMEOUT):
                addresses = await self._locator.locate()
                address, connection = await dialer.dial(addresses)
        except Exception as error:
            self.last_error = dialer.failure or str(error) or self._locator.describe_delay()
            raise
        self.last_error = None
        if address != addresses[0]:
            self._locator.record_fallback(address)
        return connection

    async def _open(self, address: NatsAddress, on_challenge: Callable[[], None]) -> BrokerConnection:
        # Permissions that are granted later require a new connection.
        rooms = frozenset(self.rooms)
        writable_rooms = frozenset(room for room in rooms if self._access.may_write(room))
        return await open_connection(
            self._login,
            address.url,
            address.tls,
            proxy=address.proxy,
            on_challenge=on_challenge,
            rooms=rooms,
            writable_rooms=writable_rooms,
            on_event=self._handle_announcement,
        )

    def _handle_announcement(self, msg: Msg) -> None:
        try:
            announcement = parse_reply(msg.data, MAX_ANNOUNCEMENT_BYTES)
        except InvalidInputError:
            return
        self._follower.on_announcement(announcement)

    async def _activate(self, connection: BrokerConnection) -> bool:
        """Switch to `connection`. Return whether the old one was still alive, so that no announcement was lost."""
        previous = self._connection
        overlapped = False
        try:
            if previous is not None and not previous.closed.is_set():
                # The flush receives earlier announcements and delivers pending publishes.
                with contextlib.suppress(NatsError, OSError, TimeoutError):
                    await previous.flush(PROBE_TIMEOUT)
                    overlapped = not previous.closed.is_set()
            async with self._changed:
                self._connection = connection
                self._needed.clear()
                self._changed.notify_all()
        except BaseException:
            await connection.close()
            raise
        if previous is not None:
            await previous.close()
        return overlapped

    async def _fail(self, reason: UnibusError) -> None:
        async with self._changed:
            self._failure = self._failure or reason
            self._changed.notify_all()
