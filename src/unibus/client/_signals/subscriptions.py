"""Maintains the subscriptions to a room's signals across reconnects.

Raw messages go into a bounded inbox that drops the oldest first, because old signals are useless.
"""

import asyncio
import contextlib
import logging
import secrets
from collections.abc import AsyncGenerator, Callable, Generator
from contextlib import asynccontextmanager, contextmanager, suppress
from copy import copy

from nats.aio.msg import Msg
from nats.errors import Error as NatsError

from unibus._util.tasks import BackgroundTasks, backoff_delays, log_internal_errors
from unibus.client._context import ClientContext
from unibus.client._logs.room_log import RoomLog
from unibus.client._nats.connection import CONNECT_TIMEOUT, BrokerConnection
from unibus.client._signals.dropping_queue import DroppingQueue
from unibus.client._signals.rules import MAX_SIGNAL_FRAME_BYTES
from unibus.crypto.encoding import b64u
from unibus.errors import UnavailableError, UnibusError
from unibus.model.subjects import inbox_prefix, room_signals

MAX_QUEUED_FRAMES = 256

log = logging.getLogger("unibus.client")


class SignalSubscriptions:
    """The subscriptions of one identity in one room.

    `on_no_responders` is called with the token of a request that had no subscriber, `on_failure` with a fatal error.
    """

    def __init__(
        self,
        context: ClientContext,
        room: RoomLog,
        on_no_responders: Callable[[str], None],
        on_failure: Callable[[UnibusError], None],
    ) -> None:
        self._context = context
        self._room = room
        self._on_no_responders = on_no_responders
        self._on_failure = on_failure
        self._tasks = BackgroundTasks(log_internal_errors(log))
        self._connection: BrokerConnection | None = None
        self._changed = asyncio.Condition()
        self._failure: UnibusError | None = None
        self._task: asyncio.Task[None] | None = None
        self._ref_count = 0
        self._needed = asyncio.Event()
        self.inbox: DroppingQueue[Msg] = DroppingQueue(MAX_QUEUED_FRAMES)
        self.reply_prefix = f"{inbox_prefix(context.user)}.{b64u(secrets.token_bytes(16))}"
        """Subject prefix for no-responders notices. A request's recipient sees the prefix, so it is not a secret."""

    @contextmanager
    def keep_subscribed(self) -> Generator[None]:
        """Stay subscribed for the duration of the block, and afterwards until the connection closes.

        Raises:
            LimitReachedError: The client is subscribed to too many rooms.
        """
        # A connection covers a limited number of rooms. Unpinned, subscribed rooms would keep displacing each other.
        self._context.connections.pin_room(self._room.id)
        self._ref_count += 1
        self._needed.set()
        try:
            yield
        finally:
            self._ref_count -= 1
            if not self._ref_count:
                self._needed.clear()
                self._context.connections.unpin_room(self._room.id)

    def start(self) -> None:
        """Start the subscription task, unless it is running."""
        if self._task is None or self._task.done():
            self._failure = None
            self._task = self._tasks.supervise(self._run, f"signal subscriptions {self._room.id}")

    async def close(self) -> None:
        """Unsubscribe. Idempotent."""
        await self._tasks.close()

    async def wait_subscribed(self, connection: BrokerConnection) -> bool:
        """Wait until the subscriptions are active on `connection`. Return False if it closes first.

        Raises:
            UnibusError: Subscribing failed permanently.
        """
        self.start()
        async with self._changed:
            await self._changed.wait_for(
                lambda: self._failure is not None or self._connection is connection or connection.closed.is_set()
            )
        if self._failure is not None:
            raise copy(self._failure)
        return self._connection is connection

    async def _run(self) -> None:
        try:
            await self._resubscribe_loop()
        except UnibusError as error:
            self._failure = error
            self._on_failure(error)
        finally:
            await self._set_connection(None)

    async def _resubscribe_loop(self) -> None:
        backoff = backoff_delays()
        while True:
            await self._needed.wait()
            connection = await self._context.connections.acquire(self._room.id, write=self._may_write())
            try:
                async with self._subscribe(connection):
                    await self._set_connection(connection)
                    await connection.wait_unusable(self._room.id)
            except NatsError, OSError, TimeoutError:
                connection.mark_denied(self._room.id)
            await self._set_connection(None)
            if connection.closed.is_set():
                backoff = backoff_delays()
                continue
            # nats-server denied a subscription, so the local logs are outdated. Sync before retrying.
            await asyncio.sleep(next(backoff))
            await self._catch_up()

    def _may_write(self) -> bool:
        return self._room.state.may_write(self._context.user, self._context.directory)

    async def _catch_up(self) -> None:
        with suppress(UnavailableError):
            await self._room.catch_up()

    @asynccontextmanager
    async def _subscribe(self, connection: BrokerConnection) -> AsyncGenerator[None]:
        nats = connection.nats
        room = self._room.id
        user = self._context.user
        # nats-server allows direct signals only for members with write access.
        direct_subjects = [room_signals(room, "*", user)] if self._may_write() else []
        subscriptions = [
            await nats.listen(subject, self._on_signal) for subject in (room_signals(room), *direct_subjects)
        ]
        subscriptions.append(await nats.listen(f"{self.reply_prefix}.*", self._on_status))
        try:
            await connection.flush(CONNECT_TIMEOUT)
            yield
        finally:
            for subscription in subscriptions:
                with contextlib.suppress(NatsError, OSError):
                    await subscription.unsubscribe()

    async def _set_connection(self, connection: BrokerConnection | None) -> None:
        async with self._changed:
            self._connection = connection
            self._changed.notify_all()

    def _on_signal(self, msg: Msg) -> None:
        if len(msg.data) <= MAX_SIGNAL_FRAME_BYTES:
            self.inbox.put(msg)

    def _on_status(self, msg: Msg) -> None:
        if (msg.headers or {}).get("Status") == "503":
            self._on_no_responders(msg.subject.rpartition(".")[2])
