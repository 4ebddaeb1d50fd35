"""Killing and pausing processes under load."""

import asyncio
import signal

import pytest

from tests.support.cluster import LEADERS, ClusterNode
from tests.system.chaos.conftest import ChaosHarness

pytestmark = pytest.mark.timeout(240)


@pytest.mark.parametrize("group", LEADERS)
async def test_kill_leader(chaos: ChaosHarness, group: str) -> None:
    """The records, the messages, and the cluster itself may be led by different nodes."""
    await chaos.cluster.start()
    node = await chaos.cluster.leader(group)
    await chaos.run(f"kill -9 of the node that leads the {group}", node.kill, node.start, started=True)


async def test_kill_follower(chaos: ChaosHarness) -> None:
    await chaos.cluster.start()
    node = chaos.cluster.others((await chaos.cluster.leader()).name)[0]
    await chaos.run("kill -9 of another node", node.kill, node.start, started=True)


async def test_kill_nats_server(chaos: ChaosHarness) -> None:
    await chaos.cluster.start()
    leader = await chaos.cluster.leader()

    async def kill() -> None:
        leader.kill_broker()

    await chaos.run("kill -9 of the leader's nats-server", kill, no_repair, started=True)


async def test_kill_all_nodes(chaos: ChaosHarness) -> None:
    async def kill() -> None:
        for node in chaos.cluster.nodes:
            node.send_signal(signal.SIGKILL)
        await asyncio.gather(*(node.kill() for node in chaos.cluster.nodes))

    async def start() -> None:
        await asyncio.gather(*(node.start() for node in chaos.cluster.nodes))

    await chaos.run("kill -9 of all nodes at once", kill, start, duration=2.0)


@pytest.mark.parametrize("is_leader", [True, False], ids=["the leader's node", "another node"])
async def test_pause_node(chaos: ChaosHarness, *, is_leader: bool) -> None:
    await chaos.cluster.start()
    leader = await chaos.cluster.leader()
    node: ClusterNode = leader if is_leader else chaos.cluster.others(leader.name)[0]

    async def freeze() -> None:
        node.send_signal(signal.SIGSTOP)

    async def thaw() -> None:
        node.send_signal(signal.SIGCONT)

    label = "the leader's node" if is_leader else "another node"
    await chaos.run(f"{label} hangs for 10 s (SIGSTOP)", freeze, thaw, duration=10.0, started=True)


async def test_wiped_node_rejoins(chaos: ChaosHarness) -> None:
    node = chaos.cluster["n3"]

    async def wipe() -> None:
        await node.kill()
        node.wipe()

    await chaos.run("a node is wiped and comes back", wipe, node.start)


async def no_repair() -> None:
    """Do nothing, for faults that the cluster repairs by itself."""
