"""Fan-out from one sender to many receivers, compared with Mosquitto if it is installed. It uses QoS 1 from memory."""

import asyncio
import os
import secrets
import sys
import time
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

from bench.harness import Case, Metric, Sample, Variant
from bench.plan import Plan
from bench.support import mosquitto
from bench.testbed import Testbed
from unibus._util.tasks import cancel_tasks
from unibus.client.client import connect
from unibus.client.room import Room
from unibus.crypto.identity import IdentityKeys

BODY = os.urandom(128)


class DeliveryCounter:
    def __init__(self) -> None:
        self.expected = 0
        self.complete = asyncio.Event()
        self._count = 0

    def expect(self, count: int) -> None:
        self.expected, self._count = count, 0
        self.complete.clear()

    def increment(self) -> None:
        self._count += 1
        if self._count == self.expected:
            self.complete.set()


@dataclass(frozen=True, slots=True)
class Load:
    receivers: int
    count: int


def _mosquitto(port: int, body: bytes, load: Load) -> Callable[[], Awaitable[Sample]]:
    async def measure() -> Sample:
        counter = DeliveryCounter()
        clients = [await mosquitto.connect(port, f"reader-{n}", counter.increment) for n in range(load.receivers)]
        clients.append(await mosquitto.connect(port, "sender"))

        async def send(count: int) -> None:
            for _ in range(count):
                clients[-1].publish(body)

        sample = await _delivery_rate(send, counter, load)()
        for client in clients:
            client.transport.abort()
        return sample

    return measure


def _delivery_rate(
    send: Callable[[int], Awaitable[None]], counter: DeliveryCounter, load: Load
) -> Callable[[], Awaitable[Sample]]:

    async def measure() -> Sample:
        expected = load.count * load.receivers
        counter.expect(expected)
        started = time.perf_counter()
        await send(load.count)
        await counter.complete.wait()
        return (expected / (time.perf_counter() - started),)

    return measure


async def cases(testbed: Testbed, plan: Plan) -> AsyncGenerator[Case]:
    for receivers in plan.receivers:
        count = max(1, plan.deliveries // receivers)
        async with AsyncExitStack() as stack:
            enter = stack.enter_async_context
            room, counter = await enter(_subscribed_room(testbed, receivers))
            variants = [Variant("unibus", _unibus(room, counter, count, receivers))]
            if plan.external_servers:
                variants += await _start_references(stack, testbed.directory, Load(receivers, count))
            yield Case((Metric(f"fan-out to {receivers}", "deliveries/s"),), tuple(variants), timeout=120)


@asynccontextmanager
async def _subscribed_room(testbed: Testbed, receivers: int) -> AsyncIterator[tuple[Room, DeliveryCounter]]:
    counter = DeliveryCounter()
    room = await testbed.sender.create_room(f"fan-out {receivers}")
    readers: list[asyncio.Task[None]] = []
    async with AsyncExitStack() as stack:
        for number in range(receivers):
            identity = IdentityKeys.from_secret(secrets.token_bytes(32))
            await testbed.sender.admin.add_user(f"reader-{receivers}-{number}", identity.card())
            await room.add(identity.device.nkey)
            bus = await stack.enter_async_context(connect(testbed.url, identity))
            readers.append(asyncio.create_task(_read(await bus.room(room.id), counter)))
        try:
            counter.expect(receivers)
            await room.send(BODY)
            await counter.complete.wait()
            yield room, counter
        finally:
            await cancel_tasks(*readers)


async def _read(room: Room, counter: DeliveryCounter) -> None:
    async for _ in room.messages("start"):
        counter.increment()


def _unibus(room: Room, counter: DeliveryCounter, count: int, receivers: int) -> Callable[[], Awaitable[Sample]]:
    async def measure() -> Sample:
        counter.expect(count * receivers)
        started = time.perf_counter()
        for _ in range(count):
            room.send_nowait(BODY)
        await room.flush()
        await counter.complete.wait()
        return (count * receivers / (time.perf_counter() - started),)

    return measure


async def _start_references(stack: AsyncExitStack, directory: Path, load: Load) -> list[Variant]:
    enter, variants = stack.enter_async_context, []
    if broker := mosquitto.find():
        port, _ = await enter(mosquitto.server(directory / f"mosquitto-{load.receivers}", *broker))
        variants.append(Variant("Mosquitto", _mosquitto(port, BODY, load), (">= 2",)))
    else:
        print("skipping Mosquitto: not installed (see docs/capacity.md)", file=sys.stderr)
    return variants
