"""The CPU time of one message through each interface, beside the asyncio library, and of the pipes beside Mosquitto.

Each program runs twice, with many messages and with none, and the difference leaves out its start.

Mosquitto keeps its messages for a persistent session whose subscriber connects afterwards. It gets the lines from two
runs of `mosquitto_pub`, because one run exits early once its message ids wrap around.
"""

import asyncio
import os
import shutil
import subprocess
import sys
from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from functools import partial
from pathlib import Path

from tests.support.internals import context_of

from bench.harness import Case, Metric, Sample, Variant
from bench.plan import Plan
from bench.support import mosquitto
from bench.support.counters import cpu_seconds
from bench.support.processes import make_directory
from bench.testbed import Testbed
from unibus import UnibusError
from unibus._util.files import write_new

LINE = b"x" * 99 + b"\n"
MOSQUITTO_LINES = 50_000
"""Lines for each `mosquitto_pub`. It exits early once its 16-bit message ids have wrapped around."""
UNIBUS = (sys.executable, "-m", "unibus.cli")
READ_ASYNC = """
import asyncio, sys, unibus
async def main():
    async with unibus.connect() as client:
        async for message in (await client.room(sys.argv[1])).messages("start", follow=False):
            pass
asyncio.run(main())
"""
READ_BLOCKING = """
import sys, unibus.sync
with unibus.sync.connect() as client:
    for message in client.room(sys.argv[1]).messages("start", follow=False):
        pass
"""
SEND_ASYNC = """
import asyncio, sys, unibus
async def main():
    async with unibus.connect() as client:
        room = await client.room("sent")
        for _ in range(int(sys.argv[1]) + 1):
            room.send_nowait(b"x" * 99)
            await room.wait_writable()
asyncio.run(main())
"""
SEND_BLOCKING = """
import sys, unibus.sync
with unibus.sync.connect() as client:
    room = client.room("sent")
    for _ in range(int(sys.argv[1]) + 1):
        room.send_nowait(b"x" * 99)
        room.wait_writable()
"""
Run = Callable[..., Awaitable[float]]


async def measure_cpu(environment: dict[str, str], *command: str, stdin: Path | str = os.devnull) -> float:
    """Run a program whose output goes through a pipe, and return its CPU seconds."""

    def run() -> float:
        with open(stdin, "rb") as source:  # noqa: PTH123 - it may be a string
            process = subprocess.Popen(command, stdin=source, stdout=subprocess.PIPE, env=environment)
        with process:
            assert process.stdout is not None
            while process.stdout.read(2**20):
                pass
            _, status, usage = os.wait4(process.pid, 0)
            process.returncode = os.waitstatus_to_exitcode(status)
        if process.returncode:
            raise UnibusError(f"{command} ended with status {process.returncode}")
        return usage.ru_utime + usage.ru_stime

    return await asyncio.to_thread(run)


async def cases(testbed: Testbed, plan: Plan) -> AsyncGenerator[Case]:
    home = make_directory(testbed.directory / "home")
    write_new(home / "identity.nk", f"{context_of(testbed.sender).identity.seed}\n".encode())
    environment = {"HOME": str(home), "UNIBUS_URL": testbed.url, "UNIBUS_IDENTITY": str(home / "identity.nk")}
    run = partial(measure_cpu, environment)
    total = plan.piped_lines
    lines = home / "lines"
    lines.write_bytes(LINE * total)
    for name in ("full", "empty", "sent"):
        await testbed.create_room(name)
    await run(*UNIBUS, "send", "full", stdin=lines)

    def per_message(name: str, command: Sequence[str], full: str, empty: str, *targets: str) -> Variant:
        async def measure() -> Sample:
            return (1e6 * (await run(*command, full) - await run(*command, empty)) / total,)

        return Variant(name, measure, targets)

    tail = ("tail", "--since=start", "--no-follow")
    readers = {
        "blocking messages()": ((sys.executable, "-c", READ_BLOCKING), "<= 4"),
        "tail": ((*UNIBUS, *tail), "<= 8"),
        "tail --json": ((*UNIBUS, "--json", *tail), "<= 12"),
    }
    for name, (command, target) in readers.items():
        reference = per_message("asyncio's messages()", (sys.executable, "-c", READ_ASYNC), "full", "empty", target)
        yield Case(
            (Metric(f"{name}: CPU for a message", "µs"),), (per_message("unibus", command, "full", "empty"), reference)
        )
    yield Case(
        (Metric("blocking send_nowait: CPU for a message", "µs"),),
        (
            per_message("unibus", (sys.executable, "-c", SEND_BLOCKING), str(total), "0"),
            per_message("asyncio's send_nowait", (sys.executable, "-c", SEND_ASYNC), str(total), "0", "<= 10"),
        ),
    )

    node = testbed.node_pids

    async def measure_pipes() -> Sample:
        sending = await _with_server(node, run(*UNIBUS, "send", "sent", stdin=lines))
        return sending, await _with_server(node, run(*UNIBUS, *tail, "--raw", "full"))

    metrics = tuple(
        Metric(f"{total:,} lines through {name}: CPU of client and server", "s") for name in ("send", "tail --raw")
    )
    found = mosquitto.find() if plan.external_servers and shutil.which("mosquitto_pub") else None
    if found is None:
        yield Case(metrics, (Variant("unibus", measure_pipes),))
        return
    async with mosquitto.server(testbed.directory / "mosquitto", *found) as (port, pid):
        peer = partial(_measure_mosquitto, run, port, pid, home / "part", total)
        variants = Variant("unibus", measure_pipes), Variant("Mosquitto, QoS 1", peer, ("<= 0.5", "<= 0.5"))
        yield Case(metrics, variants, timeout=300)


async def _with_server(pids: Sequence[int], client: Awaitable[float]) -> float:
    before = cpu_seconds(pids)
    return await client + cpu_seconds(pids) - before


async def _measure_mosquitto(run: Run, port: int, pid: int, lines: Path, total: int) -> Sample:
    """Publish to a persistent session whose subscriber is away, and then let the subscriber catch up."""
    options = (f"-p {port} -u {mosquitto.USER} -P {mosquitto.PASSWORD} -t {mosquitto.TOPIC.decode()} -q 1").split()
    publish = (str(shutil.which("mosquitto_pub")), *options, "-l")
    subscribe = (str(shutil.which("mosquitto_sub")), *options, "-c", "-i", "reader")
    await run(*subscribe, "-E")
    sending = 0.0
    for start in range(0, total, MOSQUITTO_LINES):
        lines.write_bytes(LINE * min(MOSQUITTO_LINES, total - start))  # noqa: ASYNC240 - nothing else runs
        sending += await _with_server([pid], run(*publish, stdin=lines))
    return sending, await _with_server([pid], run(*subscribe, "-C", str(total), "-W", "120"))
