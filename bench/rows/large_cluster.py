"""An expiry and a restart of three nodes with a large store, on the real disk. The fleet does not send meanwhile.

All nodes run on one machine. The expiry begins when the scrubs have ended, and the result is that of the node that read
most.
"""

import asyncio
import time
from collections.abc import AsyncGenerator
from pathlib import Path
from typing import NamedTuple

from bench.fleet.cluster import run_aged_cluster
from bench.fleet.probe import connect_person, longest, probe
from bench.harness import REPORTED, Case, Metric, measured
from bench.plan import Plan
from bench.testbed import Testbed
from unibus.server.broker.retention.floor_purge import MIN_LEADER_AGE

VARIANT_TIMEOUT = 3600.0
RECOVERY_SECONDS = 3.0  # the followers finish a purge after the leader


class Costs(NamedTuple):
    restart_seconds: float
    megabytes_read: float
    longest_send: float


async def cases(testbed: Testbed, plan: Plan) -> AsyncGenerator[Case]:
    size = plan.cluster_store_megabytes
    costs = await _measure(testbed.directory / "cluster", size)
    label = f"three nodes with {size:,} MB"
    yield Case(
        (
            Metric(f"{label}: from a restart to an old message", "s", "<= 50"),
            Metric(f"{label}: an expiry, read by a node", "MB", "<= 250"),
            Metric(f"{label}: an expiry, longest send", "s", REPORTED),
        ),
        (measured("unibus", costs),),
        rounds=1,
    )


async def _measure(directory: Path, megabytes: int) -> Costs:
    async with asyncio.timeout(VARIANT_TIMEOUT), run_aged_cluster(directory, megabytes) as cluster:
        await cluster.wait_scrubbed()
        await asyncio.sleep(MIN_LEADER_AGE)
        before = cluster.count_megabytes_read()
        async with connect_person(cluster.url) as send, probe(send) as delays:
            await cluster.expire_reports()
            await asyncio.sleep(RECOVERY_SECONDS)
        read = max(after - earlier for earlier, after in zip(before, cluster.count_megabytes_read(), strict=True))

        await cluster.stop()
        started = time.monotonic()
        await cluster.start()
        await cluster.read_old_message()
        return Costs(time.monotonic() - started, read, longest(delays))
