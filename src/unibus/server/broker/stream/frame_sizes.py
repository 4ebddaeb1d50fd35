"""Reads the sizes and positions of stored frames.

JetStream places a consumer on any replica, even one that is catching up. Scans and counts may therefore omit frames,
and prove only that the frames they include were stored.
"""

import asyncio
import base64
import math
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from datetime import datetime
from typing import NamedTuple

from nats.aio.msg import Msg
from nats.aio.subscription import Subscription
from nats.js.api import AckPolicy, ConsumerConfig, DeliverPolicy

from unibus._errors import BrokerUnavailableError
from unibus.crypto.encoding import dump_json
from unibus.crypto.frames import FRAME_OVERHEAD
from unibus.model.subjects import STREAM, room_messages
from unibus.server.broker.system_connections import SystemConnections

MAX_SCAN_FRAMES = 5_000
"""The default limit of one scan. Reading this many frames takes about a second."""
MAX_OVERSHOOT = 4
_SPAN_GROWTH = 16
_IDLE_TIMEOUT = 10.0  # seconds after which an abandoned consumer expires
_RETRY_INTERVAL = 0.02  # seconds
_NO_MESSAGES = "404"


class FrameSize(NamedTuple):
    """A frame's sequence and its size in bytes."""

    sequence: int
    size: int


class StoredFrame(NamedTuple):
    """A frame without its content. `size` is in bytes, and `stored_at` in Unix seconds."""

    sequence: int
    size: int
    subject: str
    stored_at: float


async def scan_frames_after(
    conns: SystemConnections, room: str, after: int, time_limit: float = math.inf, limit: int | None = None
) -> list[FrameSize]:
    """Read up to `limit` or `MAX_SCAN_FRAMES` frames of `room` after the sequence `after`.

    The scan stops early after `time_limit` seconds, because nats-server reads whole frames from disk.

    Raises:
        nats.errors.Error: The connection failed.
        TimeoutError: No frames arrived in time.
    """
    inbox = await conns.core.subscribe(conns.core.new_inbox())
    try:
        async with _header_consumer(conns, room, after) as (name, pending):
            return await fetch_frames(conns, name, inbox, min(limit or MAX_SCAN_FRAMES, pending), time_limit)
    finally:
        await inbox.unsubscribe()


async def count_after(conns: SystemConnections, room: str, after: int) -> int:
    """Count the frames of `room` after the sequence `after`."""
    async with _header_consumer(conns, room, after) as (_, pending):
        return pending


async def search_start(count: Callable[[int], Awaitable[int]], end: int, frames: int) -> tuple[int, int]:
    """Search back from `end` for a sequence that at least `frames` frames follow. Return the sequence and its count.

    `count` returns the number of frames after a sequence. The search accepts up to `MAX_OVERSHOOT` times `frames`, and
    ends at sequence 0 if there are too few frames.
    """
    low = max(0, end - frames)
    high = end
    while (total := await count(low)) < frames and low > 0:
        high = low
        low = max(0, end - (end - low) * _SPAN_GROWTH)
    while total > MAX_OVERSHOOT * frames and high - low > 1:
        middle = (low + high) // 2
        if (middle_total := await count(middle)) < frames:
            high = middle
        else:
            low = middle
            total = middle_total
    return low, total


async def find_first_after(conns: SystemConnections, room: str, after: int, sender: str = "*") -> StoredFrame | None:
    """Return the first frame of `sender` in `room` after the sequence `after`. Its size does not include headers."""
    return await _find_frame(conns, {"seq": after + 1, "next_by_subj": room_messages(room, sender)})


async def find_newest(conns: SystemConnections, room: str) -> StoredFrame | None:
    """Return the last frame of `room`. Its size does not include headers."""
    return await _find_frame(conns, {"last_by_subj": room_messages(room)})


async def _find_frame(conns: SystemConnections, query: dict[str, object]) -> StoredFrame | None:
    # `get_message` would parse the headers, which a sender may have malformed.
    response = await conns.scan_js().request_or_none(f"STREAM.MSG.GET.{STREAM}", query)
    if response is None:
        return None
    message = response["message"]
    size = len(base64.b64decode(message.get("data", "")))
    stored_at = datetime.fromisoformat(message["time"]).timestamp()
    return StoredFrame(message["seq"], max(FRAME_OVERHEAD, size), message["subject"], stored_at)


async def find_last_before(conns: SystemConnections, room: str, timestamp: float) -> int:
    """Return a sequence that separates the frames of `room` stored before a Unix `timestamp` from later frames.

    The result comes from the timestamp of a stored frame, never from the absence of one. A nats-server that lags, such
    as a deposed leader, can thus make the result too low but never too high.
    """
    for _ in range(2):  # a frame may arrive between the two requests
        # Search all rooms, so that a damaged replica cannot skip past a quiet room's frames.
        if (first := await conns.js.find_sequence_at(STREAM, room_messages("*"), timestamp)) is not None:
            return first - 1
        newest = await conns.scan_js().get_message(STREAM, subject=room_messages(room))
        if newest is None:
            return 0
        if newest.timestamp < timestamp:
            return newest.sequence
    raise BrokerUnavailableError("the message stream's leader is changing: try again")


async def fetch_frames(
    conns: SystemConnections, consumer: str, inbox: Subscription, count: int, time_limit: float = math.inf
) -> list[FrameSize]:
    """Fetch up to `count` frames from a pull consumer, or those that arrive within `time_limit` seconds.

    One request asks for all of them, because on a busy nats-server each round trip waits behind the pending writes.
    """
    frames: list[FrameSize] = []
    loop = asyncio.get_running_loop()
    subject = f"$JS.API.CONSUMER.MSG.NEXT.{STREAM}.{consumer}"
    deadline = loop.time() + time_limit
    silence_timeout = conns.scan_timeout(_IDLE_TIMEOUT)  # nats-server may read many blocks to find the next frame
    last_frame_at = loop.time()
    async with conns.scan_deadline(silence_timeout) as silence:
        while len(frames) < count:
            request = {"batch": count - len(frames), "no_wait": True}
            await conns.core.publish(subject, dump_json(request), reply=inbox.subject)
            # Only frames have a reply subject. Headers cannot identify a status, because the publisher controls them.
            while (message := await inbox.next_msg(timeout=None)).reply:
                frames.append(_frame_size(message))
                if len(frames) == count or (loop.time() > deadline and not inbox.pending_msgs):
                    return frames
                last_frame_at = loop.time()
                silence.reschedule(last_frame_at + silence_timeout)
            if (message.headers or {}).get("Status") == _NO_MESSAGES:
                break  # nats-server counts a damaged frame, but skips it
            # In a cluster, a consumer just created on another node may have no responder yet.
            if loop.time() - last_frame_at > _IDLE_TIMEOUT:
                raise TimeoutError
            await asyncio.sleep(_RETRY_INTERVAL)
    return frames


def _frame_size(message: Msg) -> FrameSize:
    """Describe a frame that was delivered without its payload. It counts at least as much as an empty frame."""
    size = max(FRAME_OVERHEAD, int((message.headers or {}).get("Nats-Msg-Size", 0)))
    return FrameSize(message.metadata.sequence.stream, size)


@asynccontextmanager
async def _header_consumer(conns: SystemConnections, room: str, after: int) -> AsyncIterator[tuple[str, int]]:
    """Yield the name and frame count of a temporary headers-only consumer that starts after the sequence `after`."""
    config = ConsumerConfig(
        deliver_policy=DeliverPolicy.BY_START_SEQUENCE,
        opt_start_seq=after + 1,
        filter_subject=room_messages(room),
        ack_policy=AckPolicy.NONE,
        headers_only=True,
        inactive_threshold=_IDLE_TIMEOUT,
        mem_storage=True,
    )
    consumer = await conns.scan_js().add_consumer(STREAM, config)
    if consumer.num_pending is None:
        raise BrokerUnavailableError("invalid CONSUMER.CREATE response from nats-server")
    yield consumer.name, consumer.num_pending
    await conns.js.delete_consumer(STREAM, consumer.name)
