"""Workers and waits for the tests of queues."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from tests.support.polling import eventually
from unibus import Message, Room, connect
from unibus._util.tasks import cancel_tasks
from unibus.client._config.identity_file import new_identity
from unibus.client._queues.events import QueueEvent
from unibus.queues import Job, Queue
from unibus.testing import TemporaryBus

TIMEOUT = 60
Open = Callable[[str], Awaitable[Room]]


class Recorder:
    """A handler that records its jobs, fails those that say so, and blocks on "block"."""

    def __init__(self) -> None:
        self.texts: list[str] = []
        self.unblock = asyncio.Event()

    async def __call__(self, message: Message) -> None:
        self.texts.append(message.text)
        if message.text.startswith("block"):
            await self.unblock.wait()
        if message.text.startswith("fail"):
            raise ValueError("no\nluck")

    async def wait_for(self, text: str, count: int = 1) -> None:
        await eventually(lambda: self.texts.count(text) >= count)


@asynccontextmanager
async def working(queue: Queue, handler: Any, **options: Any) -> AsyncIterator[None]:
    ready = asyncio.get_running_loop().create_future()
    task = asyncio.create_task(queue.work(handler, on_ready=lambda: ready.set_result(None), **options))
    try:
        await asyncio.wait([ready, task], return_when=asyncio.FIRST_COMPLETED)
        yield
        if task.done():
            task.result()
    finally:
        await cancel_tasks(task)


async def wait_for_jobs(queue: Queue, states: Sequence[str] = ()) -> list[Job]:
    async with asyncio.timeout(TIMEOUT):
        while True:
            jobs = [job async for job in queue.jobs()]
            if [job.state for job in jobs] == list(states):
                return jobs
            await asyncio.sleep(0.02)


async def wait_for_state(queue: Queue, job_id: str, state: str) -> Job:
    async def look_up() -> Job | None:
        job = await queue.job(job_id)
        return job if job.state == state else None

    return await eventually(look_up)


async def send_all(room: Room, texts: Sequence[str]) -> None:
    await asyncio.gather(*map(room.send_nowait, texts))


async def forge(room: Room, event: QueueEvent) -> None:
    await room.queue("q")._log.send(event)  # noqa: SLF001 - the public API cannot send a false event


@asynccontextmanager
async def stolen_device(bus: TemporaryBus, room: Room, handle: str, tmp_path: Path) -> AsyncIterator[Room]:
    """Yield the room as opened by another device of `handle`, and revoke that device afterwards."""
    laptop = new_identity(tmp_path / "laptop.nk")
    async with connect(profile=bus.profile(handle)) as client:
        await client.devices.add("stolen", laptop)
        async with connect(bus.url, laptop) as thief:
            yield await thief.room(room.id)
        await client.devices.revoke("stolen")
