"""Partitions, slow links and packet loss under load. Clients can still reach every node."""

from collections.abc import Callable

import pytest

from tests.system.chaos.conftest import RECOVERY_TIMEOUT, ChaosHarness
from tests.system.chaos.network import Network

pytestmark = [pytest.mark.chaos, pytest.mark.timeout(240)]

Partition = Callable[[Network, str, str, str], None]
"""Partitions a network, given the leader and the two followers."""


def isolate_leader(network: Network, leader: str, first: str, second: str) -> None:
    network.partition(leader, first)
    network.partition(leader, second)


def isolate_follower(network: Network, leader: str, first: str, second: str) -> None:
    network.partition(first, leader)
    network.partition(first, second)


def drop_from_leader(network: Network, leader: str, first: str, second: str) -> None:
    network.drop(leader, first)
    network.drop(leader, second)


def drop_to_leader(network: Network, leader: str, first: str, second: str) -> None:
    network.drop(first, leader)
    network.drop(second, leader)


def drop_leader_to_follower(network: Network, leader: str, first: str, second: str) -> None:
    assert second
    network.drop(leader, first)


def isolate_all(network: Network, leader: str, first: str, second: str) -> None:
    network.partition(leader, first)
    network.partition(leader, second)
    network.partition(first, second)


def follower_bridges(network: Network, leader: str, first: str, second: str) -> None:
    assert second
    network.partition(leader, first)


def leader_bridges(network: Network, leader: str, first: str, second: str) -> None:
    assert leader
    network.partition(first, second)


PARTITIONS: dict[str, Partition] = {
    "leader isolated": isolate_leader,
    "follower isolated": isolate_follower,
    "leader cannot send": drop_from_leader,
    "leader cannot receive": drop_to_leader,
    "one follower cannot receive from the leader": drop_leader_to_follower,
    "only one follower reaches both peers": follower_bridges,
    "only the leader reaches both peers": leader_bridges,
    "all nodes isolated": isolate_all,
}


@pytest.mark.parametrize("title", PARTITIONS)
async def test_partition(chaos: ChaosHarness, title: str) -> None:
    await chaos.cluster.start()
    leader = (await chaos.cluster.leader()).name
    first, second = (node.name for node in chaos.cluster.others(leader))

    async def inject() -> None:
        PARTITIONS[title](chaos.network, leader, first, second)

    async def heal() -> None:
        chaos.network.heal()

    await chaos.run(title, inject, heal, duration=12.0, started=True)


@pytest.mark.parametrize("break_link", [Network.drop, Network.partition])
async def test_broken_link_between_followers_degrades_every_node(
    chaos: ChaosHarness, break_link: Callable[[Network, str, str], None]
) -> None:
    await chaos.cluster.start()
    sender, receiver = (node.name for node in chaos.cluster.others((await chaos.cluster.leader()).name))
    break_link(chaos.network, sender, receiver)
    await chaos.cluster.wait_for(lambda health: f"{receiver} receives nothing from {sender}" in str(health["reasons"]))
    chaos.network.heal()
    await chaos.cluster.wait_healthy(RECOVERY_TIMEOUT)


async def test_slow_link(chaos: ChaosHarness) -> None:
    async def throttle() -> None:
        chaos.network.throttle("n3", "256kbit")

    async def heal() -> None:
        chaos.network.heal()

    await chaos.run("a node sends at 256 kbit/s", throttle, heal)


async def test_packet_loss(chaos: ChaosHarness) -> None:
    await chaos.cluster.start()
    leader = (await chaos.cluster.leader()).name

    async def add_loss() -> None:
        chaos.network.add_loss(leader, 0.2)

    async def heal() -> None:
        chaos.network.heal()

    await chaos.run("20% packet loss from the leader", add_loss, heal, started=True)
