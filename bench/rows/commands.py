"""The CPU time of whole commands: `unibus work` around a shell command, a second `room list`, and one send.

The cost of `unibus work` includes the shell command, but not the worker's start or the node.
"""

import asyncio
import os
import subprocess
import sys
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing
from functools import partial

from tests.support.internals import context_of

from bench.harness import REPORTED, Case, Metric, Sample, Variant, run_concurrently
from bench.plan import Plan
from bench.support.commands import CommandLine, time_process
from bench.support.counters import children_cpu_seconds, cpu_seconds
from bench.support.ntfy import run_ntfy
from bench.testbed import Testbed
from unibus import connect
from unibus.crypto.identity import IdentityKeys

SHELL_COMMAND = ("/bin/sh", "-c", "cat")
FEW_ROOMS = 10
SEND_ONCE = """
import sys, unibus.sync
with unibus.sync.connect(sys.argv[1], sys.argv[2], state=sys.argv[2] + ".state") as client:
    client.room("ops").send("hello")
"""


async def cases(testbed: Testbed, plan: Plan) -> AsyncGenerator[Case]:
    cli = CommandLine(testbed.directory / "cli", testbed.url, context_of(testbed.sender).identity)
    yield Case(
        (Metric("unibus work with a shell command: CPU for a job", "ms"),),
        (
            Variant("unibus", partial(_measure_job, testbed, cli, plan.shell_jobs)),
            Variant("the bare command", partial(_measure_bare_command, plan.shell_jobs), ("<= 4",)),
        ),
        timeout=120,
    )

    many = await _prepare_listing(testbed, plan.listed_rooms)
    few = await _prepare_listing(testbed, FEW_ROOMS)
    yield Case(
        (Metric(f"a second room list, {plan.listed_rooms:,} rooms: CPU of client and server", "ms"),),
        (Variant("unibus", many), Variant(f"{FEW_ROOMS} rooms", few, ("<= 2",))),
    )

    await testbed.create_room("ops")
    send = partial(_measure_children, partial(cli.time, "send", "ops", "hello", lines=1))
    async with run_ntfy(testbed.directory, plan) as ntfy:
        variants = [Variant("unibus", send)]
        if ntfy:
            arguments = "publish", f"--config={os.devnull}", f"http://127.0.0.1:{ntfy.port}/ops", "hello"
            publish = partial(time_process, testbed.directory, ntfy.program, *arguments, lines=1)
            variants.append(Variant("ntfy publish", partial(_measure_children, publish), ("<= 10",)))
        yield Case((Metric("unibus send: CPU", "ms"),), tuple(variants))
    arguments = "-c", SEND_ONCE, testbed.url, str(cli.identity_path)
    program = partial(time_process, testbed.directory, sys.executable, *arguments, lines=0)
    yield Case(
        (Metric("a blocking program that sends once: CPU", "ms"),),
        (Variant("unibus", partial(_measure_children, program)), Variant("unibus send", send, (REPORTED,))),
    )


async def _measure_children(run: Callable[[], Awaitable[object]]) -> Sample:
    """Return the milliseconds of CPU of the processes that `run` starts and waits for."""
    before = children_cpu_seconds()
    await run()
    return (1000 * (children_cpu_seconds() - before),)


async def _measure_job(testbed: Testbed, cli: CommandLine, jobs: int) -> Sample:
    """Run a worker for one job and for many, so that the difference leaves out its start."""

    async def work(count: int) -> None:
        room = await testbed.sender.create_room(f"jobs-{os.urandom(4).hex()}")
        for _ in range(count - 1):
            room.send_nowait("job")
        last_job = await room.send("last")
        async with (
            cli.running("work", room.id, "--queue=shell", "--", *SHELL_COMMAND),
            aclosing(room.messages(last_job)) as replies,
        ):
            async for reply in replies:
                if reply.text == "last":
                    break

    (start,) = await _measure_children(partial(work, 1))
    (total,) = await _measure_children(partial(work, jobs + 1))
    return ((total - start) / jobs,)


async def _measure_bare_command(jobs: int) -> Sample:
    def run_all() -> None:  # uvloop would fork the benchmark, and the child would pay for the copy
        for _ in range(jobs):
            subprocess.run(SHELL_COMMAND, input=b"job", capture_output=True, check=True)

    (total,) = await _measure_children(partial(asyncio.to_thread, run_all))
    return (total / jobs,)


async def _prepare_listing(testbed: Testbed, rooms: int) -> Callable[[], Awaitable[Sample]]:
    """Create a user with this many rooms, and list them for the first time."""
    handle = f"lister-{rooms}"
    identity = IdentityKeys.from_secret(os.urandom(32))
    await testbed.sender.admin.add_user(handle, identity.card())
    async with connect(testbed.url, identity) as client:
        await run_concurrently([f"room-{number}" for number in range(rooms)], client.create_room, 8)
    cli = CommandLine(testbed.directory / handle, testbed.url, identity)
    list_rooms = partial(cli.time, "room", "list", lines=rooms)
    await list_rooms()

    async def measure() -> Sample:
        before = cpu_seconds(testbed.node_pids)
        (client_cpu,) = await _measure_children(list_rooms)
        return (client_cpu + 1000 * (cpu_seconds(testbed.node_pids) - before),)

    return measure
