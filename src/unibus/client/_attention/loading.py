"""Reads a room into `OpenItems`, at a cost that does not depend on how much old history it has."""

# ruff: noqa: SLF001 - same package

import asyncio
from collections.abc import AsyncGenerator, Callable, Collection, Container, Mapping
from contextlib import aclosing
from datetime import UTC, datetime, timedelta
from typing import Protocol, cast

from unibus.client._attention.alerts import AlertState, stored_at
from unibus.client._attention.checks import CheckState
from unibus.client._attention.items import LOOK_BACK, OpenItems, SavedCheck, SavedItems, describe_removed, is_relevant
from unibus.client.messages import START, Message, MessageRoom, Position, RejectedFrame, ignore_expiry, status_of
from unibus.errors import InvalidInputError
from unibus.model.paging import MAX_PERIOD

PAGE_SIZE = 250
PAGE_BYTES = 2 * 2**20
NEIGHBOURS = 25  # reading this many messages costs about as much as opening another delivery
NEIGHBOURS_BYTES = 2**20
# `look_back` stops early when it reaches either of these limits.
MAX_MESSAGES = 20_000
MAX_BYTES = 64 * 2**20
CHECK_LOOK_BACK = timedelta(seconds=MAX_PERIOD) + LOOK_BACK


class _Room(Protocol):
    def may_write(self, user_id: str) -> bool: ...

    def _is_deleted(self, sender_id: str, message_id: str) -> bool: ...

    async def history(
        self,
        limit: int,
        before: Position | None = None,
        *,
        on_rejected: Callable[[RejectedFrame], None] | None = None,
        max_bytes: int = 0,
    ) -> list[Message]: ...

    async def frame_messages(self, position: Position) -> list[Message]: ...

    def messages(
        self, since: datetime | Position, *, follow: bool, on_rejected: Callable[[RejectedFrame], None] | None = None
    ) -> AsyncGenerator[Message]: ...


async def look_back(room: _Room, *, find_old_checks: bool = True) -> OpenItems:
    """Read the last week's messages, newest first.

    With `find_old_checks`, also search older messages for checks that have not pinged this week, which can take
    seconds.
    """
    items = OpenItems(room.may_write)
    now = datetime.now(UTC)
    since = now - LOOK_BACK
    checks_since = now - CHECK_LOOK_BACK if find_old_checks else since
    recent: list[Message] = []
    older: list[Message] = []
    pinged: set[str] = set()  # the series whose latest ping was found
    count = 0
    size = 0
    page = await room.history(PAGE_SIZE, max_bytes=PAGE_BYTES)
    last = page[-1] if page else None
    while page:
        for message in filter(is_relevant, reversed(page)):
            series = items.series_of(message)
            if stored_at(message) >= since:
                recent.append(message)
            elif series not in pinged:
                older.append(message)
            if items.is_ping(message):
                pinged.add(series)
        count += len(page)
        size += sum(message.footprint for message in page)
        end = stored_at(page[0])
        is_exhausted = count >= MAX_MESSAGES or size >= MAX_BYTES
        if end < since:
            items.searched_since = since
        elif is_exhausted:
            items._gaps[f"only the messages since {end.astimezone():%Y-%m-%d %H:%M} were searched"] = end
            items.searched_since = end
        if is_exhausted or end < checks_since:
            break
        page = await _read_before(room, page[0].position)
    of_checks = [message for message in older if items.series_of(message) in pinged or items.is_command(message)]
    for message in sorted(recent + of_checks, key=lambda message: message.position):
        items.add(message)
        await asyncio.sleep(0)  # a flood must not block the event loop
    items._last = last
    return items


async def _read_before(room: _Room, before: Position) -> list[Message]:
    # Every page decrypts and parses whole frames, so a large frame is read in one piece.
    if before.offset > PAGE_SIZE:
        earlier = [message for message in await room.frame_messages(before) if message.position < before]
        if earlier:
            return earlier
    return await room.history(PAGE_SIZE, before, max_bytes=PAGE_BYTES)


async def read_since(room: _Room, since: datetime) -> OpenItems:
    """Read everything since a time."""
    items = OpenItems(room.may_write)
    items.searched_since = since if since.timestamp() > 0 else None
    return await _catch_up(room, items, since, START)


async def restore(room: _Room, saved: str) -> OpenItems:
    """Fetch the items that `OpenItems.save` names, and read everything that came later."""
    try:
        state = SavedItems.model_validate_json(saved)
    except ValueError as error:
        raise InvalidInputError(f"invalid saved items {saved!r:.80}: expected the result of OpenItems.save") from error
    items = OpenItems(room.may_write)
    items._gaps = state.gaps
    items.searched_since = state.searched_since
    found = await _fetch(room, state.messages)
    for message in sorted(found.values(), key=lambda message: message.position):
        items.add(message)
    # Rebuild the alerts from the saved ids. With only some of a series' messages, `add` can mistake a change for a
    # repeat.
    items.alerts = {}
    items.checks = {}
    for ids, repeats in state.alerts:
        # Any of these may be gone.
        first, changed, latest, acknowledgement, resolution = [found.get(message_id or "") for message_id in ids]
        last = latest or changed
        if last:
            series = AlertState(first or changed or last, changed or last, last, repeats, acknowledgement, resolution)
            series._started_at = state.started_at.get(last.id, series._started_at)
            series._timing = state.timing.get(last.id, series._timing)
            if resolution and status_of(resolution) and items.series_of(resolution) == items.series_of(last):
                series._resolution = None
                series._end = resolution
            items.alerts[items.series_of(last)] = series
        elif first:
            items._add_alert(first)
    for sentence in describe_removed(_list_removed(room, state, found), "retention or a restore"):
        items._gaps[sentence] = datetime.now(UTC)
    _report_removed_questions(room, items, state, found)
    for check in state.checks or ():
        _restore_check(room, items, check, found)
    items = await _catch_up(room, items, state.stored_at, state.position)
    if state.checks is None:  # the pings were ignored when this text was saved
        recent = await look_back(room)
        items.checks = recent.checks
        items.alerts |= {key: series for key, series in recent.alerts.items() if series.overdue}
    return items


def _restore_check(room: _Room, items: OpenItems, saved: SavedCheck, found: Mapping[str, Message]) -> None:
    retirement = found.get(saved.retirement[1]) if saved.retirement else None
    if saved.retirement and retirement is None and not room._is_deleted(*saved.retirement):
        return  # retention has removed the reply that retired the check, so the check stays retired
    check = CheckState(saved.last, cast("MessageRoom", room))
    key = items.series_of(check.message)
    items.checks[key] = check
    if saved.timing:
        check._has_opened = True
        series = AlertState(check.message, check.message, check.message)
        series._timing = saved.timing
        series._acknowledgement = found.get(saved.acknowledgement or "")
        items.alerts[key] = series
    if retirement:
        items._retire(check, retirement)


async def _fetch(room: _Room, frames: Mapping[str, int]) -> dict[str, Message]:
    """Return the messages that are still stored, by id. `frames` maps each message id to its frame's sequence.

    The fetched messages are matched by id, because a restored bus reuses positions.
    """
    positions = {Position.parse(f"{sequence}.{key.partition('-')[2]}") for key, sequence in frames.items()}
    return {message.id: message for message in await fetch_messages(room, positions) if message.id in frames}


async def fetch_messages(
    room: _Room, positions: Collection[Position], on_rejected: Callable[[RejectedFrame], None] | None = None
) -> list[Message]:
    """Return the messages that are still at these positions, oldest first.

    One request serves several neighbours: a node limits how many deliveries a user may open.
    """
    found = []
    remaining = sorted(positions)
    while remaining:
        last = remaining.pop()
        before = Position(last.sequence, last.offset + 1)
        page = await room.history(NEIGHBOURS, before, on_rejected=on_rejected, max_bytes=NEIGHBOURS_BYTES)
        if not page:
            break
        found += [message for message in page if message.position in positions]
        remaining = [position for position in remaining if position < page[0].position]
    return sorted(found, key=lambda message: message.position)


def _list_removed(room: _Room, state: SavedItems, found: Container[str]) -> list[str]:
    """Return the sender's handle for each alert that was saved as open, and is gone although nobody deleted it."""
    handles = []
    for (first, changed, latest, _, resolution), _ in state.alerts:
        if resolution or first in found or changed in found or latest in found:
            continue
        sender_id, handle = state.senders.get(latest, ("", "an unknown sender"))
        if not room._is_deleted(sender_id, latest):
            handles.append(handle)
    return handles


def _report_removed_questions(room: _Room, items: OpenItems, state: SavedItems, found: Container[str]) -> None:
    """Report each unanswered question that is gone but was not deleted as a gap, until the question's deadline."""
    now = datetime.now(UTC)
    for message_id, question in sorted(state.unanswered.items(), key=lambda item: item[1].deadline):
        if message_id not in found and not room._is_deleted(question.sender_id, message_id):
            sentence = f"retention or a restore removed an open question from {question.handle}"
            items._gaps[sentence] = min(now, question.deadline - LOOK_BACK)


async def _catch_up(room: _Room, items: OpenItems, since: datetime, after: Position) -> OpenItems:
    """Apply the messages that came after a position, or were stored after a time."""

    def is_new(message: Message) -> bool:
        return message.position > after or stored_at(message) > since

    newest = await room.history(1)
    items._last = newest[0] if newest else None
    if not any(map(is_new, newest)):
        return items
    async with aclosing(_read_from_earlier(room, since, after)) as messages:
        async for message in messages:
            if is_new(message):
                items.add(message)
            else:
                items._last = message
            if message.position.offset % PAGE_SIZE == 0:
                await asyncio.sleep(0)  # a long backlog must not block the event loop
    return items


async def _read_from_earlier(room: _Room, since: datetime, after: Position) -> AsyncGenerator[Message]:
    """Yield the messages from a time or a position, whichever is earlier. `START` means that only the time counts.

    Only the time stays valid after a restore, and only the position after the node's clock is set back.
    """
    # The node rounds the time, so ask for a little more.
    async with aclosing(room.messages(since - timedelta(seconds=1), follow=False)) as messages:
        first = await anext(messages, None)
        if first is not None and (after == START or first.position <= after):
            yield first
            async for message in messages:
                yield message
            return
    if after != START:
        async with aclosing(room.messages(after, follow=False, on_rejected=ignore_expiry())) as messages:
            async for message in messages:
                yield message
