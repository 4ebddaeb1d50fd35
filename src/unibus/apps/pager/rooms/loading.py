"""Brings a room's state from where the last launch saved it up to the messages that the feed has in memory."""

import asyncio
import time
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing, suppress
from datetime import UTC, datetime, timedelta

from pydantic import ValidationError

from unibus import Message, OpenItems, Position, RejectedFrame, Room
from unibus.apps.pager.preferences.file import Preferences
from unibus.apps.pager.preferences.read_marks import START
from unibus.apps.pager.rooms.state import MAX_HISTORY_AGE, SavedUnread
from unibus.client.messages import END_OF_FRAME, ignore_expiry
from unibus.errors import InvalidInputError, UnavailableError

CATCH_UP_TIMEOUT = 60.0  # seconds
REOPEN_TIME = 2.0  # seconds in which a refused follower tries again
MAX_BACKLOG_AGE = timedelta(days=7)  # in a room that was never read; the search for open items goes as far
WORK_SLICE = 0.01  # seconds of reading a backlog between two pauses
PAUSE = 0.02  # seconds for which reading a backlog rests, so that pages go first


async def load_items(room: Room, preferences: Preferences) -> OpenItems:
    """Return all open items, as of the room's end."""
    with suppress(InvalidInputError):  # what another version saved is not needed to find them
        return await room.open_items(preferences.cache.open_items.get(room.id))
    return await room.open_items()


async def catch_up(room: Room, items: OpenItems, on_rejected: Callable[[RejectedFrame], None]) -> None:
    """Apply the messages up to the room's end. A reader that follows the room cannot tell silence from a stall."""
    # The items have all messages of their last frame. To read that frame again, the node would need its old history.
    start = Position(items.position.sequence, END_OF_FRAME)
    try:
        async with (
            asyncio.timeout(CATCH_UP_TIMEOUT),
            aclosing(room.messages(start, follow=False, on_rejected=ignore_expiry(on_rejected))) as messages,
        ):
            async for message in messages:
                if message.position > items.position:  # that reader may have been faster
                    items.add(message)
    except TimeoutError as error:
        raise UnavailableError("cannot check heartbeats: the bus does not deliver the room's last messages") from error


async def wait_until_history_is_refused(room: Room, refused: asyncio.Event) -> None:
    """Return once the node keeps refusing a follower, although it serves readers of new messages.

    The follower sets `refused` at each refusal. During an election or an outage, the node refuses every reader.
    """
    while True:
        await refused.wait()
        refused.clear()
        with suppress(UnavailableError):
            async with aclosing(room.messages("now", follow=False)) as messages:
                await anext(messages, None)
            await asyncio.sleep(REOPEN_TIME)  # a refusal from before that read may be under way
            refused.clear()
            await asyncio.sleep(REOPEN_TIME)
            if refused.is_set():
                return


def read_saved(room: Room, preferences: Preferences) -> SavedUnread | None:
    """Return what the last launch saved about the unread messages, if anything."""
    try:
        return SavedUnread.model_validate_json(preferences.cache.unread.get(room.id, ""))
    except ValidationError:
        return None


async def read_backlog(
    room: Room, after: Position, items: OpenItems, on_rejected: Callable[[RejectedFrame], None]
) -> AsyncGenerator[Message]:
    """Yield the stored messages after a position.

    In a room that was never read, go back only as far as `items` did, but at least to every message that may notify.
    `MAX_BACKLOG_AGE` is the limit even if `items` could not be loaded, or their search was long ago.
    """
    start: Position | datetime = after
    if after == START:
        now = datetime.now(UTC)
        start = now - MAX_BACKLOG_AGE
        if items.searched_since is not None and items.searched_since > start:
            start = min(items.searched_since, now - MAX_HISTORY_AGE)
    pause_at = time.monotonic() + WORK_SLICE
    async with aclosing(room.messages(start, follow=False, on_rejected=ignore_expiry(on_rejected))) as messages:
        async for message in messages:
            yield message
            if time.monotonic() > pause_at:
                await asyncio.sleep(PAUSE)
                pause_at = time.monotonic() + WORK_SLICE
