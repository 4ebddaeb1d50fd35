"""What one job costs beside many idle workers. The workers are separate clients in the benchmark's process.

Each job has a reply.
"""

import asyncio
import os
from collections.abc import AsyncGenerator
from contextlib import AsyncExitStack
from functools import partial

from bench.harness import Case, Metric, Sample, Variant
from bench.plan import Plan
from bench.support.counters import total_cpu_seconds
from bench.testbed import Testbed
from unibus import Message, connect
from unibus._util.tasks import cancel_tasks
from unibus.crypto.identity import IdentityKeys

MANY, FEW = 20, 2
SETTLE_SECONDS = 1.0
PAUSE = 0.15  # seconds after a job's start, in which its other frames arrive


async def cases(testbed: Testbed, plan: Plan) -> AsyncGenerator[Case]:
    identity = IdentityKeys.from_secret(os.urandom(32))
    await testbed.sender.admin.add_user("worker", identity.card())
    measure = partial(_measure, testbed, identity, plan.lone_jobs)
    name = f"one job beside {MANY} idle workers"
    yield Case(
        (Metric(f"{name}: frames", "frames", "<= 10"), Metric(f"{name}: CPU of all processes", "ms")),
        (Variant("unibus", partial(measure, MANY)), Variant(f"{FEW} workers", partial(measure, FEW), ("", "<= 3"))),
        timeout=120,
    )


async def _measure(testbed: Testbed, identity: IdentityKeys, jobs: int, workers: int) -> Sample:
    room = await testbed.sender.create_room(f"pool-{os.urandom(4).hex()}")
    await room.add("worker")
    starts: asyncio.Queue[Message] = asyncio.Queue()

    async def handle(job: Message) -> str:
        starts.put_nowait(job)
        return "done"

    async def run_job() -> int:
        receipt = await room.send("job")
        await starts.get()
        await asyncio.sleep(PAUSE)
        return receipt.sequence

    async with AsyncExitStack() as stack:
        for _ in range(workers):
            client = await stack.enter_async_context(connect(testbed.url, identity))
            queue = (await client.room(room.id)).queue("pool")
            ready = asyncio.Event()
            stack.push_async_callback(cancel_tasks, asyncio.create_task(queue.work(handle, on_ready=ready.set)))
            await ready.wait()
        await run_job()  # every worker claims the first job, and so learns of the others
        await asyncio.sleep(SETTLE_SECONDS)
        cpu_before = total_cpu_seconds(testbed.node_pids)
        sequences = [await run_job() for _ in range(jobs)]
        cpu = total_cpu_seconds(testbed.node_pids) - cpu_before
    return (sequences[-1] - sequences[0]) / (jobs - 1), 1000 * cpu / jobs
