"""Reads a room into `OpenItems`, at a cost that does not depend on how much old history it has."""

# ruff: noqa: SLF001 - same package

import asyncio
from collections.abc import AsyncGenerator, Container
from contextlib import aclosing
from datetime import UTC, datetime, timedelta
from typing import Protocol

from unibus._util.tasks import for_each
from unibus.client._attention.alerts import AlertState
from unibus.client._attention.items import LOOK_BACK, OpenItems, SavedItems, describe_removed, is_relevant, stored_at
from unibus.client.messages import START, Message, Position
from unibus.errors import InvalidInputError

PAGE_SIZE, PAGE_BYTES = 250, 2 * 2**20
MAX_MESSAGES, MAX_BYTES = 20_000, 64 * 2**20  # at which looking back stops early
_CONCURRENCY = 4


class _Room(Protocol):
    def may_write(self, user_id: str) -> bool: ...

    def _is_deleted(self, sender_id: str, message_id: str) -> bool: ...

    async def history(self, limit: int, before: Position | None = None, *, max_bytes: int = 0) -> list[Message]: ...

    async def frame_messages(self, position: Position) -> list[Message]: ...

    def messages(self, since: datetime, *, follow: bool) -> AsyncGenerator[Message, None]: ...


async def look_back(room: _Room) -> OpenItems:
    """Read the last week, newest first."""
    items, found, since = OpenItems(room.may_write), list[Message](), datetime.now(UTC) - LOOK_BACK
    count = size = 0
    page = newest = await room.history(PAGE_SIZE, max_bytes=PAGE_BYTES)
    while page:
        found += (message for message in reversed(page) if is_relevant(message) and stored_at(message) >= since)
        count, size = count + len(page), size + sum(message.footprint for message in page)
        if stored_at(page[0]) < since:
            items.searched_since = since
            break
        if count >= MAX_MESSAGES or size >= MAX_BYTES:
            end = stored_at(page[0])
            items._gaps[f"only the messages since {end.astimezone():%Y-%m-%d %H:%M} were searched"] = end
            items.searched_since = end
            break
        page = await _read_before(room, page[0].position)
    for message in reversed(found):
        items.add(message)
        await asyncio.sleep(0)  # a flood must not block the event loop
    items._last = newest[-1] if newest else None
    return items


async def _read_before(room: _Room, before: Position) -> list[Message]:
    # Every page decrypts and parses whole frames, so a large frame is read in one piece.
    frame = await room.frame_messages(before) if before.offset > PAGE_SIZE else []
    return [message for message in frame if message.position < before] or await room.history(
        PAGE_SIZE, before, max_bytes=PAGE_BYTES
    )


async def read_since(room: _Room, since: datetime) -> OpenItems:
    """Read everything since a time."""
    items = OpenItems(room.may_write)
    items.searched_since = since if since.timestamp() > 0 else None
    return await _read_on(room, items, since, START)


async def restore(room: _Room, saved: str) -> OpenItems:
    """Fetch the items that `OpenItems.save` names, and read everything that came later."""
    try:
        state = SavedItems.model_validate_json(saved)
    except ValueError as error:
        raise InvalidInputError(f"invalid saved items {saved!r:.80}: expected the result of OpenItems.save") from error
    items, found = OpenItems(room.may_write), dict[str | None, Message]()
    items._gaps = state.gaps
    items.searched_since = state.searched_since

    async def fetch(sequence: int) -> None:
        # The id tells whether it is still that message: a restored bus uses positions again.
        messages = await room.frame_messages(Position(sequence, 0))
        found.update({message.id: message for message in messages if message.id in state.messages})

    await for_each(fetch, set(state.messages.values()), _CONCURRENCY)
    for message in sorted(found.values(), key=lambda message: message.position):
        items.add(message)
    items.alerts = {}  # folding only some of a series' messages can take a change for a repeat
    for parts, repeats in state.alerts:
        first, changed, latest, *replies = map(found.get, parts)  # any of them may be gone
        if last := latest or changed:
            series = AlertState(first or changed or last, changed or last, last, repeats, *replies)
            series._started_at = state.started_at.get(last.id, series._started_at)
            items.alerts[items.series_of(last)] = series
        elif first:
            items._add_alert(first)
    for sentence in describe_removed(_list_removed(room, state, found), "retention or a restore"):
        items._gaps[sentence] = datetime.now(UTC)
    return await _read_on(room, items, state.stored_at, state.position)


def _list_removed(room: _Room, state: SavedItems, found: Container[str | None]) -> list[str]:
    """Return the sender's handle for each alert that was saved as open, and is gone although nobody deleted it."""
    handles = []
    for (first, changed, latest, _, resolution), _ in state.alerts:
        if resolution or first in found or changed in found or latest in found:
            continue
        sender_id, handle = state.senders.get(latest, ("", "an unknown sender"))
        if not room._is_deleted(sender_id, latest):
            handles.append(handle)
    return handles


async def _read_on(room: _Room, items: OpenItems, since: datetime, after: Position) -> OpenItems:
    items._last = next(iter(await room.history(1)), None)  # the end, in case there is nothing to read
    # A time, unlike a position, means the same after a restore. The server rounds it, so ask for a little more.
    async with aclosing(room.messages(since - timedelta(seconds=1), follow=False)) as messages:
        async for message in messages:
            if message.position > after or stored_at(message) > since:
                items.add(message)
            else:
                items._last = message
            if message.position.offset % PAGE_SIZE == 0:
                await asyncio.sleep(0)  # a long backlog must not block the event loop
    return items
