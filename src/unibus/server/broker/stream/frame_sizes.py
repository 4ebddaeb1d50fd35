"""Reads the sizes and senders of stored frames, without their payloads."""

import asyncio
import math
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import UTC, datetime
from typing import NamedTuple

from nats.aio.msg import Msg
from nats.aio.subscription import Subscription
from nats.js.api import AckPolicy, ConsumerConfig, DeliverPolicy

from unibus.crypto.encoding import dump_json
from unibus.crypto.frames import FRAME_OVERHEAD
from unibus.errors import BrokerUnavailableError
from unibus.model.subjects import STREAM, room_messages
from unibus.server.broker.stream import rooms_stream
from unibus.server.broker.system_connections import SystemConnections

MAX_SCAN_FRAMES = 5_000
"""Reading this many takes about a second."""
_IDLE_TIMEOUT = 10.0  # seconds after which an abandoned consumer expires
_INITIAL_BATCH, _MAX_BATCH = 16, 512  # start small, because frames may be large
_RETRY_INTERVAL = 0.02  # seconds


class FrameSize(NamedTuple):
    """A frame's sequence, its size in bytes, and the user who sent it."""

    sequence: int
    size: int
    sender: str


async def scan_frames_after(
    conns: SystemConnections, room: str, after: int, time_limit: float = math.inf, limit: int | None = None
) -> list[FrameSize]:
    """Read up to `limit` or `MAX_SCAN_FRAMES` frames of `room` (`*` for all rooms) after the sequence `after`.

    The scan stops early after `time_limit` seconds, because nats-server reads whole frames from disk.

    Raises:
        BrokerUnavailableError: A JetStream request failed.
        nats.errors.Error: The connection failed.
        TimeoutError: No frames arrived in time.
    """
    frames: list[FrameSize] = []
    deadline, batch = time.monotonic() + time_limit, _INITIAL_BATCH
    inbox = await conns.core.subscribe(conns.core.new_inbox())
    try:
        start = ConsumerConfig(deliver_policy=DeliverPolicy.BY_START_SEQUENCE, opt_start_seq=after + 1)
        async with _header_consumer(conns, room, start) as (name, _, pending):
            while remaining := min(limit or MAX_SCAN_FRAMES, pending) - len(frames):
                async with asyncio.timeout(_IDLE_TIMEOUT):
                    frames += await fetch_frames(conns, name, inbox, min(batch, remaining))
                batch = min(2 * batch, _MAX_BATCH)
                if time.monotonic() > deadline:
                    break
    finally:
        await inbox.unsubscribe()
    return frames


async def count_after(conns: SystemConnections, room: str, after: int) -> int:
    """Count the frames of `room` after the sequence `after`.

    Raises:
        BrokerUnavailableError: The request to nats-server failed.
    """
    start = ConsumerConfig(deliver_policy=DeliverPolicy.BY_START_SEQUENCE, opt_start_seq=after + 1)
    async with _header_consumer(conns, room, start) as (_, _, pending):
        return pending


async def find_last_before(conns: SystemConnections, room: str, timestamp: float) -> int:
    """Return the sequence before the first frame of `room` (`*` for all) stored at or after a Unix `timestamp`.

    Raises:
        BrokerUnavailableError: The request to nats-server failed.
    """
    last = (await rooms_stream.fetch_state(conns)).last  # read first, so that frames arriving meanwhile are excluded
    start = ConsumerConfig(
        deliver_policy=DeliverPolicy.BY_START_TIME, opt_start_time=datetime.fromtimestamp(timestamp, UTC)
    )
    async with _header_consumer(conns, room, start) as (_, before, pending):
        return before if pending else last


async def fetch_frames(conns: SystemConnections, consumer: str, inbox: Subscription, count: int) -> list[FrameSize]:
    """Fetch the next `count` frames from a pull consumer."""
    frames: list[FrameSize] = []
    while True:
        request = {"batch": count - len(frames), "no_wait": True}
        subject = f"$JS.API.CONSUMER.MSG.NEXT.{STREAM}.{consumer}"
        await conns.core.publish(subject, dump_json(request), reply=inbox.subject)
        # Only frames have a reply subject. Headers cannot identify a status, because the publisher controls them.
        while (message := await inbox.next_msg(timeout=None)).reply:
            frames.append(_frame_size(message))
            if len(frames) == count:
                return frames
        # A status message. In a cluster, a consumer just created on another node may have no responder yet.
        await asyncio.sleep(_RETRY_INTERVAL)


def _frame_size(message: Msg) -> FrameSize:
    """Describe a frame that was delivered without its payload. It counts at least as much as an empty frame."""
    size = max(FRAME_OVERHEAD, int((message.headers or {}).get("Nats-Msg-Size", 0)))
    return FrameSize(message.metadata.sequence.stream, size, message.subject.rpartition(".")[2])


@asynccontextmanager
async def _header_consumer(
    conns: SystemConnections, room: str, start: ConsumerConfig
) -> AsyncIterator[tuple[str, int, int]]:
    """Yield a temporary headers-only consumer: its name, the sequence before its first frame, and its frame count."""
    config = start.evolve(
        filter_subject=room_messages(room),
        ack_policy=AckPolicy.NONE,
        headers_only=True,
        inactive_threshold=_IDLE_TIMEOUT,
        mem_storage=True,
    )
    consumer = await conns.js.add_consumer(STREAM, config)
    if consumer.delivered is None or consumer.num_pending is None:
        raise BrokerUnavailableError("invalid CONSUMER.CREATE response from nats-server")
    yield consumer.name, consumer.delivered.stream_seq, consumer.num_pending
    await conns.js.delete_consumer(STREAM, consumer.name)
