"""A whole `unibus send` process and its round trips, compared with importing its dependencies and with ntfy.

A proxy counts the round trips, including TCP handshakes, by holding back all responses until the traffic stops. A send
takes two to connect and fetch the bus id and the NATS address, one for what is new in the directory, three to log in to
NATS while it fetches the room's records and key, one to subscribe to announcements, and one to publish.

A message on the command line is older than those fetches, so they show every removal that preceded it. For standard
input, a file or the library, both logs are fetched again after the subscription, because a removal in between is not
announced.
"""

import os
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import AsyncExitStack
from functools import partial

from tests.support.internals import context_of

from bench.harness import REPORTED, Case, Metric, Sample, Variant
from bench.plan import Plan
from bench.support.commands import CommandLine, time_process, time_python
from bench.support.ntfy import run_ntfy
from bench.support.round_trips import RoundTripCounter
from bench.testbed import Testbed

IMPORTS = (
    "import aiohttp, click, cryptography.hazmat.primitives.hpke, filelock, nacl.bindings, nats, platformdirs; "
    "from pydantic import BaseModel, Field"
)
Command = Callable[[], Awaitable[Sample]]


async def cases(testbed: Testbed, plan: Plan) -> AsyncGenerator[Case]:
    counter = RoundTripCounter()

    def send(url: str) -> Command:
        return partial(cli.time, f"--url={url}", "send", "ops", "hello", lines=1)

    def publish(program: str, port: int) -> Command:
        arguments = "publish", f"--config={os.devnull}", f"http://127.0.0.1:{port}/ops", "hello"
        return partial(time_process, testbed.directory, program, *arguments, lines=1)

    async def count_round_trips(command: Command) -> Sample:
        counter.reset()
        await command()
        return (counter.count,)

    await testbed.create_room("ops")
    cli = CommandLine(testbed.directory / "cli", testbed.url, context_of(testbed.sender).identity)
    async with AsyncExitStack() as stack:
        enter = stack.enter_async_context
        proxy_url = await enter(counter.forward_bus(testbed.url))
        times = [
            Variant("unibus", send(testbed.url)),
            Variant("importing its dependencies", partial(time_python, testbed.directory, "-c", IMPORTS), (REPORTED,)),
        ]
        counts = [Variant("unibus", partial(count_round_trips, send(proxy_url)))]
        if ntfy := await enter(run_ntfy(testbed.directory, plan)):
            times.append(Variant("ntfy publish", publish(ntfy.program, ntfy.port), (REPORTED,)))
            command = publish(ntfy.program, await enter(counter.forward(ntfy.port)))
            counts.append(Variant("ntfy publish", partial(count_round_trips, command), (REPORTED,)))
        yield Case((Metric("unibus send, whole process", "ms"),), tuple(times))
        yield Case((Metric("unibus send, round trips", "round trips", "<= 8"),), tuple(counts), min(3, plan.rounds))
