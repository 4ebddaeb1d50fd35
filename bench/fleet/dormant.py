"""Three actions in dormant rooms, each of which has one message at the start of the store and one at its end.

Without the blocks' indexes, each action makes nats-server read everything between the two messages.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import NamedTuple

from bench.fleet.node import BLOCK_CACHE_SECONDS
from bench.fleet.probe import SEND_TIMEOUT, Send, longest, probe
from bench.fleet.store import OWNER
from bench.harness import MEGABYTE
from unibus import Client, Message, Room, UnibusError, connect

NEW_TEXT = "new"
MAX_AGE = 1800  # seconds; only a room's old message is older
POLL_INTERVAL = 0.5
RECOVERY_SECONDS = 3.0  # a scan can continue after the action has its result
_CURSOR = "bench"


class Cost(NamedTuple):
    megabytes_read: float
    longest_send: float
    seconds: float


async def _resume_reader(_client: Client, room: Room, new: Message) -> None:
    (message,) = [message async for message in room.messages(durable=_CURSOR, limit=1)]
    if message.id != new.id:
        raise UnibusError(f"the durable reader got {message.text!r} instead of the new message")


async def _read_latest_after_deletion(_client: Client, room: Room, new: Message) -> None:
    await room.delete_message(new)
    while not (latest := await room.latest()):  # noqa: ASYNC110 - the node erases the frame in the background
        await asyncio.sleep(POLL_INTERVAL)
    if [message.text for message in latest.values()] == [NEW_TEXT]:
        raise UnibusError("latest() returned the deleted message")


async def _expire_old_message(client: Client, room: Room, _new: Message) -> None:
    await room.set_retention(max_age=MAX_AGE, max_bytes=None)
    while await count_frames(client, room) > 1:  # noqa: ASYNC110 - no event
        await asyncio.sleep(POLL_INTERVAL)


async def count_frames(admin: Client, room: Room) -> int:
    return next(usage.frames for usage in await admin.admin.room_usage() if usage.id == room.id)


class Action(NamedTuple):
    label: str
    run: Callable[[Client, Room, Message], Awaitable[None]]


ACTIONS = {
    "durable": Action("a durable reader with one new message", _resume_reader),
    "latest": Action("`latest()` after a deletion", _read_latest_after_deletion),
    "expiry": Action("a quiet room's expiry", _expire_old_message),
}
"""By the name of the room that the action uses."""


class DormantRooms:
    """The rooms of `ACTIONS` on one bus. Each action can run once. The owner's state is kept in `directory`."""

    def __init__(self, url: str, directory: Path) -> None:
        self._connect = partial(connect, url, OWNER, state=directory / "owner.state", timeout=SEND_TIMEOUT)
        self._new_messages: dict[str, Message] = {}

    async def prepare(self) -> None:
        """Read each room's old message with a durable cursor, and then send the new message."""
        async with self._connect() as client:
            for name in ACTIONS:
                room = await client.room(name)
                async for _ in room.messages("start", durable=_CURSOR, limit=1):
                    pass
                receipt = await room.send(NEW_TEXT)
                (self._new_messages[name],) = await room.frame_messages(receipt)

    async def measure(self, name: str, send: Send, count_bytes_read: Callable[[], int]) -> Cost:
        async with self._connect() as client:
            room = await client.room(name)
            action = partial(ACTIONS[name].run, client, room, self._new_messages[name])
            return await measure_cost(action, send, count_bytes_read)


async def measure_cost(action: Callable[[], Awaitable[None]], send: Send, count_bytes_read: Callable[[], int]) -> Cost:
    """Run `action` once nats-server caches no block, and time `send` meanwhile."""
    await asyncio.sleep(BLOCK_CACHE_SECONDS)
    before = count_bytes_read()
    async with probe(send) as delays:
        started = time.monotonic()
        await action()
        seconds = time.monotonic() - started
        await asyncio.sleep(RECOVERY_SECONDS)
    return Cost((count_bytes_read() - before) / MEGABYTE, longest(delays), seconds)
