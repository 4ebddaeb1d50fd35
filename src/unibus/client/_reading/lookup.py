"""Finds out whether the node has stored a frame that this client published, and whether later frames may be lost.

Each answer is the node's word. A caller must stay safe if a stored frame is reported as absent.
"""

import time
from contextlib import aclosing
from typing import Literal

from unibus.client._context import ClientContext
from unibus.client._reading.reader import RoomReader
from unibus.client._state.frame_order import MAX_CLOCK_SKEW
from unibus.client.messages import frame_of, from_unix_ms
from unibus.crypto.encoding import b64u
from unibus.crypto.frames import SealedFrame


async def find_frame(
    context: ClientContext, room: str, frame: SealedFrame, sealed_at_ms: int, absent_at_ms: int, after: int
) -> int | Literal["absent", "unknown"]:
    """Return the frame's sequence, "absent", or "unknown" if the room may have had the frame and deleted it.

    Args:
        context: The client's shared components.
        room: The room id.
        frame: The frame to look for.
        sealed_at_ms: The frame's timestamp in Unix milliseconds.
        absent_at_ms: A time at which the frame was not stored yet, in Unix milliseconds.
        after: A sequence that was in use before the frame was published, or 0.
    """
    start_ms = absent_at_ms - MAX_CLOCK_SKEW * 1000
    # A page starts after the given user id, and a user id directly follows its own prefix.
    page = await context.api.get_latest(room, context.user[:-1])
    latest = next((latest for latest in page.frames if latest.sender == context.user), None)
    if latest is not None and latest.data == b64u(frame.data):
        return latest.number
    is_absent = latest is None or latest.number <= after or latest.stored_at < start_ms * 1000

    # The user's latest frame can be a later one of another process.
    if not is_absent and (sequence := await _search_room(context, room, frame.id, start_ms)) is not None:
        return sequence

    state = await context.replica.sync_room(room)
    max_age = state.retention.seconds
    has_expired = max_age is not None and time.time() - sealed_at_ms / 1000 > max_age
    return "unknown" if has_expired or state.deletions.hides_at(context.user, frame.id, 0) else "absent"


async def has_loss_after(context: ClientContext, room: str, sequence: int) -> bool:
    """Return whether the bus has lost frames, or was restored, since it stored the frame `sequence`."""
    reader = RoomReader(context, room, lambda _: None, None, follow=False)
    async with aclosing(reader.batches()) as batches:
        start, _ = await anext(batches)
    return start is None or sequence <= start.intact_after


async def _search_room(context: ClientContext, room: str, frame_id: str, start_ms: int) -> int | None:
    reader = RoomReader(context, room, lambda _: None, from_unix_ms(start_ms), follow=False, queue_events=True)
    async with aclosing(reader.batches()) as batches:
        async for batch in batches:
            message = next(iter(batch.messages), None)
            if message is not None and frame_of(message).id == frame_id:
                return message.position.sequence
    return None
