"""Follows one room. Only its latest messages are kept, so memory depends on neither its size nor its rate.

A node may need many minutes before it serves a room's history. Meanwhile a *stopgap* reader follows the room from a few
minutes ago, so that new alerts notify. Its state is never saved: once the history arrives, the room is loaded as usual.
"""

import asyncio
import logging
import sys
import time
from collections.abc import Awaitable, Callable
from contextlib import aclosing
from datetime import UTC, datetime, timedelta
from functools import partial

from unibus import Client, Message, Position, RejectedFrame, Room, UnibusError
from unibus._errors import BrokerUnavailableError, SealedKeyInvalidError
from unibus._util.tasks import BackgroundTasks, cancel_tasks, log_internal_errors, wait_first
from unibus.apps.pager.changes import Changes
from unibus.apps.pager.preferences.file import Preferences
from unibus.apps.pager.rooms.history import RoomHistory
from unibus.apps.pager.rooms.loading import catch_up, wait_until_history_is_refused
from unibus.apps.pager.rooms.recent import RecentMessages
from unibus.apps.pager.rooms.reporter import RoomReporter, WarningSink
from unibus.apps.pager.rooms.sender import RoomSender
from unibus.apps.pager.rooms.state import RoomState, Summary
from unibus.apps.pager.rooms.state_loader import StateLoader
from unibus.client.room import follow_messages, verify_room_key
from unibus.errors import BusRestoredError, UnknownUserError

RETRY_INTERVAL = 2.0  # seconds
MIN_OUTAGE = 5.0  # seconds; a read that takes longer has waited for the bus
OUTAGE_GRACE = 20.0  # seconds in which senders can ping after an outage, before they are overdue
STOPGAP_DELAY = 5.0  # seconds for the history to arrive, before the stopgap reader starts
STOPGAP_PERIOD = timedelta(minutes=10)  # nats-server indexes this much of its store before it accepts clients
RECENT_MESSAGES = 100
RECENT_BYTES = 16 * 2**20
HOSTED_RECENT_BYTES = 128 * 1024  # smaller, because every hosted user has a copy of each room
_log = logging.getLogger(__name__)


class RoomFeed:
    """Reads a room's new messages into its state, and applies the state's deadlines, from creation until `close`.

    Attributes:
        label: The room's name, made unique among the user's rooms.
        user_id: That of the user who reads it.
        watched_until: Until when someone is at a tab that shows new messages, on the monotonic clock.
        is_loaded: Whether the recent messages have been read.
        error: Why the room cannot be read.
        key_problem: Why the room's current key cannot be decrypted, as of the last call of `check_key`.
        blocked_at: When this user or the gateway was last seen locked out, so that no heartbeat could arrive.
    """

    def __init__(
        self,
        client: Client,
        room: Room,
        preferences: Preferences,
        warnings: WarningSink,
        changes: Changes,
        max_bytes: int = RECENT_BYTES,
    ) -> None:
        self.room = room
        self.label = room.name
        self.user_id = client.user_id
        self.watched_until = 0.0
        self.is_loaded = False
        self.error: str | None = None
        self.key_problem: str | None = None
        self.blocked_at = 0.0
        self.recent = RecentMessages(room, RECENT_MESSAGES, max_bytes)
        self.history = RoomHistory(room, self.recent, self._on_rejected)
        self.sender = RoomSender(room)
        self._preferences = preferences
        self._warnings = warnings
        self._changes = changes
        self._reporter = RoomReporter(room, warnings, changes)
        self._tasks = BackgroundTasks(log_internal_errors(_log))
        self._loader = StateLoader(client, room, preferences, self.history, self._reporter, self._tasks)
        self._stopgap: asyncio.Task[None] | None = None
        self._is_stopgap_reading = False
        self._advancer: asyncio.Task[None] | None = None
        self._tasks.supervise(partial(self._run, self._follow), f"feed {room.id}")

    async def close(self) -> None:
        """Stop reading and sending."""
        await asyncio.gather(self._tasks.close(), self.sender.close())

    @property
    def state(self) -> RoomState:
        """What the messages up to `last` mean. At first it is a stand-in, which knows only the recent messages."""
        return self._loader.state

    @property
    def last(self) -> Position:
        """The position of the latest message."""
        return self.recent.last

    @property
    def is_following(self) -> bool:
        """Whether `state` gets the new messages, even if the history has not arrived."""
        return self.is_loaded or self._is_stopgap_reading

    @property
    def is_failing(self) -> bool:
        """Whether alerts may be missed, because the room cannot be read, its items do not load or a task fails."""
        return bool(self.error or self._tasks.failing or (self.room.role and self._loader.is_stalled))

    async def check_key(self) -> None:
        """Update `key_problem`. With a wrong key, the reader does not fail, but skips every message."""
        try:
            if self.room.role and not self.room.archived:
                await verify_room_key(self.room)
        except SealedKeyInvalidError as error:
            self.key_problem = error.message
        except UnibusError:
            return  # the reader reports any other error once it needs the key
        else:
            self.key_problem = None

    async def _run(self, follow: Callable[[], Awaitable[None]]) -> None:
        while True:
            try:
                if self.room.role:
                    await follow()
            except UnknownUserError:
                return  # a revocation is permanent
            except UnibusError as error:
                self.error = self._warnings.explain(error) if self.room.role else None
                self._reporter.report_error(error)
            except Exception as error:  # noqa: BLE001 - without a backoff, so that a bad message hardly delays the next one
                _log.exception("internal error while reading a room")
                self.error = f"internal error {type(error).__name__}: see the log, and report it"
                self._changes.notify()
            await asyncio.sleep(RETRY_INTERVAL)

    async def _follow(self) -> None:
        if not self.is_loaded:
            await self._load_recent()
        self.is_loaded = True
        self.error = None
        self._changes.notify()
        refused = asyncio.Event()
        await wait_first(self._read_new(refused.set), wait_until_history_is_refused(self.room, refused))
        await self._unload()

    async def _read_new(self, on_refused: Callable[[], None]) -> None:
        start = self.recent.newest or self.last
        async with aclosing(follow_messages(self.room, start, self._on_rejected, on_refused)) as messages:
            async for message in messages:
                self._remember(message)
                self.state.add(message)
                self._changes.notify()

    async def _unload(self) -> None:
        """Start again as at a launch."""
        self.is_loaded = False
        self._loader.unload()
        self._changes.notify()
        await cancel_tasks(self._loader.task, self._advancer)

    async def _load_recent(self) -> None:
        """Read the latest messages, and start loading the state. The stopgap reader runs until this has succeeded."""
        if self._stopgap is None:
            follow = partial(self._run, self._follow_without_history)
            self._stopgap = self._tasks.supervise(follow, f"stopgap {self.room.id}")
        messages = await self._wait_for_history()
        await cancel_tasks(self._stopgap)
        self._stopgap = None
        self.recent.clear()
        for message in messages:
            self._remember(message)
        self._reset_state(self.last)

    async def _wait_for_history(self) -> list[Message]:
        while True:
            try:
                return await self.history.fetch(RECENT_MESSAGES + 1)
            except BrokerUnavailableError:
                if not self._is_stopgap_reading:
                    raise
            self._loader.extend_deadline()
            await asyncio.sleep(RETRY_INTERVAL)

    async def _follow_without_history(self) -> None:
        await asyncio.sleep(STOPGAP_DELAY)

        # 1. Read up to the room's end. Unlike a silent follower, this shows that the node serves the room.
        state = self._loader.create_stopgap_state()
        start: datetime | Message = datetime.now(UTC) - STOPGAP_PERIOD
        async with aclosing(
            self.room.messages(start, follow=False, on_rejected=self._reporter.report_rejection)
        ) as messages:
            async for message in messages:
                state.add(message)
                start = message

        # 2. Notify of those messages, and of all that follow. Start over if the node restarts and refuses to continue.
        self._loader.replace_state(state)
        self.error = None
        self._changes.notify()
        refused = asyncio.Event()
        self._is_stopgap_reading = True
        try:
            await wait_first(
                self._read_into_stand_in(state, start, refused.set), wait_until_history_is_refused(self.room, refused)
            )
        finally:
            self._is_stopgap_reading = False

    async def _read_into_stand_in(
        self, state: RoomState, start: datetime | Message, on_refused: Callable[[], None]
    ) -> None:
        end = state.position
        async with aclosing(follow_messages(self.room, start, self._reporter.report_rejection, on_refused)) as messages:
            async for message in messages:
                if state.position == end:  # after a restore, the first new message may look as if it was read
                    self._preferences.rewind(self.room.id, Position(message.position.sequence - 1, sys.maxsize))
                state.add(message)
                self._changes.notify()

    def _remember(self, message: Message) -> None:
        self.recent.add(message)

    def _reset_state(self, end: Position) -> None:
        self._loader.load(end)

    def summarize(self) -> Summary:
        """Return the state's summary, and have the session woken when that expires."""
        summary = self.state.summarize()
        self._changes.notify_in(summary.expires_at - time.time())
        is_idle = self._advancer is None or self._advancer.done()
        if is_idle and self._is_due(summary.due_at):
            self._advancer = self._tasks.supervise(self._advance, f"advance {self.room.id}")
        return summary

    def _is_due(self, due_at: datetime | None) -> bool:
        if due_at is None or due_at > datetime.now(UTC):
            return False
        return self.state.has_items and self.room.role is not None and not self.room.archived

    async def _advance(self) -> None:
        """Apply the deadlines that have passed, once it is certain that no message that came in time is unread."""
        problem = None
        has_waited = False
        while self._is_due(self.state.items.due_at):
            items = self.state.items
            started_at = datetime.now(UTC)
            try:
                await catch_up(self.room, items, self._reporter.report_rejection)
            except UnibusError as error:  # or a server could hide a missed heartbeat by refusing this request
                problem = self._warnings.explain(error)
                self.error = problem
                self._changes.notify()
                await asyncio.sleep(RETRY_INTERVAL)
                continue
            was_outage = problem or (datetime.now(UTC) - started_at).total_seconds() > MIN_OUTAGE
            if has_waited or not was_outage:
                items.advance(started_at)
                break
            has_waited = True
            await asyncio.sleep(OUTAGE_GRACE)
        if self.error == problem:
            self.error = None
        self._changes.notify()

    def save(self) -> None:
        """Put the state into the preferences if it has changed, so that it outlasts this launch."""
        self._loader.save()

    def _on_rejected(self, rejection: RejectedFrame) -> None:
        self._reporter.report_rejection(rejection)
        if "discontinuity" in rejection.error.extra and self.last.sequence >= rejection.sequence:
            return  # an old page has crossed it, and the messages that follow it are still stored
        if isinstance(rejection.error, BusRestoredError):  # new messages may get the positions of the lost ones
            self.recent.drop_lost(rejection.sequence)
            self._reset_state(Position(rejection.sequence - 1, sys.maxsize))
