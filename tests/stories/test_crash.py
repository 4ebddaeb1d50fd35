"""A node is killed while several people send. They notice only a pause, and each message is stored once, in order."""

import asyncio
from contextlib import AsyncExitStack
from pathlib import Path

from tests.support.bus import run_bus
from tests.support.polling import eventually
from unibus import Position, Room

SENDERS = ("ada", "bob", "cyd")


async def test_acknowledged_messages_survive_kill_9(tmp_path: Path) -> None:
    acknowledged: dict[str, list[Position]] = {handle: [] for handle in SENDERS}
    stop = asyncio.Event()

    async def send_numbers(room: Room, positions: list[Position]) -> None:
        while not stop.is_set():
            positions.append(await room.send(str(len(positions))))

    async def wait_for_progress() -> None:
        targets = {handle: len(acknowledged[handle]) + 20 for handle in SENDERS}
        await eventually(lambda: all(len(acknowledged[handle]) >= targets[handle] for handle in SENDERS))

    async with run_bus(tmp_path / "data", users=SENDERS, process=True) as bus, AsyncExitStack() as stack:
        clients = {handle: await stack.enter_async_context(bus.connect_as(handle)) for handle in SENDERS}
        room = await clients["ada"].create_room("counting")
        await room.add("bob")
        await room.add("cyd")

        async with asyncio.TaskGroup() as tasks:
            for handle, client in clients.items():
                tasks.create_task(send_numbers(await client.room("counting"), acknowledged[handle]))
            await wait_for_progress()

            await bus.kill()  # SIGKILL, for the daemon and its nats-server
            await bus.start()

            await wait_for_progress()
            stop.set()

        stored = [message async for message in room.messages("start", follow=False)]

    for handle, positions in acknowledged.items():
        messages = [message for message in stored if message.handle == handle]
        assert [message.text for message in messages] == [str(number) for number in range(len(positions))]
        assert [message.position for message in messages] == positions
