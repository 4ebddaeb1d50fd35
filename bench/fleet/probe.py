"""Time what a person does in another room."""

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial
from itertools import count
from typing import NamedTuple

from bench.fleet.store import OWNER, PERSON
from unibus import Alert, connect
from unibus._util.tasks import cancel_tasks

PROBE_INTERVAL = 0.25  # seconds; a stall can be this much longer than the longest delay
SEND_TIMEOUT = 300.0  # longer than the default, so that a long stall is measured instead of failing the run

Send = Callable[[], Awaitable[object]]


class Delay(NamedTuple):
    started: float  # from `time.monotonic`
    seconds: float


@asynccontextmanager
async def probe(send: Send) -> AsyncIterator[list[Delay]]:
    """Call `send` on a fixed schedule. The list is complete after the block, whose exit waits for the last calls."""
    delays = []
    sends = []

    async def time_send() -> None:
        started = time.monotonic()
        await send()
        delays.append(Delay(started, time.monotonic() - started))

    async def schedule() -> None:
        while True:
            sends.append(asyncio.create_task(time_send()))
            await asyncio.sleep(PROBE_INTERVAL)

    scheduler = asyncio.create_task(schedule())
    try:
        yield delays
        scheduler.cancel()
        await asyncio.gather(*sends)
    finally:
        await cancel_tasks(scheduler, *sends)


def longest(delays: list[Delay]) -> float:
    return max((delay.seconds for delay in delays), default=0)


@asynccontextmanager
async def connect_person(url: str) -> AsyncIterator[Send]:
    """Yield a function that sends a message and waits for the acknowledgement."""
    async with connect(url, PERSON, send_timeout=SEND_TIMEOUT) as client:
        room = await client.room("people")
        await room.send("hello")
        yield partial(room.send, "hello")


@asynccontextmanager
async def connect_alerts(url: str) -> AsyncIterator[Send]:
    """Yield a function that sends an urgent alert and waits until another user has received it."""
    async with connect(url, OWNER, send_timeout=SEND_TIMEOUT) as sender, connect(url, PERSON) as receiver:
        outgoing = await sender.room("people")
        incoming = await receiver.room("people")
        start = await outgoing.send("hello")
        numbers = count()
        received: dict[str, asyncio.Event] = {}

        async def receive() -> None:
            async for message in incoming.messages(start):
                received[message.text].set()

        async def send() -> None:
            text = f"alert {next(numbers)}"
            received[text] = asyncio.Event()
            await outgoing.send(Alert(text, priority=5))
            await asyncio.wait_for(received[text].wait(), SEND_TIMEOUT)

        reader = asyncio.create_task(receive())
        try:
            await send()
            yield send
        finally:
            await cancel_tasks(reader)
