"""Staggers the senders of a large room when a key rotation is due.

Every sender finds the rotation due at the same moment. Each attempt uploads a sealed key for every member, and only one
attempt can succeed. So each sender first waits a random time, and stops waiting when another sender has rotated.
"""

import asyncio
import math
import random

from unibus.client._logs.replica import LogReplica
from unibus.client._logs.room_log import RoomLog

SMALL_ROOM_WRITERS = 16
"""With at most this many writers, a sender rotates at once."""
DOUBLING_INTERVAL = 0.25
"""Seconds in which the number of senders whose delay has ended doubles."""


def choose_delay(writers: int) -> float:
    """Return random seconds to wait before rotating the key of a room in which `writers` members may send.

    Few senders get a short delay and most get a long one, so the first sender has a head start however many of the
    writers are sending. Uniform delays would need a range that grows in proportion to the room.
    """
    if writers <= SMALL_ROOM_WRITERS:
        return 0.0
    rank = random.uniform(1, writers)  # noqa: S311 - jitter
    return DOUBLING_INTERVAL * math.log2(rank)


async def wait_for_rotation(replica: LogReplica, room: RoomLog, max_delay: float) -> None:
    """Give the other senders up to `max_delay` seconds to make a due rotation. It may still be due afterwards."""
    writers = sum(room.state.may_write(user, replica.directory) for user in room.state.roles)
    delay = min(choose_delay(writers), max_delay)
    if delay <= 0:
        return
    rotated = asyncio.Event()

    def on_records(*_: object) -> None:
        if not room.state.rotation_due(replica.directory):
            rotated.set()

    replica.observers.add(on_records)
    try:
        async with asyncio.timeout(delay):
            await rotated.wait()
    except TimeoutError:
        await room.catch_up()  # a client that is not connected to NATS gets no announcement
    finally:
        replica.observers.discard(on_records)
