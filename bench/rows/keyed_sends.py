"""Sequential sends and jobs with an idempotency key, beside other senders, compared with the same calls without one."""

import asyncio
import secrets
import time
from collections.abc import AsyncGenerator, Awaitable, Callable
from functools import partial

from tests.support.internals import context_of

from bench.harness import Case, Metric, Sample, Variant
from bench.plan import Plan
from bench.testbed import Testbed
from unibus import Room, connect
from unibus._util.tasks import cancel_tasks

WARM_UP_SENDS = 5  # the first keys each read what the room has stored since the previous round
OTHER_SENDERS_PAUSE = 0.01  # seconds between the messages of each other sender


async def cases(testbed: Testbed, plan: Plan) -> AsyncGenerator[Case]:
    room, receiver_room = await testbed.create_room("keyed")
    async with connect(testbed.url, context_of(testbed.sender).identity) as same_user:
        others = [asyncio.create_task(_keep_sending(other)) for other in (receiver_room, await same_user.room(room.id))]
        try:
            for name, send in {"send": room.send, "enqueue": room.queue("jobs").enqueue}.items():
                measure = partial(_measure, send, plan.keyed_seconds)
                yield Case(
                    (Metric(f"sequential {name} with an idempotency key", "messages/s"),),
                    (
                        Variant("unibus", partial(measure, secrets.token_hex)),
                        Variant("without a key", partial(measure, lambda: None), (">= 0.5",)),
                    ),
                    rounds=plan.keyed_rounds,
                    timeout=3 * plan.keyed_seconds + 30,
                )
        finally:
            await cancel_tasks(*others)


async def _keep_sending(room: Room) -> None:
    while True:
        await room.send("other")
        await asyncio.sleep(OTHER_SENDERS_PAUSE)


async def _measure(
    send: Callable[..., Awaitable[object]], seconds: float, create_key: Callable[[], str | None]
) -> Sample:
    for _ in range(WARM_UP_SENDS):
        await send("event", idempotency_key=create_key())
    started = time.perf_counter()
    count = 0
    while (elapsed := time.perf_counter() - started) < seconds:
        await send("event", idempotency_key=create_key())
        count += 1
    return (count / elapsed,)
