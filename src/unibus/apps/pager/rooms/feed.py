"""Follows one room. Only its latest messages are kept, so memory depends on neither its size nor its rate.

A node may need many minutes before it serves a room's history. Meanwhile a *stopgap* reader follows the room from a few
minutes ago, so that new alerts notify. Its state is never saved: once the history arrives, the room is loaded as usual.
"""

import asyncio
import logging
import math
import sys
import time
from collections import deque
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import Protocol

from unibus import Blob, Client, Message, Position, RejectedFrame, Room, UnibusError
from unibus._errors import BrokerUnavailableError, SealedKeyInvalidError, UnreachableError
from unibus._util.tasks import cancel_tasks, retrieve_exception, wait_first
from unibus.apps.pager.changes import Changes
from unibus.apps.pager.preferences.file import Preferences
from unibus.apps.pager.preferences.read_marks import START
from unibus.apps.pager.rooms.loading import (
    catch_up,
    load_items,
    read_backlog,
    read_saved,
    wait_until_history_is_refused,
)
from unibus.apps.pager.rooms.state import RoomState, Summary
from unibus.client._attention.alerts import stored_at
from unibus.client._attention.loading import fetch_messages
from unibus.client.messages import ignore_expiry
from unibus.client.room import follow_messages, verify_room_key
from unibus.errors import BusRestoredError, LimitReachedError, NotFoundError, UnknownUserError

PAGE_SIZE = 50
RETRY_INTERVAL = 2.0  # seconds
MIN_OUTAGE = 5.0  # seconds; a read that takes longer has waited for the bus
OUTAGE_GRACE = 20.0  # seconds in which senders can ping after an outage, before they are overdue
MAX_LOAD_TIME = 600.0  # seconds for a room's open items, without which no missed heartbeat is noticed
MAX_REFUSED_LOAD_TIME = 3600.0  # the same, while the node keeps refusing the history or asks to wait for it
STOPGAP_DELAY = 5.0  # seconds for the history to arrive, before the stopgap reader starts
STOPGAP_PERIOD = timedelta(minutes=10)  # nats-server indexes this much of its store before it accepts clients
RECENT_MESSAGES = 100
RECENT_BYTES = 16 * 2**20
HOSTED_RECENT_BYTES = 128 * 1024  # smaller, because every hosted user has a copy of each room
SEARCH_PAGE_SIZE = 250
PAGE_EXTRA_BYTES = 2**20  # more than a frame, so that a full page never fits into the recent messages
MAX_SENDS = 32  # in flight; they outlast their requests, so no limit on those bounds them
_log = logging.getLogger(__name__)


class WarningSink(Protocol):
    """Shows the user what went wrong while a room was read."""

    def report(self, error: UnibusError, room: str = "") -> None:
        """Warn if the error means that the server or a sender cannot be trusted."""

    def add(self, title: str, advice: str, error: UnibusError) -> None:
        """Warn in any case."""

    def explain(self, error: UnibusError) -> str:
        """Describe an error to this user."""


class RoomFeed:
    """A room's reader, its recent messages and this user's sends. It runs from creation until `close`.

    Attributes:
        label: The room's name, made unique among the user's rooms.
        user_id: That of the user who reads it.
        state: Has every message up to `last`. At first it is a stand-in, which knows only the recent ones.
        watched_until: Until when someone is at a tab that shows new messages, on the monotonic clock.
        is_loaded: Whether the recent messages have been read.
        lost_count: How many of the recent messages a restore of the server has removed.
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
        self.state = RoomState(client, room, preferences, max_bytes, START)
        self.watched_until = 0.0
        self.error: str | None = None
        self.key_problem: str | None = None
        self.blocked_at = 0.0
        self.last_upload: Blob | None = None
        self._client = client
        self._preferences = preferences
        self._warnings = warnings
        self._changes = changes
        self._recent: deque[Message] = deque()
        self._max_bytes = max_bytes
        self._page_bytes = max_bytes + PAGE_EXTRA_BYTES
        self._recent_bytes = 0
        self._recent_after = START  # `_recent` has every message after this position
        self._last_evicted = START
        self._sends: set[asyncio.Task[Position]] = set()
        self.is_loaded = False
        self.lost_count = 0
        self._load_deadline = math.inf  # on the monotonic clock
        self._loading_since: float | None = None  # likewise; None once the open items are loaded
        self._reader = asyncio.create_task(self._run(self._follow), name=f"feed {room.id}")
        self._stopgap: asyncio.Task[None] | None = None
        self._is_stopgap_reading = False
        self._loader: asyncio.Task[None] | None = None
        self._advancer: asyncio.Task[None] | None = None
        self._saved: Summary | None = None

    async def close(self) -> None:
        """Stop reading and sending."""
        await cancel_tasks(self._loader, self._advancer, self._reader, self._stopgap, *self._sends)

    @property
    def last(self) -> Position:
        """The position of the latest message."""
        return self._recent[-1].position if self._recent else self._last_evicted

    @property
    def is_following(self) -> bool:
        """Whether `state` gets the new messages, even if the history has not arrived."""
        return self.is_loaded or self._is_stopgap_reading

    @property
    def is_failing(self) -> bool:
        """Whether alerts may be missed, because the room cannot be read or its open items do not load."""
        is_stalled = not self.state.has_items and time.monotonic() > self._load_deadline
        return bool(self.error or (self.room.role and is_stalled))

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

    def find_recent(self, message_id: str) -> Message | None:
        """Return a message if it is among the latest, which are in memory."""
        return next((message for message in self._recent if message.id == message_id), None)

    async def _run(self, follow: Callable[[], Awaitable[None]]) -> None:
        while True:
            try:
                if self.room.role:
                    await follow()
            except UnknownUserError:
                return  # a revocation is permanent
            except UnibusError as error:
                self._warnings.report(error, self.room.name)
                self.error = self._warnings.explain(error) if self.room.role else None
                self._changes.notify()
            except Exception as error:  # noqa: BLE001 - nobody would notice that alerts have stopped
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
        start = self._recent[-1] if self._recent else self._last_evicted
        async with aclosing(follow_messages(self.room, start, self._on_rejected, on_refused)) as messages:
            async for message in messages:
                self._remember(message)
                self.state.add(message)
                self._changes.notify()

    async def _unload(self) -> None:
        """Start again as at a launch. The known items stay for their reminders, but may now miss some messages."""
        self.is_loaded = False
        self.state.has_items = False
        self._extend_load_deadline()
        self._changes.notify()
        await cancel_tasks(self._loader, self._advancer)

    async def _load_recent(self) -> None:
        """Read the latest messages, and start loading the state. The stopgap reader runs until this has succeeded."""
        if self._stopgap is None:
            self._stopgap = asyncio.create_task(self._run(self._follow_without_history), name=f"stopgap {self.room.id}")
        messages = await self._wait_for_history()
        await cancel_tasks(self._stopgap)
        self._stopgap = None
        self._recent.clear()
        self._recent_bytes = 0
        self._recent_after = START
        self._last_evicted = START
        for message in messages:
            self._remember(message)
        self._reset_state(self.last)

    async def _wait_for_history(self) -> list[Message]:
        while True:
            try:
                return await self.history(RECENT_MESSAGES + 1)
            except BrokerUnavailableError:
                if not self._is_stopgap_reading:
                    raise
            self._extend_load_deadline()
            await asyncio.sleep(RETRY_INTERVAL)

    async def _follow_without_history(self) -> None:
        await asyncio.sleep(STOPGAP_DELAY)

        # 1. Read up to the room's end. Unlike a silent follower, this shows that the node serves the room.
        state = RoomState(self._client, self.room, self._preferences, self._max_bytes, START)
        state.items = self.state.items
        state.holds_series = False  # a repeated notification is better than a missed one
        start: datetime | Message = datetime.now(UTC) - STOPGAP_PERIOD
        async with aclosing(self.room.messages(start, follow=False, on_rejected=self._report)) as messages:
            async for message in messages:
                state.add(message)
                start = message

        # 2. Notify of those messages, and of all that follow. Start over if the node restarts and refuses to continue.
        self._replace_state(state)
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
        async with aclosing(follow_messages(self.room, start, self._report, on_refused)) as messages:
            async for message in messages:
                if state.position == end:  # after a restore, the first new message may look as if it was read
                    self._preferences.rewind(self.room.id, Position(message.position.sequence - 1, sys.maxsize))
                state.add(message)
                self._changes.notify()

    def _replace_state(self, stand_in: RoomState) -> None:
        if self._loader is not None:
            self._loader.cancel()
        stand_in.inherited_ids = self.state.unread_ids
        self.state = stand_in
        self._extend_load_deadline()

    def _extend_load_deadline(self) -> None:
        """Allow more time for the open items, but not for ever, or a server could hide a missed heartbeat."""
        now = time.monotonic()
        self._loading_since = self._loading_since or now
        self._load_deadline = min(now + MAX_LOAD_TIME, self._loading_since + MAX_REFUSED_LOAD_TIME)

    def _reset_state(self, end: Position) -> None:
        """Forget what came after `end`, and use a stand-in until the whole state is loaded."""
        self._preferences.rewind(self.room.id, end)
        create_state = partial(RoomState, self._client, self.room, self._preferences, self._max_bytes, self.last)
        self._replace_state(create_state())
        if self._recent and not self.is_recent(START):
            self.state.report_rate.quiet_since = stored_at(self._recent[0])
        for message in self._recent:
            self.state.add(message)
        self._loader = asyncio.create_task(self._load_state(create_state), name=f"load {self.room.id}")

    async def _load_state(self, create_state: Callable[[RoomState], RoomState]) -> None:
        if self.room.id not in self._preferences.cache.open_items and not self.is_recent(START):
            await asyncio.sleep(RETRY_INTERVAL)  # pages go first, since the first search can take seconds
        while True:
            if self.room.role and not self.state.has_items:
                await self._attempt(self._load_items())
            if self.room.role and not self.state.has_unread:
                await self._attempt(self._load_unread(create_state(self.state)))
            if self.state.complete:
                return
            await asyncio.sleep(RETRY_INTERVAL)

    async def _attempt(self, step: Awaitable[None]) -> None:
        """Run a step of loading. Its failure must neither stop the other step nor hold an alert back."""
        try:
            await step
        except BrokerUnavailableError:
            if not self.state.has_items:
                self._extend_load_deadline()
        except UnibusError as error:
            self._warnings.report(error, self.room.name)
        except Exception:  # noqa: BLE001 - nobody would notice that alerts are held back
            _log.exception("internal error while loading a room")
        self.state.holds_series = False  # a repeated notification is better than a missed one
        self._changes.notify()

    async def _load_items(self) -> None:
        items = await load_items(self.room, self._preferences)
        while page := await self.newer(items.position, SEARCH_PAGE_SIZE):  # the reader has moved on meanwhile
            for message in page:
                items.add(message)
        self.state.adopt_items(items)
        self._loading_since = None

    async def _restore_unread(self, state: RoomState) -> None:
        """Apply the messages that the last launch left unread, and move `state` to where reading continues."""
        position = self._preferences.read_marks.read_position(self.room.id)
        saved = read_saved(self.room, self._preferences)
        if saved is not None and saved.position > position:
            wanted = {item for item in saved.messages if item > position} | {saved.position}
            recent = {message.position: message for message in self._recent if message.position in wanted}
            messages = [*await fetch_messages(self.room, wanted - recent.keys(), self._report), *recent.values()]
            # After a restore of the server, other messages can have these positions.
            if messages and messages[-1].id == saved.id:
                position = saved.position
                for message in messages:
                    if message.position in saved.messages:
                        state.add(message)
        state.position = position

    async def _load_unread(self, state: RoomState) -> None:
        """Apply every message that may be unread to a new state, which then replaces the stand-in."""
        await self._restore_unread(state)
        while not self.is_recent(state.position):
            backlog_end = self._recent_after  # the reader moves it on meanwhile
            async with aclosing(read_backlog(self.room, state.position, state.items, self._report)) as backlog:
                async for message in backlog:
                    if message.position > backlog_end:
                        break
                    state.add(message)
            state.position = backlog_end
        for message in self._recent:
            if message.position > state.position:
                state.add(message)
        state.finish_loading()
        self.state = state

    def summarize(self) -> Summary:
        """Return the state's summary, and have the session woken when that expires."""
        summary = self.state.summarize()
        self._changes.notify_in(summary.expires_at - time.time())
        is_idle = self._advancer is None or self._advancer.done()
        if is_idle and self._is_due(summary.due_at):
            self._advancer = asyncio.create_task(self._advance(), name=f"advance {self.room.id}")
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
                await catch_up(self.room, items, self._report)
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
        if not self.state.complete:
            return
        summary = self.state.summarize()
        if summary is not self._saved:
            self.state.save(self._recent[-1].id if self._recent else "")
            self._saved = summary

    def _remember(self, message: Message) -> None:
        self._recent.append(message)
        self._recent_bytes += message.footprint
        while len(self._recent) > (1 if self._recent_bytes > self._max_bytes else RECENT_MESSAGES):
            self._recent_after = self._last_evicted = self._recent[0].position
            self._recent_bytes -= self._recent.popleft().footprint

    def _report(self, rejection: RejectedFrame) -> None:
        self._warnings.report(rejection.error, self.room.name)
        if isinstance(rejection.error, LimitReachedError):
            self._warnings.add(f"{self.room.name} loads slowly", "Tell the room's owner.", rejection.error)
        self._changes.notify()

    def _on_rejected(self, rejection: RejectedFrame) -> None:
        self._report(rejection)
        if "discontinuity" in rejection.error.extra and self.last.sequence >= rejection.sequence:
            return  # an old page has crossed it, and the messages that follow it are still stored
        if isinstance(rejection.error, BusRestoredError):  # new messages may get the positions of the lost ones
            while self._recent and self.last.sequence >= rejection.sequence:
                self._recent_bytes -= self._recent.pop().footprint
                self.lost_count += 1
            self._recent_after = min(self._recent_after, Position(rejection.sequence, 0))
            self._last_evicted = self._last_evicted if self._last_evicted.sequence < rejection.sequence else START
            self._reset_state(Position(rejection.sequence - 1, sys.maxsize))

    def drop_deleted(self) -> None:
        """Forget the recent messages that were deleted."""
        for message in [message for message in self._recent if message.deleted]:
            self._recent.remove(message)
        self._recent_bytes = sum(message.footprint for message in self._recent)

    def is_recent(self, position: Position) -> bool:
        """Return whether all messages after `position` are in memory. A former member can read no others."""
        return position >= self._recent_after or not self.room.role

    def is_full(self, page: list[Message], limit: int = PAGE_SIZE) -> bool:
        """Return whether a page has reached its limit in messages or in bytes."""
        return len(page) >= limit or sum(message.footprint for message in page) >= self._page_bytes

    async def newer(self, after: Position, limit: int = PAGE_SIZE) -> list[Message]:
        """Return the messages that follow a position: all if they are in memory, and otherwise one page."""
        if self.is_recent(after):
            return [message for message in self._recent if message.position > after]
        page = []
        async with aclosing(
            self.room.messages(after, follow=False, limit=limit, on_rejected=ignore_expiry(self._on_rejected))
        ) as rest:
            async for message in rest:
                page.append(message)
                if self.is_full(page, limit):
                    break
        return page

    async def history(self, limit: int, before: Position | None = None) -> list[Message]:
        """Fetch stored messages, oldest first. The page is full unless nothing is older."""
        rejections: list[RejectedFrame] = []
        page = await self.room.history(limit, before, on_rejected=rejections.append, max_bytes=self._page_bytes)
        for rejection in rejections:
            self._on_rejected(rejection)
        if rejections and page and not self.is_full(page, limit):  # a flood must not hide the older messages
            return await self.history(limit - len(page), page[0].position) + page
        return page

    async def find(self, message_id: str, near: Position, *, exhaustive: bool = False) -> Message:
        """Return the message with an id, if it is recent, at `near`, or before it: shortly, unless `exhaustive`."""
        async with aclosing(self._pages_back_from(near, exhaustive=exhaustive)) as pages:
            async for page in pages:
                for message in page:
                    if message.id == message_id:
                        return message
        raise NotFoundError("the message is not available: it was deleted, has expired, or is from before you joined")

    async def _pages_back_from(self, near: Position, *, exhaustive: bool) -> AsyncGenerator[list[Message]]:
        yield list(self._recent)
        before = Position(near.sequence, near.offset + 1)
        yield await self.history(1, before)
        while page := await self.history(SEARCH_PAGE_SIZE, before):
            yield page
            if not exhaustive:
                return
            before = page[0].position

    async def send(
        self,
        message_id: str,
        text: str,
        reply_to: Message | str | None,
        blob: str | None,
        *,
        content_type: str | None,
        attempted: bool,
    ) -> Position:
        """Send a message once, however often it is submitted. Sending continues if the page goes away.

        `attempted` means that the page has submitted it before, possibly to an earlier launch.
        """
        if len(self._sends) >= MAX_SENDS:
            raise UnreachableError("too many messages are waiting to be sent to this room: try again later")
        sender = self.room.idempotent_sender()
        upload = self.last_upload

        async def attempt() -> Position:
            if attempted:  # otherwise the id is new, and the first message need not wait for the room to be read
                await sender.load()
            if receipt := await sender.find(message_id, max_age=math.inf):  # a page may retry after a long sleep
                return receipt
            attachment = upload if upload and upload.id == blob else await self.room.blob(blob) if blob else None
            return await sender.send(
                message_id, text, content_type=content_type, reply_to=reply_to, attachment=attachment
            )

        self._sends.add(task := asyncio.create_task(attempt()))
        task.add_done_callback(retrieve_exception)
        task.add_done_callback(self._sends.discard)
        return await asyncio.shield(task)
