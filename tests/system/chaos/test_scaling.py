"""Raising the replica count and replacing a node under load."""

import asyncio

import pytest

from tests.support.cluster import ClusterNode
from tests.support.internals import context_of
from tests.system.chaos.conftest import ChaosHarness
from unibus.errors import ConstraintError

pytestmark = pytest.mark.timeout(240)


async def test_scale_to_three_replicas(chaos: ChaosHarness) -> None:
    for node in chaos.cluster.nodes:
        node.env["UNIBUS_KV_REPLICAS"] = "1"

    async def scale() -> None:
        async with chaos.cluster.connect_as("ada") as ada:
            await context_of(ada).api.set_replicas(3)

    async def restart_leader() -> None:
        await chaos.cluster.wait_for(lambda health: health["store"].get("ha") and health["status"] == "ok")
        await (await chaos.cluster.leader()).kill()
        for node in chaos.cluster.nodes:
            if node.running.process.returncode is not None:
                await node.start()

    await chaos.run(
        "scale from one replica to three, then kill -9 of the leader's node", scale, restart_leader, duration=4.0
    )


async def test_replace_node(chaos: ChaosHarness) -> None:
    cluster = chaos.cluster
    old_node = cluster["n3"]

    async def kill() -> None:
        await old_node.kill()

    async def replace() -> None:
        async with cluster.connect_as("ada", "n1") as ada:
            async with asyncio.timeout(30):
                while True:
                    try:
                        await context_of(ada).api.remove_peer("n3")
                        break
                    except ConstraintError:  # its last heartbeat is too recent
                        await asyncio.sleep(0.5)
        new_node = ClusterNode(cluster.base, [node.spec for node in cluster.nodes], old_node.spec)
        new_node.name, new_node.data_dir, new_node.command_prefix = "n4", cluster.base / "n4", old_node.command_prefix
        new_node.env |= {"UNIBUS_NODE_NAME": "n4", "UNIBUS_DATA_DIR": str(new_node.data_dir)}
        cluster.nodes[2] = new_node
        await new_node.start()
        health = await cluster.wait_for(
            lambda status: status["status"] == "ok" and status["store"]["current_replicas"] == 3
        )
        assert {node["name"] for node in health["n4"]["cluster"]["nodes"]} == {"n1", "n2", "n4"}

    await chaos.run("a lost node is replaced", kill, replace)
