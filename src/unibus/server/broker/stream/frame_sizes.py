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
from unibus.crypto.frames import OVERHEAD
from unibus.errors import BrokerUnavailableError
from unibus.model.subjects import STREAM, room_messages
from unibus.server.broker.stream import rooms_stream
from unibus.server.broker.system_connections import SystemConnections

TURN = 5_000
"""Reading this many takes about a second."""
_IDLE = 10.0  # seconds after which an abandoned consumer expires
_FIRST, _MOST = 16, 512  # start small, because frames may be large
_AGAIN = 0.02  # seconds


class Seen(NamedTuple):
    """A frame's sequence, its size in bytes, and the user who sent it."""

    sequence: int
    size: int
    sender: str


async def frames_after(links: SystemConnections, room: str, after: int, seconds: float = math.inf) -> list[Seen]:
    """Read up to `MAX_SCAN_FRAMES` frames of `room` (`*` for all rooms) after the sequence `after`.

    The scan stops early after `time_limit` seconds, because nats-server reads whole frames from disk.

    Raises:
        BrokerUnavailableError: A JetStream request failed.
        nats.errors.Error: The connection failed.
        TimeoutError: No frames arrived in time.
    """
    found: list[Seen] = []
    until, batch = time.monotonic() + seconds, _FIRST
    coming = await links.core.subscribe(links.core.new_inbox())
    try:
        begin = ConsumerConfig(deliver_policy=DeliverPolicy.BY_START_SEQUENCE, opt_start_seq=after + 1)
        async with _looking(links, room, begin) as (name, _, pending):
            while left := min(TURN, pending) - len(found):
                async with asyncio.timeout(_IDLE):
                    found += await next_frames(links, name, coming, min(batch, left))
                batch = min(2 * batch, _MOST)
                if time.monotonic() > until:
                    break
    finally:
        await coming.unsubscribe()
    return found


async def last_before(links: SystemConnections, room: str, moment: float) -> int:
    """Return the sequence before the first frame of `room` (`*` for all) stored at or after a Unix `timestamp`.

    Raises:
        BrokerUnavailableError: The request to nats-server failed.
    """
    last = (await rooms_stream.state(links)).last  # read first, so that frames arriving meanwhile are excluded
    begin = ConsumerConfig(
        deliver_policy=DeliverPolicy.BY_START_TIME, opt_start_time=datetime.fromtimestamp(moment, UTC)
    )
    async with _looking(links, room, begin) as (_, before, pending):
        return before if pending else last


async def next_frames(links: SystemConnections, consumer: str, coming: Subscription, number: int) -> list[Seen]:
    """Fetch the next `count` frames from a pull consumer."""
    found: list[Seen] = []
    while True:
        asked = {"batch": number - len(found), "no_wait": True}
        subject = f"$JS.API.CONSUMER.MSG.NEXT.{STREAM}.{consumer}"
        await links.core.publish(subject, dump_json(asked), reply=coming.subject)
        # Only frames have a reply subject. Headers cannot identify a status, because the publisher controls them.
        while (message := await coming.next_msg(timeout=None)).reply:
            found.append(_seen(message))
            if len(found) == number:
                return found
        # A status message. In a cluster, a consumer just created on another node may have no responder yet.
        await asyncio.sleep(_AGAIN)


def _seen(message: Msg) -> Seen:
    """Describe a frame that was delivered without its payload. It counts at least as much as an empty frame."""
    size = max(OVERHEAD, int((message.headers or {}).get("Nats-Msg-Size", 0)))
    return Seen(message.metadata.sequence.stream, size, message.subject.rpartition(".")[2])


@asynccontextmanager
async def _looking(links: SystemConnections, room: str, begin: ConsumerConfig) -> AsyncIterator[tuple[str, int, int]]:
    """Yield a temporary headers-only consumer: its name, the sequence before its first frame, and its frame count."""
    config = begin.evolve(
        filter_subject=room_messages(room),
        ack_policy=AckPolicy.NONE,
        headers_only=True,
        inactive_threshold=_IDLE,
        mem_storage=True,
    )
    consumer = await links.js.add_consumer(STREAM, config)
    if consumer.delivered is None or consumer.num_pending is None:
        raise BrokerUnavailableError("invalid CONSUMER.CREATE response from nats-server")
    yield consumer.name, consumer.delivered.stream_seq, consumer.num_pending
    await links.js.delete_consumer(STREAM, consumer.name)
