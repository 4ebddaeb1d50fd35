"""Follows one room. Only its latest messages are kept, so memory depends on neither its size nor its rate."""

import asyncio
import math
import secrets
import sys
import time
from collections import deque
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing, suppress
from datetime import UTC, datetime
from functools import partial

from unibus import Blob, Client, Event, Message, Position, RejectedFrame, Room, RoomChange, UnibusError
from unibus._errors import UnreachableError
from unibus._util.tasks import cancel_tasks, retrieve_exception
from unibus.apps.ui.items import RoomItems
from unibus.apps.ui.notifications.unread import Unread
from unibus.apps.ui.preferences import START, Preferences
from unibus.apps.ui.trust import Warnings
from unibus.apps.ui.views.messages import is_incoming, plain_text
from unibus.apps.ui.views.state import DeletionView, RoomView
from unibus.errors import BusRestoredError, InvalidInputError, LimitReachedError, NotFoundError, UnknownUserError

PAGE_SIZE = 50
RETRY_INTERVAL = 2.0  # seconds
RECENT_MESSAGES = 100
RECENT_BYTES, HOSTED_RECENT_BYTES = 16 * 2**20, 128 * 1024  # every hosted user has a copy of each room
SEARCH_PAGE_SIZE = 250
PAGE_EXTRA_BYTES = 2**20  # more than a frame, so that a full page never fits into the recent messages
MAX_SEARCHED = 5_000  # messages per request
MAX_REMEMBERED_DELETIONS = 100
MAX_SENDS = 32  # in flight; they outlast their requests, so no limit on those bounds them
SCAN_SLICE, SCAN_PAUSE = 0.01, 0.02  # seconds for which the scan of unread history works and rests in turn


class RoomFeed:
    """A room's recent messages and this user's sends. It runs from creation until `close`."""

    def __init__(
        self,
        client: Client,
        room: Room,
        preferences: Preferences,
        warnings: Warnings,
        on_change: Callable[[], None],
        max_bytes: int = RECENT_BYTES,
    ) -> None:
        self.room = room
        self.items = RoomItems(room, client.user_id, partial(self.newer, limit=SEARCH_PAGE_SIZE))
        self.unread = Unread(client, room, preferences, self.items, max_bytes)
        self.error: str | None = None
        self.last_upload: Blob | None = None
        self._client = client
        self._preferences = preferences
        self._warnings = warnings
        self._on_change = on_change
        self._recent: deque[Message] = deque()
        self._max_bytes = max_bytes
        self._page_bytes = max_bytes + PAGE_EXTRA_BYTES
        self._recent_bytes = 0
        self._recent_after = START  # `_recent` has every message after this position
        self._last_evicted = START
        self._changes: list[RoomChange] = []
        self._deleted: list[DeletionView] = []  # since `_timeline` changed; pages remove these messages
        self._sends: set[asyncio.Task[Position]] = set()
        self._loaded = False
        self._timeline = secrets.token_hex(8)  # changes when pages must discard the messages that they have
        self._tasks = [asyncio.create_task(self._run(), name=f"feed {room.id}")]
        self._items_loader: asyncio.Task[None] | None = None
        self._saved_at: Position | None = None

    async def close(self) -> None:
        """Stop reading and sending."""
        await cancel_tasks(self._items_loader, *self._tasks, *self._sends)

    @property
    def last(self) -> Position:
        """The position of the latest message."""
        return self._recent[-1].position if self._recent else self._last_evicted

    async def _run(self) -> None:
        while True:
            try:
                if self.room.role:
                    await self._follow()
            except UnknownUserError:
                return  # a revocation is permanent
            except UnibusError as error:
                self._warnings.report(error, self.room.name)
                self.error = self._warnings.explain(error) if self.room.role else None
                self._on_change()
            await asyncio.sleep(RETRY_INTERVAL)

    async def _follow(self) -> None:
        if not self._loaded:
            for message in await self.history(RECENT_MESSAGES + 1):
                self._remember(message)
            self.unread.rewind(self.last)
            for message in self._recent:
                self._apply(message, stored=True)
            self._tasks.append(asyncio.create_task(self._scan(self._recent_after), name=f"scan {self.room.id}"))
            self._start_loading_items()
        self._loaded, self.error = True, None
        self._on_change()
        start = self._recent[-1] if self._recent else self._last_evicted
        async with aclosing(self.room.messages(start, on_rejected=self._on_rejected)) as messages:
            async for message in messages:
                self._remember(message)
                self._apply(message)
                self._on_change()

    async def _scan(self, end: Position) -> None:
        """Read the unread history up to `end`, to find mentions and urgent alerts. Pages go first."""
        older, position = Unread(self._client, self.room, self._preferences, self.items, self._max_bytes), START
        while (position := max(position, self.unread.read)) < end and self.room.role:
            await asyncio.sleep(RETRY_INTERVAL)
            if self.unread.level == "none":
                continue
            await self.items.attempted.wait()  # or repeats would displace the message that they repeat
            with suppress(UnibusError):  # `_run` meets and reports the same error
                async with aclosing(self.room.messages(position, follow=False, on_rejected=self._on_rejected)) as rest:
                    pause_at = time.monotonic() + SCAN_SLICE
                    async for message in rest:
                        if message.position > end or self.unread.read >= end:
                            break
                        older.add(message, stored=True)
                        position = message.position
                        if time.monotonic() > pause_at:
                            await asyncio.sleep(SCAN_PAUSE)
                            pause_at = time.monotonic() + SCAN_SLICE
                position = end
        await self.items.attempted.wait()  # no cursor may pass the messages that wait for this
        self.unread.prepend(older)
        self._on_change()

    def _start_loading_items(self) -> None:
        async def load() -> None:
            if self.room.id not in self._preferences.open_items and not self.is_recent(START):
                await asyncio.sleep(RETRY_INTERVAL)  # pages go first, since the first search can take seconds
            while self.room.role and not self.items.complete:
                try:
                    await self.items.load_open(self._preferences.open_items.get(self.room.id))
                except UnibusError as error:  # `_run` meets and reports the same error
                    if isinstance(error, InvalidInputError):  # not from this version
                        self._preferences.open_items.pop(self.room.id, None)
                    self.items.attempted.set()
                    await asyncio.sleep(RETRY_INTERVAL)
            self._on_change()

        if self._items_loader is not None:
            self._items_loader.cancel()
        self._items_loader = asyncio.create_task(load(), name=f"open items {self.room.id}")
        self._items_loader.add_done_callback(lambda _: self.items.attempted.set())

    def save_items(self) -> None:
        """Put the ids of the open items into the preferences, so that they outlast this launch."""
        if self.items.complete and self._saved_at != self.items.state.position:
            self._saved_at = self.items.state.position
            self._preferences.open_items[self.room.id] = self.items.state.save(datetime.now(UTC))

    def _apply(self, message: Message, *, stored: bool = False) -> None:
        confirms_own_answer = self.items.add(message)
        if not confirms_own_answer:
            self.unread.add(message, stored=stored)

    def _remember(self, message: Message) -> None:
        self._recent.append(message)
        self._recent_bytes += message.footprint
        while len(self._recent) > (1 if self._recent_bytes > self._max_bytes else RECENT_MESSAGES):
            self._recent_after = self._last_evicted = self._recent[0].position
            self._recent_bytes -= self._recent.popleft().footprint

    def _on_rejected(self, rejection: RejectedFrame) -> None:
        self._warnings.report(rejection.error, self.room.name)
        if isinstance(rejection.error, LimitReachedError):
            self._warnings.add(f"{self.room.name} loads slowly", "Tell the room's owner.", rejection.error)
        if isinstance(rejection.error, BusRestoredError):  # new messages may get the positions of the lost ones
            while self._recent and self.last.sequence >= rejection.sequence:
                self._recent_bytes -= self._recent.pop().footprint
                self._timeline = secrets.token_hex(8)
            self._recent_after = min(self._recent_after, Position(rejection.sequence, 0))
            self._last_evicted = self._last_evicted if self._last_evicted.sequence < rejection.sequence else START
            self.unread.rewind(Position(rejection.sequence - 1, sys.maxsize))
            self.items.reset()
            for message in self._recent:
                self.items.add(message)
            self._start_loading_items()
        self._on_change()

    def on_deleted(self, event: Event) -> None:
        """Remove a deleted message here and from open pages."""
        for message in [message for message in self._recent if message.deleted]:
            self._recent.remove(message)
        self._recent_bytes = sum(message.footprint for message in self._recent)
        self._deleted.append(DeletionView(sender=event.user_id or "", id=event.message_id or ""))
        if len(self._deleted) > MAX_REMEMBERED_DELETIONS:
            self._deleted, self._timeline = [], secrets.token_hex(8)

    def view(self) -> RoomView:
        """Describe the room."""
        user = self._client.user_id
        read, important = self.unread.read, self.unread.count_important()
        unread = sum(message.position > read and is_incoming(message, user) for message in self._recent)
        return RoomView(
            id=self.room.id,
            name=self.room.name,
            label=self.unread.label,
            direct=self.room.is_direct,
            role=self.room.role,
            archived=self.room.archived,
            head=self.room.change_count,
            members=len(self.room.members),
            hosts=sorted(hosts := {*self.room.hosts.values()}),
            former_hosts=sorted({*self.room.former_hosts.values()} - hosts),
            loaded=self._loaded or not self.room.role,
            error=self.error,
            timeline=self._timeline,
            deleted=self._deleted,
            last=str(self.last),
            read=str(read),
            unread=max(unread, important),
            important=important,
            level=self.unread.level,
            items=self.items.version(),
        )

    def is_recent(self, position: Position) -> bool:
        """Return whether all messages after `position` are in memory. A former member can read no others."""
        return position >= self._recent_after or not self.room.role

    def is_full(self, page: list[Message], limit: int = PAGE_SIZE) -> bool:
        """Return whether a page has reached its limit in messages or in bytes."""
        return len(page) >= limit or sum(message.footprint for message in page) >= self._page_bytes

    async def older(self, before: Position | None) -> list[Message]:
        """Return the page before a position, or the latest one. It is full unless nothing is older."""
        cached = [message for message in self._recent if before is None or message.position < before]
        if len(cached) >= PAGE_SIZE or self.is_recent(START):
            return cached[-PAGE_SIZE:]
        return await self.history(PAGE_SIZE, before)

    async def newer(self, after: Position, limit: int = PAGE_SIZE) -> list[Message]:
        """Return the messages that follow a position: all if they are in memory, and otherwise one page."""
        if self.is_recent(after):
            return [message for message in self._recent if message.position > after]
        page = []
        async with aclosing(
            self.room.messages(after, follow=False, limit=limit, on_rejected=self._on_rejected)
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

    async def _pages_back_from(self, near: Position, *, exhaustive: bool) -> AsyncGenerator[list[Message], None]:
        yield list(self._recent)
        before = Position(near.sequence, near.offset + 1)
        yield await self.history(1, before)
        while page := await self.history(SEARCH_PAGE_SIZE, before):
            yield page
            if not exhaustive:
                return
            before = page[0].position

    async def search(self, query: str, before: Position | None) -> tuple[list[Message], int, Position | None]:
        """Find messages with all words of `query`, newest first. Also return how many were read and where to resume."""
        words, matches, searched = query.casefold().replace("’", "'").split(), [], 0  # phones curl apostrophes
        while True:
            page = await self.history(SEARCH_PAGE_SIZE, before)
            for message in reversed(page):
                before, searched = message.position, searched + 1
                text = f"{message.handle} {plain_text(message)}".casefold().replace("’", "'")
                if all(word in text for word in words):
                    matches.append(message)
                if self.is_full(matches) or searched == MAX_SEARCHED:
                    return matches, searched, before
            if not self.is_full(page, SEARCH_PAGE_SIZE):
                return matches, searched, None

    async def changes(self) -> list[RoomChange]:
        """Return all changes to the room, fetching only the new ones."""
        known = self._changes
        self._changes = known + await self.room.changes(len(known))
        return self._changes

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
        sender, upload = self.room.idempotent_sender(), self.last_upload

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
