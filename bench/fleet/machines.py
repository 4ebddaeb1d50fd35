"""The fleet: a real client for each machine, in a few processes of their own.

Run as `python -m bench.fleet.machines URL FILE NUMBER...`. Each machine awaits a report's acknowledgement, and skips
the reports that fall due meanwhile. FILE gets a line for each outcome.
"""

import asyncio
import gc
import random
import signal
import sys
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from functools import cache
from itertools import count
from pathlib import Path
from typing import NamedTuple, TextIO
from unittest.mock import patch

import uvloop

from bench.fleet.node import Node
from bench.fleet.store import MACHINES, REPORT_BYTES, REPORT_INTERVAL
from bench.support.processes import run_process
from unibus import Room, UnibusError, connect
from unibus._errors import StartupError
from unibus.model import records

PROCESSES = 4  # clients that share one starved event loop miss their timeouts, and cause a reconnect storm


class Report(NamedTuple):
    sender: str
    number: int
    acknowledged: bool


def read_reports(node: Node) -> list[Report]:
    """Return the reports whose sends have ended."""
    lines = (line.split() for path in node.directory.glob("*.reports") for line in path.read_text().splitlines())
    return [Report(sender, int(number), outcome == "ok") for sender, number, outcome in lines]


@asynccontextmanager
async def run_fleet(node: Node, machines: int, url: str = "") -> AsyncIterator[None]:
    """Connect so many machines to `url`, or else to `node`, and then let them report until the context exits."""
    async with AsyncExitStack() as stack:
        processes = {}
        for first in range(min(PROCESSES, machines)):
            log = node.directory / f"machines-{first}.log"
            numbers = map(str, range(first, machines, PROCESSES))
            command = [sys.executable, "-m", __name__, url or node.url, str(log.with_suffix(".reports")), *numbers]
            processes[log] = await stack.enter_async_context(run_process(command, log))
        for log, process in processes.items():
            assert process.stdout is not None
            if not await process.stdout.readline():
                raise StartupError(f"the fleet did not connect: {log.read_text()[-500:]}")
        for process in processes.values():
            process.send_signal(signal.SIGUSR1)
        yield
        for log, process in processes.items():
            if process.returncode is not None:
                raise ChildProcessError(f"a part of the fleet exited: {log.read_text()[-500:]}")


@asynccontextmanager
async def connect_machines(url: str, numbers: Sequence[int]) -> AsyncIterator[list[Room]]:
    """Yield each machine's view of the fleet's room, after its first message, which opens its NATS connection."""
    async with AsyncExitStack() as stack:
        rooms = []
        # All clients download the same 600 records. Verifying each record only once saves minutes.
        with patch.object(records, "read_record", cache(records.read_record)):
            for number in numbers:
                client = await stack.enter_async_context(connect(url, MACHINES[number]))
                room = await client.room("fleet")
                await room.send("0")
                rooms.append(room)
        yield rooms


async def _report(machine: int, room: Room, output: TextIO) -> None:
    phase = random.Random(machine).uniform(0, REPORT_INTERVAL)  # noqa: S311 - the same schedule in every run
    for number in count(1):
        await asyncio.sleep((phase - time.monotonic()) % REPORT_INTERVAL)
        outcome = "ok"
        try:
            await room.send(str(number).encode().ljust(REPORT_BYTES))
        except UnibusError as error:
            outcome = type(error).__name__
        output.write(f"machine-{machine} {number} {outcome}\n")


async def main(url: str, output: TextIO, numbers: list[int]) -> None:
    signalled = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGUSR1, signalled.set)
    async with connect_machines(url, numbers) as rooms:
        gc.freeze()
        print("connected", flush=True)
        await signalled.wait()
        await asyncio.gather(*(_report(number, room, output) for number, room in zip(numbers, rooms, strict=True)))


if __name__ == "__main__":
    with Path(sys.argv[2]).open("w", buffering=1) as file:
        uvloop.run(main(sys.argv[1], file, [int(number) for number in sys.argv[3:]]))
