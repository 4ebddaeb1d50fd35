"""Chaos fixtures: a three-node cluster on a private network, a workload, and the results table."""

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.support.cluster import Cluster, open_cluster
from tests.system.chaos.events import MACHINES
from tests.system.chaos.history import MESSAGES, find_violations, longest_wait
from tests.system.chaos.network import Network
from tests.system.chaos.workload import workload
from unibus.model.records import DIRECTORY

STEADY_SECONDS = 2.0
"""Seconds of normal load before and after a fault."""
RECOVERY_TIMEOUT = 100.0
_RESULTS: list[tuple[str, ...]] = []
COLUMNS = ("fault", "longest message stall", "longest record stall", "recovery time", "writes")


@dataclass
class ChaosHarness:
    """Runs a fault scenario against a cluster on `network`."""

    network: Network
    cluster: Cluster

    async def run(
        self,
        title: str,
        inject: Callable[[], Awaitable[None]],
        repair: Callable[[], Awaitable[None]],
        *,
        duration: float = 8.0,
        started: bool = False,
    ) -> None:
        """Under load, inject a fault, remove a member, repair the fault, and check the history."""
        if not started:
            await self.cluster.start()
        async with workload(self.cluster) as load:
            await asyncio.sleep(STEADY_SECONDS)
            since = time.monotonic()
            await inject()
            removal = asyncio.create_task(load.remove_dave())
            await asyncio.sleep(max(0.0, duration - (time.monotonic() - since)))
            repaired_at = time.monotonic()
            await repair()
            await self.cluster.wait_healthy(RECOVERY_TIMEOUT)
            recovery_time = time.monotonic() - repaired_at
            await removal
            await asyncio.sleep(STEADY_SECONDS)
            until = time.monotonic()
            history = await load.finish()
            states = {node.name: await load.read_state(node.name) for node in self.cluster.nodes}
        waits = [f"{longest_wait(history, where, since, until):.1f} s" for where in (MESSAGES, DIRECTORY)]
        _RESULTS.append((title, *waits, f"{recovery_time:.1f} s", str(len(history.writes))))
        violations = find_violations(history, states)
        assert not violations, "\n".join(violations[:20])
        assert history.requests


@pytest.fixture(scope="session")
def network() -> Network:
    """A network namespace for each machine, all connected."""
    instance = Network(MACHINES)
    instance.create()
    return instance


@pytest.fixture
async def chaos(network: Network, tmp_path: Path) -> AsyncIterator[ChaosHarness]:
    """A harness whose cluster is not started yet. Node logs are saved in `tmp_path`."""
    async with open_cluster(tmp_path / "nodes", network.nodes()[:3]) as instance:
        for node in instance.nodes:
            node.command_prefix = network.exec_prefix(node.name)
        yield ChaosHarness(network, instance)
        network.heal()
        for node in instance.nodes:
            (tmp_path / f"{node.name}.log").write_text("".join(process.stderr for process in node.daemons))


@pytest.fixture
def report() -> Callable[..., None]:
    """Return a function that adds a row to the results table."""
    return lambda *cells: _RESULTS.append(tuple(map(str, cells)))


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Ignore the socket that aiohttp leaks when a connection completes just as it times out."""
    for item in items:
        if item.get_closest_marker("chaos"):
            warning_filter = r"ignore:Exception ignored in. <socket\.socket:pytest.PytestUnraisableExceptionWarning"
            item.add_marker(pytest.mark.filterwarnings(warning_filter))


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Print the results table."""
    if _RESULTS:
        terminalreporter.section("fault impact")
        rows = [COLUMNS, *(row + ("",) * (len(COLUMNS) - len(row)) for row in _RESULTS)]
        widths = [max(len(row[column]) for row in rows) for column in range(len(COLUMNS))]
        for row in rows:
            terminalreporter.line("  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)))
