"""Reads a room's messages page by page: from memory where they are recent, and otherwise from the node."""

from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing

from unibus import Message, Position, RejectedFrame, Room
from unibus.apps.pager.rooms.recent import RecentMessages
from unibus.client.messages import ignore_expiry
from unibus.errors import NotFoundError

PAGE_SIZE = 50
SEARCH_PAGE_SIZE = 250
PAGE_EXTRA_BYTES = 2**20  # more than a frame, so that a full page never fits into the recent messages


class RoomHistory:
    """The pages of one room."""

    def __init__(self, room: Room, recent: RecentMessages, on_rejected: Callable[[RejectedFrame], None]) -> None:
        self._room = room
        self.recent = recent
        self._page_bytes = recent.max_bytes + PAGE_EXTRA_BYTES
        self._on_rejected = on_rejected

    def is_full(self, page: list[Message], limit: int = PAGE_SIZE) -> bool:
        """Return whether a page has reached its limit in messages or in bytes."""
        return len(page) >= limit or sum(message.footprint for message in page) >= self._page_bytes

    async def newer(self, after: Position, limit: int = PAGE_SIZE) -> list[Message]:
        """Return the messages that follow a position: all if they are in memory, and otherwise one page."""
        if self.recent.covers(after):
            return self.recent.list_after(after)
        page = []
        messages = self._room.messages(after, follow=False, limit=limit, on_rejected=ignore_expiry(self._on_rejected))
        async with aclosing(messages):
            async for message in messages:
                page.append(message)
                if self.is_full(page, limit):
                    break
        return page

    async def fetch(self, limit: int, before: Position | None = None) -> list[Message]:
        """Fetch stored messages, oldest first. The page is full unless nothing is older."""
        rejections: list[RejectedFrame] = []
        page = await self._room.history(limit, before, on_rejected=rejections.append, max_bytes=self._page_bytes)
        for rejection in rejections:
            self._on_rejected(rejection)
        if rejections and page and not self.is_full(page, limit):  # a flood must not hide the older messages
            return await self.fetch(limit - len(page), page[0].position) + page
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
        yield list(self.recent)
        before = Position(near.sequence, near.offset + 1)
        yield await self.fetch(1, before)
        while page := await self.fetch(SEARCH_PAGE_SIZE, before):
            yield page
            if not exhaustive:
                return
            before = page[0].position
