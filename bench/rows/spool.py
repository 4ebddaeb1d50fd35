"""Lines through `unibus send --spool`, compared with the plain pipe, and the memory that sending a backlog takes.

Whole processes are timed, which read lines of 100 bytes from a file. The backlog is saved while the bus is unreachable,
and sent by a second run.
"""

import json
from collections.abc import AsyncGenerator
from functools import partial
from pathlib import Path

from tests.support.internals import context_of

from bench.harness import Case, Metric, Sample, Variant
from bench.plan import Plan
from bench.support.commands import CommandLine
from bench.testbed import Testbed
from unibus import UnibusError

LINE = b"x" * 99 + b"\n"
OFFLINE = ("--url=http://127.0.0.1:1", "--retry=1s")
MEGABYTE = 10**6


async def cases(testbed: Testbed, plan: Plan) -> AsyncGenerator[Case]:
    spool = f"--spool={testbed.directory / 'lines.spool'}"

    def write_lines(count: int) -> Path:
        path = testbed.directory / f"{count}.lines"
        path.write_bytes(LINE * count)
        return path

    async def send(stdin: Path, *options: str, expected: int) -> tuple[float, int]:
        output, seconds, peak_bytes = await cli.measure("send", "lines", *options, stdin=stdin)
        if json.loads(output)["sent"] != expected:
            raise UnibusError(f"unibus send did not send {expected} messages: {output}")
        return seconds, peak_bytes

    async def time_pipe(*options: str) -> Sample:
        seconds, _ = await send(write_lines(plan.spooled_lines), *options, expected=plan.spooled_lines)
        return (seconds,)

    async def measure_backlog(count: int) -> Sample:
        await send(write_lines(count), spool, *OFFLINE, expected=0)
        _, peak_bytes = await send(write_lines(0), spool, expected=count)
        return (peak_bytes / MEGABYTE,)

    await testbed.create_room("lines")
    cli = CommandLine(testbed.directory / "cli", testbed.url, context_of(testbed.sender).identity)
    yield Case(
        (Metric(f"{plan.spooled_lines:,} lines through a spool", "s"),),
        (Variant("unibus", partial(time_pipe, spool)), Variant("the plain pipe", time_pipe, ("<= 3",))),
    )
    small = plan.spooled_lines // 10
    yield Case(
        (Metric(f"a backlog of {plan.spooled_lines:,} lines: peak memory", "MB"),),
        (
            Variant("unibus", partial(measure_backlog, plan.spooled_lines)),
            Variant(f"a backlog of {small:,}", partial(measure_backlog, small), ("<= 1.2",)),
        ),
        min(3, plan.rounds),
    )
