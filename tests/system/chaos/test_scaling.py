"""Raising the replica count and replacing a node under load."""

import asyncio

import pytest

from tests.support.cluster import ClusterNode
from tests.support.internals import context_of
from tests.system.chaos.conftest import Stage
from unibus.errors import ConstraintError

pytestmark = [pytest.mark.chaos, pytest.mark.timeout(240)]


async def test_everything_goes_onto_three_nodes(chaos: Stage) -> None:
    for node in chaos.cluster.nodes:
        node.variables["UNIBUS_KV_REPLICAS"] = "1"

    async def scale() -> None:
        async with chaos.cluster.enter("ada") as ada:
            await context_of(ada).api.keep_on(3)

    async def kept() -> None:
        await chaos.cluster.until(lambda told: told["store"].get("ha") and told["status"] == "ok")
        await (await chaos.cluster.leader()).kill()
        for node in chaos.cluster.nodes:
            if node.running.process.returncode is not None:
                await node.start()

    await chaos.play("scale from one replica to three, then kill -9 of the leader's node", scale, kept, hold=4.0)


async def test_a_node_is_gone_for_good_and_another_takes_its_place(chaos: Stage) -> None:
    made = chaos.cluster
    gone = made["n3"]

    async def lose() -> None:
        await gone.kill()

    async def replace() -> None:
        async with made.enter("ada", "n1") as ada:
            async with asyncio.timeout(30):
                while True:
                    try:
                        await context_of(ada).api.give_up("n3")
                        break
                    except ConstraintError:  # its last heartbeat is too recent
                        await asyncio.sleep(0.5)
        new = ClusterNode(made.base, [node.place for node in made.nodes], gone.place)
        new.name, new.data_dir, new.before = "n4", made.base / "n4", gone.before
        new.variables |= {"UNIBUS_NODE_NAME": "n4", "UNIBUS_DATA_DIR": str(new.data_dir)}
        made.nodes[2] = new
        await new.start()
        told = await made.until(lambda one: one["status"] == "ok" and one["store"]["current_replicas"] == 3)
        assert {node["name"] for node in told["n4"]["cluster"]["nodes"]} == {"n1", "n2", "n4"}

    await chaos.play("a lost node is replaced", lose, replace)
