"""Submit jobs to two workers and wait for the results, compared with RQ and Celery on Redis.

RQ and Celery use their default workers, and Redis its default persistence, which does not sync each job.
"""

import asyncio
import time
from collections.abc import AsyncGenerator
from contextlib import AsyncExitStack
from functools import partial
from statistics import median

from bench.harness import REPORTED, Case, Metric, Sample, Variant
from bench.plan import Plan
from bench.rows.queue import create_room, run_workers
from bench.support.processes import run_server, run_until_ready
from bench.support.queue_workers import QUEUE
from bench.support.references import find_script, module_command, run_round
from bench.testbed import Testbed
from unibus.client._config.identity_file import new_identity
from unibus.deploy.ports import free_ports
from unibus.queues import Queue

WORKERS = 2
SINGLE_JOBS = 20
CONCURRENT_JOBS = 100
REFERENCES = {"RQ": "<= 1", "Celery": REPORTED}


async def cases(testbed: Testbed, plan: Plan) -> AsyncGenerator[Case]:
    directory, (port,) = testbed.directory, free_ports(1)
    await testbed.sender.admin.add_user("worker", new_identity(directory / "worker.nk").card())
    room = await create_room(testbed, "submit")
    variants = [Variant("unibus", partial(_submit, room.queue(QUEUE, workers=["worker"])))]
    async with run_workers(testbed, room, WORKERS, 1), AsyncExitStack() as stack:
        if redis := find_script("redis-server", "Redis", plan):
            command = [str(redis), "--bind", "127.0.0.1", "--port", str(port), "--dir", str(directory)]
            await stack.enter_async_context(run_server(command, port, directory / "redis.log"))
        for name, target in REFERENCES.items():
            if redis and (script := find_script(name.lower(), name, plan)):
                command = module_command(script, "redis_jobs", name.lower(), f"redis://127.0.0.1:{port}")
                for number in range(WORKERS):
                    log_file = directory / f"{name}-worker-{number}.log"
                    await stack.enter_async_context(run_until_ready(command, "ready", log_file))
                command = [*command, str(SINGLE_JOBS), str(CONCURRENT_JOBS)]
                variants.append(Variant(name, partial(run_round, command, directory / f"{name}.log"), (target, target)))
        metrics = Metric("one job and its result", "ms"), Metric(f"{CONCURRENT_JOBS} jobs at once, with results", "ms")
        yield Case(metrics, tuple(variants), timeout=120)


async def _submit(queue: Queue) -> Sample:
    async def run(jobs: int) -> float:
        started = time.perf_counter()
        assert all(await asyncio.gather(*(queue.submit("job") for _ in range(jobs))))
        return 1000 * (time.perf_counter() - started)

    return median([await run(1) for _ in range(SINGLE_JOBS)]), await run(CONCURRENT_JOBS)
