"""What a fleet costs one node, its machines and its reader as the fleet grows, while old reports expire.

All machines share one address that is not loopback, as behind a NAT, so they use the encrypted line.

The node's memory varies widely so soon after a retention pass. The expiry's time is that pass's, divided by the minutes
of reports that it deleted.
"""

import asyncio
import os
import shutil
import sys
import time
from collections import Counter
from collections.abc import AsyncGenerator
from pathlib import Path
from typing import NamedTuple
from unittest.mock import patch

from tests.support.builders import first_identity
from yarl import URL

from bench.fleet import large_fleet
from bench.fleet.large_fleet import REMEMBERED_REPORTS, build_fleet, room_name
from bench.fleet.light_clients import LightClient, run_machines
from bench.fleet.node import Node
from bench.fleet.store import OWNER
from bench.harness import MEGABYTE, REPORTED, Case, Metric, measured
from bench.plan import Plan
from bench.rows.household import SECONDS_PER_DAY
from bench.support.commands import CommandLine
from bench.support.counters import cpu_seconds, written_bytes
from bench.support.namespace import ALL_ADDRESSES, LAN_ADDRESS, private_network
from bench.support.processes import nats_server_pid, resident_bytes, run_process
from bench.support.round_trips import RoundTripCounter
from bench.testbed import Testbed
from unibus import UnibusError, connect
from unibus.client._http.line import ALLOW_PLAINTEXT

MAX_AGE = 7200  # seconds
RETURN_TIMEOUT = 600  # seconds


class Costs(NamedTuple):
    """The results of one fleet.

    Attributes:
        cpu: The node's percentage of a core.
        memory: The node's megabytes.
        reader_writes: The reader's gigabytes a day.
        traffic: What a first send, a later send and a revocation transfer.
        failed_sends: The reports that were not acknowledged in time, including those during the restart.
        expiry_seconds: The time to delete a minute's reports.
        return_seconds: The time from stopping the node until the last machine has reconnected.
    """

    cpu: float
    memory: float
    reader_writes: float
    traffic: list[float]
    failed_sends: int
    expiry_seconds: float
    return_seconds: float

    @property
    def of_growth(self) -> list[float]:
        return [self.cpu, self.memory, self.reader_writes, *self.traffic]

    @property
    def of_line(self) -> list[float]:
        return [self.cpu, self.memory, self.return_seconds]


async def cases(testbed: Testbed, plan: Plan) -> AsyncGenerator[Case]:
    for count, interval in plan.large_fleets:
        with private_network():
            costs = await _measure(testbed.directory / "large", plan, count, interval)
            small = await _measure(testbed.directory / "small", plan, plan.machines, interval)
            with patch.dict(os.environ, {ALLOW_PLAINTEXT: "1"}):
                cleartext = await _measure(testbed.directory / "cleartext", plan, count, interval)
        label = f"{count:,} machines, every {interval} s"
        metrics = (
            Metric(f"{label}: node's CPU", "% of a core"),
            Metric(f"{label}: node's memory", "MB"),
            Metric(f"{label}: reader's disk writes", "GB/day"),
            Metric(f"{label}: first send", "MB"),
            Metric(f"{label}: later send", "kB"),
            Metric(f"{label}: revocation", "MB"),
        )
        targets = (REPORTED, REPORTED, REPORTED, REPORTED, "<= 1.2", REPORTED)
        reference = measured(f"{plan.machines} machines", small.of_growth, *targets)
        yield Case(metrics, (measured("unibus", costs.of_growth), reference), rounds=1)

        line_metrics = (
            Metric(f"{label}, encrypted line: node's CPU", "% of a core"),
            Metric(f"{label}, encrypted line: node's memory", "MB"),
            Metric(f"{label}, encrypted line: all are back after a restart", "s"),
        )
        reference = measured("cleartext", cleartext.of_line, REPORTED, REPORTED, REPORTED)
        yield Case(line_metrics, (measured("unibus", costs.of_line), reference), rounds=1)

        limits = (
            Metric(f"{label}: failed sends", "messages", "= 0"),
            Metric(f"{label}: expiry of a minute's reports", "s", "< 60"),
        )
        yield Case(limits, (measured("unibus", [costs.failed_sends, costs.expiry_seconds]),), rounds=1)


async def _measure(directory: Path, plan: Plan, count: int, interval: int) -> Costs:
    node = Node(directory, host=ALL_ADDRESSES)
    remote_url = str(URL(node.url).with_host(LAN_ADDRESS))
    try:
        machines = await build_fleet(node, count, interval, MAX_AGE)
        await node.start(slow=False)
        await node.wait_loaded()
        before = await _count_frames(node)
        async with run_machines(remote_url, machines, interval) as (clients, reports):
            pass_seconds, deleted, cpu, memory, reader_writes = await _measure_expiry(
                node, plan.growth_window, REMEMBERED_REPORTS * interval, before, reports
            )
            return_seconds = await _measure_restart(node, clients)
        if deleted < count:
            raise UnibusError(f"the node's retention pass deleted only {deleted} reports")
        deleted_minutes = deleted / count * interval / 60
        traffic = await _measure_traffic(node)
        expiry_seconds = pass_seconds / deleted_minutes
        return Costs(cpu, memory, reader_writes, traffic, reports["failed"], expiry_seconds, return_seconds)
    finally:
        await node.stop()
        shutil.rmtree(directory)


async def _measure_expiry(
    node: Node, window: float, real_seconds: int, initial_frames: int, reports: Counter[str]
) -> list[float]:
    """Measure `window` seconds that begin with a retention pass.

    Returns:
        The pass's seconds, the number of reports that it deleted, the node's share of a core and its megabytes, and the
        reader's gigabytes a day.
    """
    arguments = [node.url, str(node.directory / "reader.state"), str(real_seconds)]
    log = node.directory / "reader.log"
    async with run_process([sys.executable, "-m", large_fleet.__name__, *arguments], log) as reader:
        assert reader.stdout is not None
        if not await reader.stdout.readline():
            raise UnibusError(f"the reader failed: {log.read_text()[-500:]}")
        pids = [node.process.pid, nats_server_pid(node.data)]
        started = time.monotonic()
        cpu_before = cpu_seconds(pids)
        written_before = written_bytes([reader.pid])
        node.start_retention()
        await node.wait_for_pass()
        expiry_seconds = time.monotonic() - started
        deleted = initial_frames + reports["stored"] - await _count_frames(node)
        await asyncio.sleep(window - expiry_seconds)
        seconds = time.monotonic() - started
        return [
            expiry_seconds,
            deleted,
            100 * (cpu_seconds(pids) - cpu_before) / seconds,
            sum(map(resident_bytes, pids)) / MEGABYTE,
            (written_bytes([reader.pid]) - written_before) / seconds * SECONDS_PER_DAY / 1e9,
        ]


async def _measure_restart(node: Node, clients: list[LightClient]) -> float:
    """Return the seconds from stopping the node until the last machine has logged in again and checked its logs."""
    started = time.monotonic()
    await node.stop()
    await node.start(slow=False)
    while offline := sum(client.ready_at < started for client in clients):
        if time.monotonic() - started > RETURN_TIMEOUT:
            raise UnibusError(f"{offline} machines were not back {RETURN_TIMEOUT} s after a restart")
        await asyncio.sleep(1)
    return max(client.ready_at for client in clients) - started


async def _count_frames(node: Node) -> int:
    async with connect(node.url, OWNER) as owner:
        return sum(usage.frames for usage in await owner.admin.room_usage())


async def _measure_traffic(node: Node) -> list[float]:
    """Return the megabytes of a machine's first send, the kilobytes of a later send, and a revocation's megabytes."""
    counter = RoundTripCounter(quiet_seconds=0)

    async def count_bytes(command: CommandLine, *arguments: str) -> int:
        counter.reset()
        await command.time(*arguments, lines=1)
        return counter.bytes

    async with counter.forward_bus(node.url) as url:
        machine = CommandLine(node.directory / "machine", url, first_identity("machine-0"))
        owner = CommandLine(node.directory / "owner", url, OWNER)
        first = await count_bytes(machine, "send", room_name(0), "first")
        later = await count_bytes(machine, "send", room_name(0), "later")
        await count_bytes(owner, "user", "revoke", "machine-0")  # fills the owner's cache
        revocation = await count_bytes(owner, "user", "revoke", "machine-1")
    return [first / MEGABYTE, later / 1000, revocation / MEGABYTE]
