"""The fleet with a full retention window, a durable reader, a person in another room, and one `kill -9`."""

import asyncio
import contextlib
import os
import time
from collections import defaultdict
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from statistics import median

import aiohttp
from tests.support.polling import eventually

from bench.fleet.machines import Report, read_reports, run_fleet
from bench.fleet.node import BLOCK_CACHE_SECONDS, Node
from bench.fleet.probe import Delay, connect_person, longest, probe
from bench.fleet.store import READER, REPORT_INTERVAL, run_aged_node
from bench.harness import MEGABYTE
from bench.support.processes import nats_server_pid, resident_bytes
from unibus import RejectedFrame, UnibusError, connect
from unibus._errors import StartupError
from unibus._util.tasks import cancel_tasks

PURGE_MARKER = "unfinished-purge"
KILL_DELAY = 1.0  # seconds into a purge, so that only some senders' frames are gone
SAMPLE_INTERVAL = 10.0
CATCH_UP_TIMEOUT = 300.0


@dataclass(slots=True)
class Received:
    """Each sender's report numbers in the order of delivery, and the reader's complaints."""

    numbers: defaultdict[str, list[int]] = field(default_factory=lambda: defaultdict(list))
    rejections: list[RejectedFrame] = field(default_factory=list)

    def find_problems(self, reports: list[Report]) -> list[str]:
        problems = [f"{rejection.summary}: {rejection.error}" for rejection in self.rejections]
        for sender, numbers in self.numbers.items():
            if numbers != sorted(set(numbers)):
                problems.append(f"the reports of {sender} are repeated or out of order")
        for report in reports:
            if report.acknowledged and report.number not in self.numbers[report.sender]:
                problems.append(f"report {report.number} of {report.sender} is missing")
        return problems


async def run_soak(directory: Path, megabytes: int, machines: int, seconds: float, kill_after: float) -> None:
    async with (
        run_aged_node(directory / "node", megabytes, due_in=0) as node,
        connect_person(node.url) as send,
        read_durably(node.url, directory / "reader.state") as received,
        run_fleet(node, machines),
    ):
        fleet_started = time.monotonic()
        await asyncio.sleep(BLOCK_CACHE_SECONDS)
        started = time.monotonic()
        async with probe(send) as delays, _sample_periodically(node, delays):
            node.start_retention()
            await asyncio.sleep(kill_after)
            outage = await _kill_during_purge(node, timeout=(seconds - kill_after) / 2)
            await asyncio.sleep(started + seconds - time.monotonic())
        due = machines * (time.monotonic() - fleet_started) / REPORT_INTERVAL
        _print_delays(delays, outage)
    check_reports(node, received, due)


def check_reports(node: Node, received: Received, due: float) -> None:
    """Print how many of the reports that were `due` have arrived, and fail if an acknowledged report has not."""
    reports = read_reports(node)
    acknowledged = sum(report.acknowledged for report in reports)
    print(f"reports: about {due:,.0f} due, {acknowledged:,} acknowledged, {len(reports) - acknowledged:,} failed")
    if problems := received.find_problems(reports):
        raise UnibusError(f"the durable reader found {len(problems)} problems: {'; '.join(problems[:10])}")
    print("the durable reader got every acknowledged report once, in each sender's order")


@asynccontextmanager
async def read_durably(url: str, state: Path) -> AsyncIterator[Received]:
    """Read the reports that are stored during the block. The exit waits until the reader has caught up."""
    received = Received()
    async with connect(url, READER, state=state) as client:
        room = await client.room("fleet")
        start = await room.send("start")

        async def read() -> None:
            messages = room.messages(start, durable="soak", on_rejected=received.rejections.append)
            async with contextlib.aclosing(messages):
                async for message in messages:
                    if message.text == "end":
                        return
                    received.numbers[message.handle].append(int(message.text))

        reader = asyncio.create_task(read())
        try:
            yield received
            await room.send("end")
            await asyncio.wait_for(reader, CATCH_UP_TIMEOUT)
        finally:
            await cancel_tasks(reader)


async def _kill_during_purge(node: Node, timeout: float) -> Delay:
    """Kill the node during its next purge, or else after `timeout`. Start the unchanged daemon; return the outage."""
    marker = node.data / PURGE_MARKER
    with contextlib.suppress(TimeoutError):
        await eventually(marker.exists, timeout=timeout)
        await asyncio.sleep(KILL_DELAY)
        await eventually(marker.exists, timeout=KILL_DELAY)  # the purge may be between two steps
    killed_at = time.monotonic()
    await node.kill()
    print(f"killed the node; {PURGE_MARKER} {'exists' if marker.exists() else 'DOES NOT exist'}")
    await node.start(settled=False)
    return Delay(killed_at, time.monotonic() - killed_at)


def _print_delays(delays: list[Delay], outage: Delay) -> None:
    ready_at = outage.started + outage.seconds
    # The outage lasts until the person's client has reconnected.
    ended_at = min((delay.started + delay.seconds for delay in delays if delay.started > ready_at), default=ready_at)
    before = [delay for delay in delays if delay.started + delay.seconds < outage.started]
    after = [delay for delay in delays if delay.started > ended_at]
    print(f"the node was ready {outage.seconds:.1f} s after the kill")
    print(f"a person's send: p50 {median(delay.seconds for delay in delays):.3f} s, longest {longest(delays):.2f} s")
    print(f"longest send before the kill: {longest(before):.2f} s; after reconnecting: {longest(after):.2f} s")


@asynccontextmanager
async def _sample_periodically(node: Node, delays: list[Delay]) -> AsyncIterator[None]:
    """Print a table. The HTTP requests between the last sample and a kill are not counted."""
    started = time.monotonic()
    setup_requests = (await node.fetch_metrics())["http_requests_total"]
    requests_by_pid: dict[int, float] = {}
    printed_delays = 0

    async def print_sample() -> None:
        nonlocal printed_delays
        pid = node.process.pid
        metrics = await node.fetch_metrics()
        requests_by_pid[pid] = metrics["http_requests_total"]
        sizes = (
            resident_bytes(pid),
            resident_bytes(nats_server_pid(node.data)),
            metrics["broker_stored_bytes"],
            _bytes_on_disk(node.data),
            node.disk_usage().bytes_read,
        )
        cells = [
            f"{time.monotonic() - started:.0f}",
            *(f"{size / MEGABYTE:.1f}" for size in sizes),
            f"{sum(requests_by_pid.values()) - setup_requests:.0f}",
            f"{longest(delays[printed_delays:]):.2f}",
        ]
        printed_delays = len(delays)
        print(f"| {' | '.join(cells)} |", flush=True)

    async def repeat() -> None:
        while True:
            with contextlib.suppress(OSError, aiohttp.ClientError, StartupError):  # the node is down
                await print_sample()
            await asyncio.sleep(SAMPLE_INTERVAL)

    print(
        "| s | Daemon, MB | nats-server, MB | Stored, MB | On disk, MB | Read, MB | HTTP requests | Longest send, s |"
    )
    print("| --- " * 8 + "|")
    sampler = asyncio.create_task(repeat())
    try:
        yield
        await print_sample()
    finally:
        await cancel_tasks(sampler)


def _bytes_on_disk(directory: Path) -> int:
    total = 0
    for parent, _, names in os.walk(directory):  # which skips the directories that vanish meanwhile
        for name in names:
            with contextlib.suppress(FileNotFoundError):
                total += Path(parent, name).stat().st_blocks * 512
    return total
