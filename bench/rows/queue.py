"""Queue groups: empty jobs against a JetStream work queue, scaling with workers, and a worker's start."""

import asyncio
import sys
import time
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import AbstractAsyncContextManager, AsyncExitStack, aclosing, asynccontextmanager
from functools import partial

from nats.aio.client import Client as Nats
from nats.js.api import RetentionPolicy, StreamConfig

from bench.harness import Case, Metric, Sample, Variant
from bench.plan import Plan
from bench.support import queue_workers
from bench.support.processes import run_until_ready
from bench.support.queue_workers import QUEUE, STREAM, SUBJECT
from bench.testbed import Testbed
from unibus import Room
from unibus.client._config.identity_file import new_identity

SLOW_JOB_SECONDS = 0.1
CONCURRENCIES = (1, 16)


async def cases(testbed: Testbed, plan: Plan) -> AsyncGenerator[Case]:
    await testbed.sender.admin.add_user("worker", new_identity(testbed.directory / "worker.nk").card())
    nats = testbed.synced.publisher
    await nats.jetstream().add_stream(
        StreamConfig(name=STREAM, subjects=[SUBJECT], retention=RetentionPolicy.WORK_QUEUE)
    )
    for concurrency in CONCURRENCIES:
        room = await create_room(testbed, f"empty-{concurrency}")
        async with (
            run_workers(testbed, room, 4, concurrency),
            _run_all(testbed, 4, "nats", testbed.synced.server.url, str(concurrency)),
        ):
            yield Case(
                (Metric(f"empty jobs, 4 workers, {concurrency} at once each", "jobs/s"),),
                (
                    Variant("unibus", partial(measure_job_rate, room, plan.jobs)),
                    Variant("JetStream work queue, synced", partial(_reference_rate, nats, plan.jobs), (">= 0.5",)),
                ),
                timeout=120,
            )
    many, one = await create_room(testbed, "many"), await create_room(testbed, "one")
    async with run_workers(testbed, many, 8, 1, SLOW_JOB_SECONDS), run_workers(testbed, one, 1, 1, SLOW_JOB_SECONDS):
        yield Case(
            (Metric("100 ms jobs, 8 workers", "jobs/s"),),
            (
                Variant("unibus", partial(measure_job_rate, many, plan.slow_jobs)),
                Variant("one worker", partial(measure_job_rate, one, plan.slow_jobs // 8), (">= 6",)),
            ),
        )
    used, empty = await create_room(testbed, "used"), await create_room(testbed, "unused")
    async with run_workers(testbed, used, 1, CONCURRENCIES[-1]):
        await measure_job_rate(used, plan.finished_jobs)
    yield Case(
        (Metric(f"worker start after {plan.finished_jobs:,} jobs", "ms"),),
        (
            Variant("unibus", partial(_start_time, testbed, used)),
            Variant("empty room", partial(_start_time, testbed, empty), ("<= 1.5",)),
        ),
    )


async def create_room(testbed: Testbed, name: str) -> Room:
    room = await testbed.sender.create_room(f"queue-{name}")
    await room.add("worker")
    return room


@asynccontextmanager
async def _run_all(testbed: Testbed, count: int, *arguments: str) -> AsyncIterator[None]:
    command = [sys.executable, "-P", queue_workers.__file__, *arguments]
    async with AsyncExitStack() as stack:
        for number in range(count):
            log = testbed.directory / f"{arguments[0]}-worker-{number}.log"
            await stack.enter_async_context(run_until_ready(command, "ready", log))
        yield


def run_workers(
    testbed: Testbed, room: Room, count: int, concurrency: int, seconds: float = 0, *, ordered: bool = False
) -> AbstractAsyncContextManager[None]:
    identity = str(testbed.directory / "worker.nk")
    options = (str(concurrency), str(seconds), "ordered" if ordered else "unordered")
    return _run_all(testbed, count, "unibus", testbed.url, identity, room.id, *options)


async def measure_job_rate(room: Room, jobs: int) -> Sample:
    """Time from the first job's submission to the last one's reply. Jobs start in order."""
    started = time.perf_counter()
    for _ in range(jobs - 1):
        room.send_nowait(b"")
    async with aclosing(room.messages(await room.send(b"last"))) as replies:
        await anext(replies)
    elapsed = time.perf_counter() - started
    while [job async for job in room.queue(QUEUE, workers=["worker"]).jobs()]:  # noqa: ASYNC110 - no event to wait for
        await asyncio.sleep(0.01)
    return (jobs / elapsed,)


async def _reference_rate(nats: Nats, jobs: int) -> Sample:
    done, jetstream = await nats.subscribe("done"), nats.jetstream()
    started = time.perf_counter()
    acks = [await jetstream.publish_async(SUBJECT, b"") for _ in range(jobs - 1)]
    await asyncio.gather(*acks, jetstream.publish(SUBJECT, b"last", timeout=60))
    await done.next_msg(timeout=120)
    elapsed = time.perf_counter() - started
    await done.unsubscribe()
    return (jobs / elapsed,)


async def _start_time(testbed: Testbed, room: Room) -> Sample:
    started = time.perf_counter()
    async with run_workers(testbed, room, 1, 1):
        return (1000 * (time.perf_counter() - started),)
