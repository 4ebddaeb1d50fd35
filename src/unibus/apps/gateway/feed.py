"""Reads several rooms as one sequence, in the order of their positions.

ntfy clients resume all their topics from one message id. Positions are bus-wide, so that loses nothing, provided that
no message is delivered before an earlier one in another room.
"""

import asyncio
from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from contextlib import AsyncExitStack, aclosing
from dataclasses import dataclass
from datetime import datetime

from unibus import Message, Position, RejectedFrame, Room
from unibus._util.tasks import cancel_tasks
from unibus.apps.gateway.events import START, Since
from unibus.client.messages import ignore_expiry
from unibus.errors import BusRestoredError

PASS_INTERVAL = 0.2  # seconds per room between passes; the server limits how often a user may start reading
OnRejected = Callable[[RejectedFrame], None]


@dataclass(frozen=True, slots=True)
class Feed:
    """Where to start in each room, and the latest position in any of them when the feed was opened."""

    starts: Mapping[Room, Position | datetime]
    end: Position

    async def messages(self, on_rejected: OnRejected, *, follow: bool) -> AsyncGenerator[Message]:
        """Yield the messages up to `end`, and with `follow` all later ones."""
        if len(self.starts) == 1:
            ((room, start),) = self.starts.items()
            source = room.messages(start, follow=follow, on_rejected=on_rejected)
        else:
            source = self._follow(on_rejected) if follow else _merge(self.starts, self.end, on_rejected)
        async with aclosing(source) as messages:
            async for message in messages:
                yield message

    async def _follow(self, on_rejected: OnRejected) -> AsyncGenerator[Message]:
        """Live readers can overtake each other, so they only report how far the next ordered pass may read."""
        starts = self.starts
        changed = asyncio.Event()
        latest: dict[str, Position] = {}  # by room id
        rewinds: list[Position] = []

        def notice_restore(rejection: RejectedFrame) -> None:
            if isinstance(rejection.error, BusRestoredError):  # from a disk snapshot, so positions are used again
                latest[rejection.room_id] = Position(rejection.sequence, -1)
                rewinds.append(latest[rejection.room_id])
                on_rejected(rejection)
                changed.set()

        async def watch(room: Room) -> None:
            try:
                async with aclosing(room.messages(self.end, on_rejected=notice_restore)) as messages:
                    async for message in messages:
                        latest[room.id] = message.position
                        changed.set()
            finally:
                changed.set()

        watchers = [asyncio.create_task(watch(room), name="watch room") for room in starts]
        try:
            end = self.end
            while True:
                async with aclosing(_merge(starts, end, ignore_expiry(on_rejected))) as messages:
                    async for message in messages:
                        yield message
                await asyncio.gather(changed.wait(), asyncio.sleep(PASS_INTERVAL * len(starts)))
                changed.clear()
                for watcher in watchers:
                    if watcher.done():
                        watcher.result()
                start = min([end, *rewinds])
                rewinds.clear()
                starts = dict.fromkeys(starts, start)
                end = max([start, *latest.values()])
        finally:
            await cancel_tasks(*watchers)


async def open_feed(rooms: Sequence[Room], since: Since) -> Feed:
    """Fix where a subscription starts. This also proves that the rooms can be read."""
    starts: dict[Room, Position | datetime] = {}
    end = START
    for room in rooms:
        page = [message.position for message in await room.history(1, on_rejected=lambda _: None)]
        end = max([end, *page])
        starts[room] = page[0] if page else START
        if page and since == "latest":
            starts[room] = Position(page[0].sequence, page[0].offset - 1)
    if not isinstance(since, str):
        # An id beyond the end is from another room or bus, and the reader would reject it.
        starts = dict.fromkeys(rooms, min(since, end) if isinstance(since, Position) else since)
    return Feed(starts, end)


async def _merge(
    starts: Mapping[Room, Position | datetime], end: Position, on_rejected: OnRejected
) -> AsyncGenerator[Message]:
    """Yield the messages up to `end`. They were all stored before this call, so no reader can miss one."""
    async with AsyncExitStack() as stack:
        heads: dict[AsyncGenerator[Message], Message] = {}

        async def advance(reader: AsyncGenerator[Message]) -> None:
            message = await anext(reader, None)
            if message is not None and message.position <= end:
                heads[reader] = message

        for room, start in starts.items():
            if start != end:
                reader = room.messages(start, follow=False, on_rejected=on_rejected)
                await advance(await stack.enter_async_context(aclosing(reader)))
        while heads:
            reader = min(heads, key=lambda reader: heads[reader].position)
            yield heads.pop(reader)
            await advance(reader)
