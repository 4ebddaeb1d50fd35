"""A scenario in which retention runs and readers seek while a restarted node catches up."""

import asyncio
from collections.abc import Callable
from datetime import UTC, datetime

from tests.support.cluster import Cluster
from unibus import Room

ROOMS = 20
MAX_AGE = 30 * 86_400
MAX_BYTES = 2**16


async def check_retention_during_catch_up(
    cluster: Cluster, backlog_frames: int, before_restart: Callable[[], None] = lambda: None
) -> None:
    """Let a node miss `backlog_frames` large frames and then one message per room. None of those may be lost."""
    await cluster.bootstrap()
    lagging = cluster.others((await cluster.leader("messages")).name)[0]
    async with cluster.connect_as("ada", *(node.name for node in cluster.others(lagging.name)), only=True) as ada:
        bulk = await ada.create_room("bulk")
        rooms = [await ada.create_room(f"room-{number}") for number in range(ROOMS)]
        await lagging.stop()
        for _ in range(backlog_frames):
            await bulk.send(bytes(900_000))
        since = datetime.now(UTC)
        for room in rooms:
            await room.send("new")

        async def read(room: Room) -> list[str]:
            return [message.text async for message in room.messages(since, follow=False)]

        async def exercise(room: Room, max_bytes: int | None) -> None:
            while not recovered.done():
                await room.set_retention(max_age=MAX_AGE, max_bytes=max_bytes)  # applies the limits at once
                assert await read(room) == ["new"]

        async def recover() -> None:
            await lagging.start()
            await cluster.wait_healthy(120)

        before_restart()
        async with asyncio.TaskGroup() as tasks:
            recovered = tasks.create_task(recover())
            for number, room in enumerate(rooms):
                tasks.create_task(exercise(room, MAX_BYTES if number % 2 else None))
        assert [[message.text for message in await room.history(10)] for room in rooms] == [["new"]] * ROOMS
