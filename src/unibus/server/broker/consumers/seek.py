"""Finds where a delivery should start and end.

JetStream reads only forwards, but it can count a room's frames after any sequence. Going back a number of frames is
therefore a search over those counts, which takes a few requests however many frames other rooms have stored.
"""

from collections.abc import Awaitable, Callable, Sequence

import nats.errors

from unibus._errors import BrokerUnavailableError
from unibus.model.subjects import STREAM, room_messages
from unibus.server.broker.consumers.registry import Rewind
from unibus.server.broker.stream.frame_sizes import FrameSize, count_after, find_newest, scan_frames_after, search_start
from unibus.server.broker.system_connections import SystemConnections

MAX_MEASURED_FRAMES = 1_000
"""A rewind over more frames may exceed its byte limit, because nats-server reads each frame to report its size."""
MICROSECONDS = 1_000_000


async def find_last(conns: SystemConnections, room: str) -> int:
    """Ask the stream's leader for the sequence of the room's last frame, which is 0 if there is none."""
    message = await conns.scan_js().get_message(STREAM, subject=room_messages(room))
    return 0 if message is None else message.sequence


async def has_frames_after(conns: SystemConnections, room: str, after: int) -> bool:
    """Return False only if the room certainly has no frame after the sequence `after`. This reads one block."""
    if (newest := await find_newest(conns, room)) is not None:
        return newest.sequence > after
    # nats-server gives the same answer for an empty room and for a block that it cannot read.
    return bool((await conns.js.list_subjects(STREAM, room_messages(room))).counts)


async def find_stored_at(conns: SystemConnections, sequence: int) -> int | None:
    """Ask the stream's leader when a frame was stored, in Unix microseconds. Return None for a missing frame."""
    message = await conns.js.get_message(STREAM, sequence=sequence) if sequence else None
    return None if message is None else round(message.timestamp * MICROSECONDS)


async def find_rollback(conns: SystemConnections, sequence: int, stored_at: int, last: int) -> int | None:
    """Return the sequence to resume after if the stream was rolled back past a reader's checkpoint, or else None.

    The checkpoint is the frame at `sequence`, stored at `stored_at` (Unix microseconds). The stream ends at `last`.
    """
    actual = await find_stored_at(conns, sequence)
    if actual == stored_at:
        return None
    first_newer = await conns.js.find_sequence_at(STREAM, room_messages("*"), (stored_at + 1) / MICROSECONDS)
    start = last if first_newer is None else first_newer - 1
    if actual is None and start >= sequence:
        return None  # deleted by retention
    return min(start, sequence - 1)


async def rewind_from(
    conns: SystemConnections,
    room: str,
    end: int,
    last: int,
    rewind: Rewind,
    admit: Callable[[str, int], Awaitable[int]],
) -> int:
    """Go back from the sequence `end` as far as `rewind` asks, and return the sequence to start after.

    `last` is the sequence of the room's last frame. The result is below `end`, or 0. The distance is approximate while
    frames are being stored or a replica lags. `admit` gets the start of each read, and may replace or refuse it.
    """
    end = min(end, last)
    if end == 0:
        return 0
    nearest = max(0, end - rewind.frames)
    recent = None
    if rewind.frames <= MAX_MEASURED_FRAMES:
        # In a busy room, the frames just before `end` are enough. That saves the search, and reading older frames.
        recent = await _measure(conns, room, await admit(room, nearest), end, rewind.frames)
        if (start := trim_start(recent, rewind)) or nearest == 0 or len(recent) == rewind.frames:
            return start or nearest
    later = await count_after(conns, room, await admit(room, end)) if end < last else 0

    async def count(after: int) -> int:
        if recent is not None and after == nearest:
            return len(recent)
        return await count_after(conns, room, await admit(room, after)) - later

    start, total = await search_start(count, end, rewind.frames)
    if not 1 < total <= MAX_MEASURED_FRAMES:
        return start
    return trim_start(await _measure(conns, room, await admit(room, start), end, total), rewind) or start


async def _measure(conns: SystemConnections, room: str, after: int, end: int, limit: int) -> list[FrameSize]:
    try:
        frames = await scan_frames_after(conns, room, after, limit=limit)
    except (nats.errors.Error, TimeoutError, OSError) as error:
        raise BrokerUnavailableError(f"cannot scan the history of room {room}: try again") from error
    return [frame for frame in frames if frame.sequence <= end]


def trim_start(frames: Sequence[FrameSize], rewind: Rewind) -> int | None:
    """Return the sequence of the newest frame that is not needed to reach either of the limits of `rewind`."""
    size = 0
    for count, frame in enumerate(reversed(frames)):
        if count >= rewind.frames or size >= rewind.bytes:
            return frame.sequence
        size += frame.size
    return None
