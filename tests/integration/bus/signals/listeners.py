"""Background signal listeners and request responders."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from tests.support.clients import TIMEOUT
from unibus import Room
from unibus.client._signals.requests import Request
from unibus.client._signals.rules import Signal
from unibus.client.messages import RejectedFrame


class SignalListener:
    """Collects a room's signals and rejected frames in the background."""

    def __init__(self, room: Room) -> None:
        self.rejected: asyncio.Queue[RejectedFrame] = asyncio.Queue()
        self._signals: asyncio.Queue[Signal] = asyncio.Queue()
        self.task = asyncio.create_task(self._listen(room), name="signal-listener")

    async def _listen(self, room: Room) -> None:
        async for signal in room.signals(on_rejected=self.rejected.put_nowait):
            self._signals.put_nowait(signal)

    async def next(self) -> Signal:
        async with asyncio.timeout(TIMEOUT):
            return await self._signals.get()

    async def next_rejection(self) -> RejectedFrame:
        async with asyncio.timeout(TIMEOUT):
            return await self.rejected.get()

    async def wait_error(self) -> BaseException | None:
        """Wait until listening stops and return the exception that stopped it."""
        async with asyncio.timeout(TIMEOUT):
            await asyncio.wait([self.task])
        return self.task.exception()

    @property
    def empty(self) -> bool:
        return self._signals.empty()


@asynccontextmanager
async def listen_for_signals(room: Room) -> AsyncIterator[SignalListener]:
    """Listen to `room` for the duration of the block."""
    listener = SignalListener(room)
    try:
        async with asyncio.timeout(TIMEOUT):
            await asyncio.sleep(0)
            await room.listen()
        yield listener
    finally:
        listener.task.cancel()
        await asyncio.gather(listener.task, return_exceptions=True)


@asynccontextmanager
async def serve_requests(room: Room, *, silent: bool = False, decline: bool = False) -> AsyncIterator[list[Request]]:
    """Reply to each request with its text in upper case, and yield the list of received requests."""
    requests: list[Request] = []

    async def respond() -> None:
        async for request in room.requests():
            requests.append(request)
            if decline:
                await request.decline("ask tomorrow")
            elif not silent:
                await request.reply(request.text.upper())

    task = asyncio.create_task(respond(), name="responder")
    try:
        async with asyncio.timeout(TIMEOUT):
            await asyncio.sleep(0)
            await room.listen()
        yield requests
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
