"""Background signal listeners and request responders."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from tests.support.people import WAIT
from unibus import Room
from unibus.client._signals.requests import Request
from unibus.client._signals.rules import EphemeralMessage
from unibus.client.messages import RejectedFrame


class Ear:
    """Collects a room's signals and rejected frames in the background."""

    def __init__(self, room: Room) -> None:
        self.refused: asyncio.Queue[RejectedFrame] = asyncio.Queue()
        self._heard: asyncio.Queue[EphemeralMessage] = asyncio.Queue()
        self.task = asyncio.create_task(self._hear(room), name="signal-listener")

    async def _hear(self, room: Room) -> None:
        async for signal in room.signals(on_rejected=self.refused.put_nowait):
            self._heard.put_nowait(signal)

    async def next(self) -> EphemeralMessage:
        async with asyncio.timeout(WAIT):
            return await self._heard.get()

    async def refusal(self) -> RejectedFrame:
        async with asyncio.timeout(WAIT):
            return await self.refused.get()

    async def end(self) -> BaseException | None:
        """Wait until listening stops and return the exception that stopped it."""
        async with asyncio.timeout(WAIT):
            await asyncio.wait([self.task])
        return self.task.exception()

    @property
    def silent(self) -> bool:
        return self._heard.empty()


@asynccontextmanager
async def hearing(room: Room) -> AsyncIterator[Ear]:
    """Listen to `room` for the duration of the block."""
    ear = Ear(room)
    try:
        async with asyncio.timeout(WAIT):
            await asyncio.sleep(0)
            await room.listen()
        yield ear
    finally:
        ear.task.cancel()
        await asyncio.gather(ear.task, return_exceptions=True)


@asynccontextmanager
async def answering(room: Room, *, silent: bool = False, decline: bool = False) -> AsyncIterator[list[Request]]:
    """Reply to each request with its text in upper case, and yield the list of received requests."""
    asked: list[Request] = []

    async def answer() -> None:
        async for question in room.requests():
            asked.append(question)
            if decline:
                await question.decline("ask tomorrow")
            elif not silent:
                await question.respond(question.text.upper())

    task = asyncio.create_task(answer(), name="responder")
    try:
        async with asyncio.timeout(WAIT):
            await asyncio.sleep(0)
            await room.listen()
        yield asked
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
