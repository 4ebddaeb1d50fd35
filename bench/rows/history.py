"""The last 50 messages of a large room and of a quiet room beside it, compared with a bus that has only 50.

JetStream cannot read backwards, so each step of the search for a quiet room's start needs a temporary consumer. An
index of each room's frames would shorten the search, but would have to be kept consistent with the stream.
"""

import asyncio
import time
from collections.abc import AsyncGenerator
from functools import partial

from tests.support.internals import context_of

from bench.harness import Case, Metric, Sample, Variant
from bench.plan import Plan
from bench.support.commands import CommandLine
from bench.support.processes import daemon, make_directory
from bench.testbed import Testbed
from unibus import Room, connect
from unibus.client.setup.bootstrap import create_bus
from unibus.server.data_dir import TOKEN_FILE

PAGE = 50
BODY = b"x" * 128
CHATTY_ROOMS = 20


async def cases(testbed: Testbed, plan: Plan) -> AsyncGenerator[Case]:
    sender, base = testbed.sender, make_directory(testbed.directory / "small")
    large, quiet = await sender.create_room("large"), await sender.create_room("quiet")
    chatty = [await sender.create_room(f"chatty-{number}") for number in range(CHATTY_ROOMS)]
    async with daemon(base) as (url, data):
        await create_bus(url, context_of(sender).identity, (data / TOKEN_FILE).read_text().strip(), "sender")
        async with connect(url, context_of(sender).identity) as client:
            small = await client.create_room("small")
            for _ in range(PAGE):
                await asyncio.gather(small.send(BODY), quiet.send(BODY))
                for _ in range(plan.history_frames // PAGE // CHATTY_ROOMS):
                    await asyncio.gather(*(room.send(BODY) for room in chatty))
                for _ in range(plan.history_messages // PAGE):
                    large.send_nowait(BODY)
                await large.flush()
            busy_cli = CommandLine(testbed.directory / "cli", testbed.url, context_of(sender).identity)
            small_cli = CommandLine(base / "cli", url, context_of(sender).identity)
            for label, room in ((f"{plan.history_messages:,} messages", large), ("quiet room on a busy bus", quiet)):
                yield Case(
                    (Metric(f"tail -n {PAGE}, {label}", "ms"), Metric(f"history(), {label}", "ms")),
                    (
                        Variant("unibus", partial(_read_page, busy_cli, room)),
                        Variant(f"bus with {PAGE} messages", partial(_read_page, small_cli, small), ("<= 1.5",) * 2),
                    ),
                )


async def _read_page(cli: CommandLine, room: Room) -> Sample:
    (command,) = await cli.time("tail", room.name, "-n", str(PAGE), "--no-follow", lines=PAGE)
    started = time.perf_counter()
    await room.history(PAGE)
    return command, 1000 * (time.perf_counter() - started)
