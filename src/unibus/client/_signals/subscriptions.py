"""Maintains the subscriptions to a room's signals across reconnects.

Raw messages go into a bounded inbox that drops the oldest first, because old signals are useless.
"""

import asyncio
import contextlib
import secrets
from collections.abc import AsyncGenerator, Callable, Generator
from contextlib import asynccontextmanager, contextmanager
from copy import copy

from nats.aio.msg import Msg
from nats.errors import Error as NatsError

from unibus.client._backoff import PASSING, delays
from unibus.client._context import ClientContext
from unibus.client._logs.room_log import RoomLog
from unibus.client._nats.connection import Connection
from unibus.client._signals.dropping_queue import Newest
from unibus.client._signals.rules import MAX_FRAME
from unibus.crypto.encoding import b64u
from unibus.errors import UnibusError
from unibus.model.subjects import inbox_prefix, room_signals
from unibus.tasks import end_tasks

WAITING = 256


class SignalSubscriptions:
    """The subscriptions of one identity in one room.

    `on_no_responders` is called with the token of a request that had no subscriber, `on_failure` with a fatal error.
    """

    def __init__(
        self, context: ClientContext, room: RoomLog, absent: Callable[[str], None], ended: Callable[[UnibusError], None]
    ) -> None:
        self._context = context
        self._room = room
        self._absent = absent
        self._ended = ended
        self._connection: Connection | None = None
        self._changed = asyncio.Condition()
        self._failure: UnibusError | None = None
        self._task: asyncio.Task[None] | None = None
        self._users = 0
        self._needed = asyncio.Event()
        self.inbox: Newest[Msg] = Newest(WAITING)
        self.replies = f"{inbox_prefix(context.user)}.{b64u(secrets.token_bytes(16))}"
        """Subject prefix for no-responders notices. Recipients of requests see it, so it has no other use."""

    @contextmanager
    def needed(self) -> Generator[None, None, None]:
        """Stay subscribed for the duration of the block, and afterwards until the connection closes.

        Raises:
            LimitReachedError: The client is subscribed to too many rooms.
        """
        # Without pinning, subscribed rooms would endlessly displace each other from the connection.
        self._context.link.hold(self._room.id)
        self._users += 1
        self._needed.set()
        try:
            yield
        finally:
            self._users -= 1
            if not self._users:
                self._needed.clear()
                self._context.link.release(self._room.id)

    def start(self) -> None:
        """Start the subscription task, unless it is running."""
        if self._task is None or self._task.done():
            self._failure = None
            self._task = asyncio.create_task(self._run(), name=f"signal subscriptions {self._room.id}")

    async def close(self) -> None:
        """Unsubscribe. Idempotent."""
        await end_tasks(self._task)

    async def on(self, connection: Connection) -> bool:
        """Wait until the subscriptions are active on `connection`. Return False if it closes first.

        Raises:
            UnibusError: Subscribing failed permanently.
        """
        self.start()
        async with self._changed:
            await self._changed.wait_for(
                lambda: self._failure is not None or self._connection is connection or connection.gone.is_set()
            )
        if self._failure is not None:
            raise copy(self._failure)
        return self._connection is connection

    async def _run(self) -> None:
        try:
            await self._keep_up()
        except UnibusError as error:
            self._failure = error
            self._ended(error)
        finally:
            await self._now_on(None)

    async def _keep_up(self) -> None:
        pauses = delays()
        while True:
            await self._needed.wait()
            connection = await self._context.link.connection(self._room.id, write=self._may_write())
            try:
                async with self._subscribed(connection):
                    await self._now_on(connection)
                    await connection.without(self._room.id)
            except (NatsError, OSError, TimeoutError):
                connection.refused(self._room.id)
            await self._now_on(None)
            if connection.gone.is_set():
                pauses = delays()
                continue
            # The broker denied a subscription, so the local logs are outdated. Sync before retrying.
            await asyncio.sleep(next(pauses))
            await self._catch_up()

    def _may_write(self) -> bool:
        return self._room.state.may_write(self._context.user, self._context.directory)

    async def _catch_up(self) -> None:
        try:
            await self._room.catch_up()
        except UnibusError as error:
            if error.status not in PASSING:
                raise

    @asynccontextmanager
    async def _subscribed(self, connection: Connection) -> AsyncGenerator[None, None]:
        nats, room, user = connection.nats, self._room.id, self._context.user
        # The broker allows direct signals only for members with write access.
        directed = [room_signals(room, "*", user)] if self._may_write() else []
        made = [await nats.listen(subject, self._arrived) for subject in (room_signals(room), *directed)]
        made.append(await nats.listen(f"{self.replies}.*", self._replied))
        try:
            await connection.subscribed()
            yield
        finally:
            for subscription in made:
                with contextlib.suppress(NatsError, OSError):
                    await subscription.unsubscribe()

    async def _now_on(self, connection: Connection | None) -> None:
        async with self._changed:
            self._connection = connection
            self._changed.notify_all()

    def _arrived(self, msg: Msg) -> None:
        if len(msg.data) <= MAX_FRAME:
            self.inbox.put(msg)

    def _replied(self, msg: Msg) -> None:
        if (msg.headers or {}).get("Status") == "503":
            self._absent(msg.subject.rpartition(".")[2])
