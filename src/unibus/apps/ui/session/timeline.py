"""Adds what a page needs to a room's feed: its counters, older and latest messages, the search and deletions."""

import secrets
import time
from functools import partial

from unibus import Client, Event, Message, Position, Room, RoomChange
from unibus.apps._rendering.summary import plain_text
from unibus.apps.pager.changes import Changes
from unibus.apps.pager.preferences.file import Preferences
from unibus.apps.pager.preferences.read_marks import START
from unibus.apps.pager.preferences.settings import DEFAULT_BACKUP_MINUTES
from unibus.apps.pager.rooms.feed import RECENT_BYTES, RoomFeed
from unibus.apps.pager.rooms.history import PAGE_SIZE, SEARCH_PAGE_SIZE
from unibus.apps.pager.rooms.kinds import is_incoming
from unibus.apps.pager.rooms.state import Summary
from unibus.apps.ui.session.cards import CardStates
from unibus.apps.ui.session.jobs import RoomQueues
from unibus.apps.ui.session.latest import LatestMessages
from unibus.apps.ui.session.trust import Warnings
from unibus.apps.ui.views.local_keys import LocalKeys
from unibus.apps.ui.views.messages import drop_earlier_pings
from unibus.apps.ui.views.state import DeletionView, RoomView

MAX_PING_PAGES = 4  # of `SEARCH_PAGE_SIZE`, which is more than a day of a ping every two minutes
MAX_SEARCHED = 5_000  # messages per request
MAX_REMEMBERED_DELETIONS = 100


class RoomTimeline(RoomFeed):
    """A room as the user's pages show it."""

    def __init__(
        self,
        client: Client,
        room: Room,
        preferences: Preferences,
        warnings: Warnings,
        changes: Changes,
        max_bytes: int = RECENT_BYTES,
    ) -> None:
        super().__init__(client, room, preferences, warnings, changes, max_bytes)
        self.cards = self._create_cards()
        self.latest = LatestMessages(room, self._reporter.report_rejection)
        self.queues = RoomQueues(room)
        self._room_changes: list[RoomChange] = []
        self._timeline = secrets.token_hex(8)  # changes when pages must discard the messages that they have
        self._deleted: list[DeletionView] = []  # since `_timeline` changed; pages remove these messages
        self._counted: Summary | None = None
        self._unread_count = 0

    async def close(self) -> None:
        """Stop reading and sending."""
        await super().close()
        await self.latest.close()
        await self.queues.close()

    def on_deleted(self, event: Event) -> None:
        """Remove a deleted message here and from open pages."""
        self.recent.drop_deleted()
        self._counted = None
        self._deleted.append(DeletionView(sender=event.user_id or "", id=event.message_id or ""))
        if len(self._deleted) > MAX_REMEMBERED_DELETIONS:
            self._reset_pages()

    def on_joined(self) -> None:
        """Remove the messages that were deleted while the user was no member, of which no event tells."""
        self.recent.drop_deleted()
        self._counted = None
        self._reset_pages()

    def _reset_pages(self) -> None:
        self._deleted = []
        self._timeline = secrets.token_hex(8)

    @property
    def is_abandoned(self) -> bool:
        """Whether this is a direct room whose other user has left, declined or been revoked. They can never return."""
        return self.room.is_direct and len(self.room.members) + len(self.room.invited) == 1

    def view(self, local: LocalKeys) -> RoomView:
        """Describe the room."""
        summary = self.summarize()
        read = self._preferences.read_marks.read_position(self.room.id)
        if summary is not self._counted:
            unread = self.recent.list_after(read)
            self._unread_count = sum(is_incoming(message, self.user_id) for message in unread)
            self._counted = summary
        snoozes = [
            snooze
            for snooze in self._preferences.notifications.list_snoozes(time.time())
            if snooze.room == self.room.id
        ]
        for snooze in snoozes:
            self._changes.notify_in(snooze.until - time.time())
        return RoomView(
            id=self.room.id,
            name=self.room.name,
            label=self.label,
            direct=self.room.is_direct,
            abandoned=self.is_abandoned,
            role=self.room.role,
            archived=self.room.archived,
            head=self.room.change_count,
            members=len(self.room.members),
            own_host=local.own_host,
            other_hosts=local.list_other_hosts(self.room),
            former_hosts=local.list_former_hosts(self.room),
            gateway=local.gateway.id if local.gateway else None,
            heartbeat=local.is_heartbeat_room(self.room),
            loaded=self.is_loaded or not self.room.role,
            error=self.error,
            timeline=f"{self._timeline}-{self.recent.lost_count}",
            deleted=self._deleted,
            last=str(self.last),
            read=str(read),
            unread=max(self._unread_count, summary.unread),  # the former includes repeats, but only the recent ones
            important=summary.important,
            mentions=self._count_mentions(summary),
            level=self._preferences.notifications.level(self.room.id),
            backup_minutes=self._preferences.notifications.backup_minutes.get(self.room.id, DEFAULT_BACKUP_MINUTES),
            snoozes=snoozes,
            items=summary.version,
            loading_items=self.room.role is not None and not summary.has_items and not self.error,
            has_open_items=bool(summary.waiting),
        )

    def _count_mentions(self, summary: Summary) -> int:
        messages = (entry.message for entry in summary.news["mention"])
        return sum(not (message.question or self._preferences.read_marks.has_read(message)) for message in messages)

    async def older(self, before: Position | None) -> tuple[list[Message], bool]:
        """Return the page before a position, or the latest one, and whether there may be older messages.

        Where frequent pings would fill a page, it leaves out the earlier ones and reaches further back.
        """
        page = await self._read_older(before)
        has_older = self.history.is_full(page)
        for _ in range(MAX_PING_PAGES):
            shown = drop_earlier_pings(page)
            if not has_older or self.history.is_full(shown, PAGE_SIZE // 2):
                break
            earlier = await self.history.fetch(SEARCH_PAGE_SIZE, page[0].position)
            has_older = self.history.is_full(earlier, SEARCH_PAGE_SIZE)
            page = drop_earlier_pings(earlier + shown)
        return page[-PAGE_SIZE:], has_older or len(page) > PAGE_SIZE

    async def _read_older(self, before: Position | None) -> list[Message]:
        cached = [message for message in self.recent if before is None or message.position < before]
        if len(cached) >= PAGE_SIZE or self.recent.covers(START):
            return cached[-PAGE_SIZE:]
        return await self.history.fetch(PAGE_SIZE, before)

    async def search(self, query: str, before: Position | None) -> tuple[list[Message], int, Position | None]:
        """Find messages with all words of `query`, newest first. Also return how many were read and where to resume."""
        words = query.casefold().replace("’", "'").split()  # phones curl apostrophes
        matches = []
        searched = 0
        while True:
            page = await self.history.fetch(SEARCH_PAGE_SIZE, before)
            for message in reversed(page):
                before = message.position
                searched += 1
                text = f"{message.handle} {message.source or ''} {plain_text(message)}".casefold().replace("’", "'")
                if all(word in text for word in words):
                    matches.append(message)
                if self.history.is_full(matches) or searched == MAX_SEARCHED:
                    return matches, searched, before
            if not self.history.is_full(page, SEARCH_PAGE_SIZE):
                return matches, searched, None

    async def changes(self) -> list[RoomChange]:
        """Return all changes to the room, fetching only the new ones."""
        known = self._room_changes
        self._room_changes = known + await self.room.changes(len(known))
        return self._room_changes

    def _create_cards(self) -> CardStates:
        return CardStates(self.room, partial(self.history.newer, limit=SEARCH_PAGE_SIZE))

    def _remember(self, message: Message) -> None:
        super()._remember(message)
        self.latest.add(message)

    def _reset_state(self, end: Position) -> None:
        super()._reset_state(end)
        self.latest.clear()
        self.latest.position = self.last
        self.cards = self._create_cards()
