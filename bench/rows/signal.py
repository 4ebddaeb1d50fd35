"""Time from sending a signal, which is not stored, to receiving it, compared with SLIM and ntfy.

SLIM uses a point-to-point session with MLS, without acknowledgements, through a node in another process.
"""

import asyncio
import os
import time
from collections.abc import AsyncGenerator
from contextlib import AsyncExitStack
from functools import partial

from bench.harness import REPORTED, Case, Metric, Sample, Variant
from bench.plan import Plan
from bench.rows.latency import Arrivals, measure_latency, ntfy_latency
from bench.support.ntfy import run_ntfy
from bench.support.processes import run_server
from bench.support.references import find_script, module_command, run_round
from bench.testbed import Testbed
from unibus import Room
from unibus._util.tasks import cancel_tasks
from unibus.deploy.ports import free_ports

BODY_BYTES = 128


async def cases(testbed: Testbed, plan: Plan) -> AsyncGenerator[Case]:
    directory, count, (port,) = testbed.directory, plan.latency_messages, free_ports(1)
    variants = [Variant("unibus", partial(_signal_latency, *await testbed.create_room("signals"), count))]
    async with AsyncExitStack() as stack:
        if script := find_script("slim-bindings-server", "SLIM", plan):
            command = module_command(script, "slim_latency", str(port))
            await stack.enter_async_context(run_server(command, port, directory / "slim-node.log"))
            measure = partial(run_round, [*command, str(count)], directory / "slim.log")
            variants.append(Variant("SLIM with MLS", measure, ("<= 1",)))
        if ntfy := await stack.enter_async_context(run_ntfy(directory, plan)):
            variants.append(Variant("ntfy", partial(ntfy_latency, ntfy.port, b"x" * BODY_BYTES, count), (REPORTED,)))
        yield Case((Metric("signal, send to receive, p50", "ms"),), tuple(variants), timeout=120)


async def _signal_latency(room: Room, receiver_room: Room, count: int) -> Sample:
    arrivals: Arrivals = asyncio.Queue()

    async def read() -> None:
        async for _ in receiver_room.signals():
            arrivals.put_nowait(time.perf_counter())

    reader = asyncio.create_task(read())
    try:
        await receiver_room.listen()
        return await measure_latency(partial(room.signal, os.urandom(BODY_BYTES)), arrivals, count)
    finally:
        await cancel_tasks(reader)
