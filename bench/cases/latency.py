"""How long one message takes from the call that publishes it to the code that gets it, one message at a time.

And a signal, which is encrypted and signed as a message is, and promises what a message of nats-py's core does.
"""

import asyncio
import os
import time
from collections.abc import AsyncGenerator, Awaitable, Callable

from nats.aio.msg import Msg
from nats.js.api import DeliverPolicy

from bench import promises
from bench.harness import Case, Metric, Sample, Side, percentile
from bench.plan import Plan
from bench.stage import Plain, Stage
from unibus.tasks import end_tasks

Arrivals = asyncio.Queue[float]


async def cases(stage: Stage, plan: Plan) -> AsyncGenerator[Case, None]:
    """A message beside nats-py without a store and with one that syncs; a signal beside the former."""
    body = os.urandom(128)
    count = plan.latency_messages
    yield Case(
        (Metric("delivery, p50", "ms"), Metric("delivery, p99", "ms")),
        (
            Side("unibus", promises.UNIBUS, lambda: _unibus(stage, body, count)),
            Side("nats-py core", promises.CORE, lambda: _core(stage.plain, body, count)),
            Side("nats-py, synced", promises.SYNCED, lambda: _stored(stage.synced, body, count), ("<= 2.7",)),
        ),
    )
    yield Case(
        (Metric("signal, p50", "ms"), Metric("signal, p99", "ms")),
        (
            Side("unibus", promises.SIGNAL, lambda: _signal(stage, body, count)),
            Side("nats-py core", promises.CORE, lambda: _core(stage.plain, body, count)),
        ),
    )


async def _one_at_a_time(publish: Callable[[], Awaitable[object]], arrivals: Arrivals, count: int) -> Sample:
    seconds = []
    for _ in range(count):
        begin = time.perf_counter()
        await publish()
        seconds.append(await arrivals.get() - begin)
    return percentile(seconds, 0.50) * 1000, percentile(seconds, 0.99) * 1000


async def _unibus(stage: Stage, body: bytes, count: int) -> Sample:
    # A room for each round: nothing of an earlier one is on its way in it.
    room, reading = await stage.room("delivery")
    arrivals: Arrivals = asyncio.Queue()
    open_now = asyncio.Event()

    async def read() -> None:
        async for message in reading.messages("now"):
            if message.data == body:
                arrivals.put_nowait(time.perf_counter())
            else:
                open_now.set()

    reader = asyncio.create_task(read())
    try:
        # "now" is when the daemon has opened the delivery, and the first message that comes says that it has.
        while not open_now.is_set():
            await room.send(b"is this on?")
        sample = await _one_at_a_time(lambda: room.send(body), arrivals, count)
    finally:
        await end_tasks(reader)
    return sample


async def _signal(stage: Stage, body: bytes, count: int) -> Sample:
    room, hearing = await stage.room("signals")
    arrivals: Arrivals = asyncio.Queue()

    async def hear() -> None:
        async for _ in hearing.signals():
            arrivals.put_nowait(time.perf_counter())

    hearer = asyncio.create_task(hear())
    try:
        await hearing.listen()
        await room.signal(body)
        await arrivals.get()
        return await _one_at_a_time(lambda: room.signal(body), arrivals, count)
    finally:
        await end_tasks(hearer)


async def _core(plain: Plain, body: bytes, count: int) -> Sample:
    arrivals: Arrivals = asyncio.Queue()

    async def arrived(_: Msg) -> None:
        arrivals.put_nowait(time.perf_counter())

    subscription = await plain.receiver.subscribe("core.delivery", cb=arrived)
    # nats-py's flush sends its PING ahead of what waits to be written: only the second one comes after the SUB.
    await plain.receiver.flush()
    await plain.receiver.flush()
    sample = await _one_at_a_time(lambda: plain.publisher.publish("core.delivery", body), arrivals, count)
    await subscription.unsubscribe()
    return sample


async def _stored(plain: Plain, body: bytes, count: int) -> Sample:
    arrivals: Arrivals = asyncio.Queue()

    async def arrived(_: Msg) -> None:
        arrivals.put_nowait(time.perf_counter())

    subscription = await plain.receiver.jetstream().subscribe(
        "plain.delivery", cb=arrived, ordered_consumer=True, deliver_policy=DeliverPolicy.NEW
    )
    publisher = plain.publisher.jetstream()
    sample = await _one_at_a_time(lambda: publisher.publish("plain.delivery", body), arrivals, count)
    await subscription.unsubscribe()
    return sample
