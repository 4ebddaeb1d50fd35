"""`/readyz` in a cluster does not depend on the failure of one peer, but high availability does."""

import asyncio
from pathlib import Path

import aiohttp
import pytest

from tests.support.cli import CliUser
from tests.support.cluster import TIMEOUT, Cluster, ClusterNode, open_cluster

pytestmark = pytest.mark.slow


async def get_readyz(nodes: Cluster, node: ClusterNode) -> tuple[int, str]:
    async with (
        aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=nodes.tls)) as session,
        session.get(f"{node.url}/readyz") as response,
    ):
        return response.status, (await response.text()).strip()


async def wait_for_readyz(nodes: Cluster, node: ClusterNode, status: int) -> str:
    async with asyncio.timeout(TIMEOUT):
        while True:
            result = await get_readyz(nodes, node)
            if result[0] == status:
                return result[1]
            await asyncio.sleep(0.02)


async def test_dead_peer_does_not_affect_readiness(tmp_path: Path) -> None:
    async with open_cluster(tmp_path) as nodes:
        await nodes.start()
        await nodes.bootstrap()
        n1, n2, n3 = nodes.nodes
        assert [await get_readyz(nodes, node) for node in nodes.nodes] == [(200, "ready")] * 3
        await n3.kill()
        await nodes.wait_for(
            lambda health: any("node n3 was last seen" in reason for reason in health["reasons"]), (n1, n2)
        )
        assert [await wait_for_readyz(nodes, node, 200) for node in (n1, n2)] == ["ready"] * 2
        await n3.start()
        status, text = await get_readyz(nodes, n3)
        assert (status, "ready" in text.splitlines()) == (503, False)  # it has not joined the cluster yet
        assert await wait_for_readyz(nodes, n3, 200) == "ready"
        stop_task = asyncio.create_task(n3.stop())
        assert "this node is shutting down: use another node" in await wait_for_readyz(nodes, n3, 503)
        assert await stop_task == 0
        assert [await wait_for_readyz(nodes, node, 200) for node in (n1, n2)] == ["ready"] * 2


async def test_node_with_a_wrong_clock_does_not_count_as_available(tmp_path: Path) -> None:
    (library,) = await asyncio.to_thread(lambda: list(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1")))
    clock = tmp_path / "clock"
    clock.write_text("+0")
    async with open_cluster(tmp_path / "cluster") as nodes:
        n1, _, n3 = nodes.nodes
        n3.command_prefix = (
            "env",
            f"LD_PRELOAD={library}",
            f"FAKETIME_TIMESTAMP_FILE={clock}",
            "FAKETIME_CACHE_DURATION=1",
            "FAKETIME_DONT_FAKE_MONOTONIC=1",
            "FAKETIME_FORCE_MONOTONIC_FIX=0",  # otherwise threads can stall while they wait for the GIL
        )
        await nodes.start()
        await nodes.bootstrap()
        operator = CliUser(tmp_path / "operator", n1.url)
        operator.environment["UNIBUS_CA"] = str(nodes.ca)

        async def wait_for_serving(*expected: bool) -> None:
            await nodes.wait_for(
                lambda health: tuple(node["serving"] for node in health["cluster"]["nodes"]) == expected
            )

        clock.write_text("+600")
        assert "clock" in await wait_for_readyz(nodes, n3, 503)
        await wait_for_serving(True, True, False)
        for command in (["health"], ["cluster", "posture"]):
            result = await asyncio.to_thread(operator.run, *command)
            assert "not highly available: n3 cannot serve clients" in result.out

        clock.write_text("+0")
        await wait_for_serving(True, True, True)
        await nodes.wait_healthy()
        await asyncio.to_thread(operator.run_ok, "cluster", "posture", "--require-ha")
