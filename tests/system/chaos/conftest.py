"""Chaos fixtures: a three-node cluster on a private network, a workload, and the results table."""

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.support.cluster import Cluster, cluster
from tests.system.chaos.history import MESSAGES, faults, longest_wait
from tests.system.chaos.network import Network
from tests.system.chaos.workload import workload
from unibus.model.records import DIRECTORY

STEADY = 2.0
"""Seconds of normal load before and after a fault."""
WELL_WITHIN = 100.0
_RESULTS: list[tuple[str, ...]] = []
HEAD = ("fault", "longest message stall", "longest record stall", "recovery time", "writes")


@dataclass
class Stage:
    """Runs a fault scenario against a cluster on `network`."""

    network: Network
    cluster: Cluster

    async def play(
        self,
        title: str,
        break_it: Callable[[], Awaitable[None]],
        mend: Callable[[], Awaitable[None]],
        *,
        hold: float = 8.0,
        started: bool = False,
    ) -> None:
        """Under load, inject a fault, remove a member, repair the fault, and check the history."""
        if not started:
            await self.cluster.start()
        async with workload(self.cluster) as load:
            await asyncio.sleep(STEADY)
            since = time.monotonic()
            await break_it()
            removing = asyncio.create_task(load.remove_dave())
            await asyncio.sleep(max(0.0, hold - (time.monotonic() - since)))
            mended = time.monotonic()
            await mend()
            await self.cluster.well(WELL_WITHIN)
            well = time.monotonic() - mended
            await removing
            await asyncio.sleep(STEADY)
            until = time.monotonic()
            history = await load.finish()
            shown = {node.name: await load.shown(node.name) for node in self.cluster.nodes}
        waits = [f"{longest_wait(history, where, since, until):.1f} s" for where in (MESSAGES, DIRECTORY)]
        _RESULTS.append((title, *waits, f"{well:.1f} s", str(len(history.written))))
        found = faults(history, shown)
        assert not found, "\n".join(found[:20])
        assert history.accepted


@pytest.fixture(scope="session")
def network() -> Network:
    """Three connected network namespaces."""
    made = Network(["n1", "n2", "n3"])
    made.make()
    return made


@pytest.fixture
async def chaos(network: Network, tmp_path: Path) -> AsyncIterator[Stage]:
    """A harness whose cluster is not started yet. Node logs are saved in `tmp_path`."""
    async with cluster(tmp_path / "nodes", network.places()) as made:
        for node in made.nodes:
            node.before = network.inside(node.name)
        yield Stage(network, made)
        network.heal()
        for node in made.nodes:
            (tmp_path / f"{node.name}.log").write_text("".join(life.said for life in node.lives))


@pytest.fixture
def report() -> Callable[..., None]:
    """Return a function that adds a row to the results table."""
    return lambda *cells: _RESULTS.append(tuple(map(str, cells)))


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Ignore the socket that aiohttp leaks when a connection completes just as it times out."""
    for item in items:
        if item.get_closest_marker("chaos"):
            only = r"ignore:Exception ignored in. <socket\.socket:pytest.PytestUnraisableExceptionWarning"
            item.add_marker(pytest.mark.filterwarnings(only))


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Print the results table."""
    if _RESULTS:
        terminalreporter.section("fault impact")
        rows = [HEAD, *(row + ("",) * (len(HEAD) - len(row)) for row in _RESULTS)]
        widths = [max(len(row[column]) for row in rows) for column in range(len(HEAD))]
        for row in rows:
            terminalreporter.line("  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)))
