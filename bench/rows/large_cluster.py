"""An expiry and a restart of three nodes with a large store, on the real disk. The fleet does not send meanwhile."""

import asyncio
import sys
import time
from collections.abc import AsyncGenerator
from pathlib import Path
from typing import NamedTuple

from tests.system.compat.releases import build_release

from bench.fleet.cluster import run_aged_cluster
from bench.fleet.probe import connect_person, longest, probe
from bench.harness import REPORTED, Case, Metric, measured
from bench.plan import Plan
from bench.testbed import Testbed
from unibus.server.broker.retention.floor_purge import MIN_LEADER_AGE

REFERENCE_RELEASE = "0.7.0"
VARIANT_TIMEOUT = 3600.0
RECOVERY_SECONDS = 3.0  # the followers finish a purge after the leader


class Costs(NamedTuple):
    restart_seconds: float
    megabytes_read: float
    longest_send: float


async def cases(testbed: Testbed, plan: Plan) -> AsyncGenerator[Case, None]:
    size = plan.cluster_store_megabytes
    own = await _measure(testbed.directory / "own", size, sys.executable)
    old = await _measure(testbed.directory / "old", size, str(build_release(REFERENCE_RELEASE) / "python"))
    label = f"three nodes with {size:,} MB"
    yield Case(
        (
            Metric(f"{label}: from a restart to an old message", "s"),
            Metric(f"{label}: an expiry, read by a node", "MB"),
            Metric(f"{label}: an expiry, longest send", "s"),
        ),
        (measured("unibus", own), measured(REFERENCE_RELEASE, old, "<= 0.2", "<= 0.25", REPORTED)),
        rounds=1,
    )


async def _measure(directory: Path, megabytes: int, python: str) -> Costs:
    async with asyncio.timeout(VARIANT_TIMEOUT), run_aged_cluster(directory, megabytes, python) as cluster:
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
        costs = Costs(time.monotonic() - started, read, longest(delays))
    print(f"{directory.name}: {costs}", file=sys.stderr)
    return costs
