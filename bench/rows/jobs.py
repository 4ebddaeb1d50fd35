"""Jobs in bulk through `queue submit --lines`, and delayed jobs, compared with RQ and with ordinary jobs.

Lateness covers 200 jobs that fall due 130 ms apart, and ends when unibus signs the reply, or when RQ calls the
function. The rates count 10,000 jobs and their replies, 16 at once. The jobs in random order are stored ten to a frame,
and all fall due within 0.1 s.
"""

import asyncio
import random
import time
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import AsyncExitStack, aclosing
from datetime import UTC, datetime, timedelta
from functools import partial
from itertools import batched

from tests.support.internals import context_of

from bench.harness import Case, Metric, Sample, Variant, percentile
from bench.plan import Plan
from bench.rows.queue import create_room, run_workers
from bench.support.commands import CommandLine
from bench.support.processes import run_server, run_until_ready
from bench.support.queue_workers import QUEUE
from bench.support.references import find_script, module_command, run_round
from bench.testbed import Testbed
from unibus import Room
from unibus.client._config.identity_file import new_identity
from unibus.deploy.ports import free_ports

PAYLOAD = "x" * 100
CONCURRENCY = 16
TIMEOUT = 900.0  # seconds per round
SPACING = 0.13  # seconds between the due times of the jobs whose lateness is measured
JOBS_PER_FRAME = 10  # of those that fall due in random order
DUE_WINDOW = 0.1  # seconds in which those jobs fall due


async def cases(testbed: Testbed, plan: Plan) -> AsyncGenerator[Case]:
    directory = testbed.directory
    await testbed.sender.admin.add_user("worker", new_identity(directory / "worker.nk").card())
    cli = CommandLine(directory / "cli", testbed.url, context_of(testbed.sender).identity)

    async def submit_lines(room: Room, *options: str) -> Sample:
        path = directory / "jobs.txt"
        path.write_text(f"{PAYLOAD}\n" * plan.piped_lines)
        arguments = ("queue", "submit", room.id, "--queue", QUEUE, "--no-wait", "--lines", *options)
        _, seconds, _ = await cli.measure(*arguments, stdin=path)
        return (plan.piped_lines / seconds,)

    bulk = await create_room(testbed, "bulk")
    punctual = await create_room(testbed, "punctual")
    bulk_variants = [Variant("unibus", partial(submit_lines, bulk))]
    lateness_variants = [Variant("unibus", partial(_measure_lateness, punctual, plan.timed_jobs))]
    async with AsyncExitStack() as stack:
        if rq := await _start_rq(testbed, plan, stack):
            enqueue_many = partial(rq, "bulk", str(plan.piped_lines), PAYLOAD)
            bulk_variants.append(Variant("RQ's enqueue_many", enqueue_many, (">= 2",)))
            schedule = partial(rq, "lateness", str(plan.timed_jobs), str(SPACING))
            lateness_variants.append(Variant("RQ's scheduler", schedule, ("<= 0.5",)))
        yield _case(f"{plan.piped_lines:,} jobs through queue submit --lines", "jobs/s", *bulk_variants)
        async with run_workers(testbed, punctual, 1, 1):
            yield _case("a delayed job's lateness, p99", "ms", *lateness_variants)

    crowded = await create_room(testbed, "crowded")
    plain = await create_room(testbed, "plain")
    shuffled = await create_room(testbed, "shuffled")
    async with run_workers(testbed, plain, 1, CONCURRENCY):
        ordinary_rate = partial(_measure_ordinary, plain, plan.shuffled_jobs)
        async with run_workers(testbed, crowded, 1, CONCURRENCY):
            await submit_lines(crowded, "--delay", "1d")
            await _measure_ordinary(crowded, 1)  # the worker has then read the delayed jobs
            yield _case(
                f"ordinary jobs beside {plan.piped_lines:,} delayed ones",
                "jobs/s",
                Variant("unibus", partial(_measure_ordinary, crowded, plan.shuffled_jobs)),
                Variant("none waiting", ordinary_rate, (">= 0.8",)),
            )
        async with run_workers(testbed, shuffled, 1, CONCURRENCY):
            yield _case(
                f"{plan.shuffled_jobs:,} delayed jobs, due in random order",
                "jobs/s",
                Variant("unibus", partial(_measure_shuffled, shuffled, plan.shuffled_jobs, plan.shuffled_delay)),
                Variant("ordinary jobs", ordinary_rate, (">= 0.3",)),
            )


def _case(name: str, unit: str, *variants: Variant) -> Case:
    return Case((Metric(name, unit),), variants, rounds=1, timeout=TIMEOUT)


async def _start_rq(testbed: Testbed, plan: Plan, stack: AsyncExitStack) -> Callable[..., Awaitable[Sample]] | None:
    """Start Redis and a worker with a scheduler. Return a function that runs one measurement of `redis_jobs`."""
    redis = find_script("redis-server", "Redis", plan)
    script = find_script("rq", "RQ", plan)
    if redis is None or script is None:
        return None
    directory = testbed.directory
    (port,) = free_ports(1)
    url = f"redis://127.0.0.1:{port}"
    server = [str(redis), "--bind", "127.0.0.1", "--port", str(port), "--dir", str(directory)]
    await stack.enter_async_context(run_server(server, port, directory / "redis.log"))
    worker = module_command(script, "redis_jobs", "rq-scheduler", url)
    await stack.enter_async_context(run_until_ready(worker, "ready", directory / "rq-worker.log"))

    async def measure(name: str, *arguments: str) -> Sample:
        command = module_command(script, "redis_jobs", f"rq-{name}", url, *arguments)
        return await run_round(command, directory / f"rq-{name}.log")

    return measure


async def _measure_lateness(room: Room, count: int) -> Sample:
    """Time from each job's due time to the signing of its reply."""
    queue = room.queue(QUEUE, workers=["worker"])

    async def run(due_at: datetime) -> float:
        reply = await queue.submit(PAYLOAD, at=due_at)
        assert reply is not None
        return 1000 * (reply.sent_at - due_at).total_seconds()

    first = datetime.now(UTC) + timedelta(seconds=3)
    delays = await asyncio.gather(*(run(first + timedelta(seconds=SPACING * number)) for number in range(count)))
    return (percentile(delays, 0.99),)


async def _measure_ordinary(room: Room, count: int) -> Sample:
    start = await room.send(b"")  # an empty job gets no reply
    started = time.time()
    for _ in range(count):
        room.send_nowait(PAYLOAD)
    return (count / (await _wait_for_replies(room, str(start), count) - started),)


async def _measure_shuffled(room: Room, count: int, delay: float) -> Sample:
    queue = room.queue(QUEUE, workers=["worker"])
    generator = random.Random(0)  # noqa: S311 - no secret
    first = time.time() + delay
    due_times = [datetime.fromtimestamp(first + DUE_WINDOW * generator.random(), UTC) for _ in range(count)]
    for frame in batched(due_times, JOBS_PER_FRAME, strict=False):
        await asyncio.gather(*(queue.enqueue(PAYLOAD, at=due_at) for due_at in frame))
    if time.time() > first:
        raise TimeoutError(f"storing {count} delayed jobs took more than their delay of {delay:.0f} s")
    return (count / (await _wait_for_replies(room, "start", count) - first),)


async def _wait_for_replies(room: Room, since: str, count: int) -> float:
    """Return the Unix time at which the worker's reply number `count` arrived."""
    async with aclosing(room.messages(since)) as messages:
        while count:
            count -= (await anext(messages)).handle == "worker"
    return time.time()
