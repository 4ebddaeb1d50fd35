"""A backlog of empty jobs through an ordered queue, compared with an unordered queue. Each has one worker."""

from collections.abc import AsyncGenerator
from functools import partial

from bench.harness import Case, Metric, Variant
from bench.plan import Plan
from bench.rows.queue import create_room, measure_job_rate, run_workers
from bench.testbed import Testbed
from unibus.client._config.identity_file import new_identity


async def cases(testbed: Testbed, plan: Plan) -> AsyncGenerator[Case]:
    await testbed.sender.admin.add_user("worker", new_identity(testbed.directory / "worker.nk").card())
    ordered = await create_room(testbed, "ordered")
    unordered = await create_room(testbed, "unordered")
    async with run_workers(testbed, ordered, 1, 1, ordered=True), run_workers(testbed, unordered, 1, 1):
        yield Case(
            (Metric("a backlog through an ordered queue", "jobs/s"),),
            (
                Variant("unibus", partial(measure_job_rate, ordered, plan.jobs)),
                Variant("unordered, one job at a time", partial(measure_job_rate, unordered, plan.jobs), (">= 0.9",)),
            ),
            timeout=120,
        )
