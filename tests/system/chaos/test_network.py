"""Partitions, slow links and packet loss under load. Clients can still reach every node."""

from collections.abc import Callable

import pytest

from tests.system.chaos.conftest import Stage
from tests.system.chaos.network import Network

pytestmark = [pytest.mark.chaos, pytest.mark.timeout(240)]

Shape = Callable[[Network, str, str, str], None]
"""Partitions a network, given the leader and the two followers."""


def leader_alone(network: Network, leader: str, one: str, other: str) -> None:
    network.cut(leader, one)
    network.cut(leader, other)


def follower_alone(network: Network, leader: str, one: str, other: str) -> None:
    network.cut(one, leader)
    network.cut(one, other)


def leader_unheard(network: Network, leader: str, one: str, other: str) -> None:
    network.drop(leader, one)
    network.drop(leader, other)


def leader_deaf(network: Network, leader: str, one: str, other: str) -> None:
    network.drop(one, leader)
    network.drop(other, leader)


def follower_deaf(network: Network, leader: str, one: str, other: str) -> None:
    assert other
    network.drop(leader, one)


def all_alone(network: Network, leader: str, one: str, other: str) -> None:
    network.cut(leader, one)
    network.cut(leader, other)
    network.cut(one, other)


def follower_bridges(network: Network, leader: str, one: str, other: str) -> None:
    assert other
    network.cut(leader, one)


def leader_bridges(network: Network, leader: str, one: str, other: str) -> None:
    assert leader
    network.cut(one, other)


SHAPES: dict[str, Shape] = {
    "leader isolated": leader_alone,
    "follower isolated": follower_alone,
    "leader cannot send": leader_unheard,
    "leader cannot receive": leader_deaf,
    "one follower cannot receive from the leader": follower_deaf,
    "only one follower reaches both peers": follower_bridges,
    "only the leader reaches both peers": leader_bridges,
    "all nodes isolated": all_alone,
}


@pytest.mark.parametrize("title", SHAPES)
async def test_a_partition(chaos: Stage, title: str) -> None:
    await chaos.cluster.start()
    leader = (await chaos.cluster.leader()).name
    one, other = (node.name for node in chaos.cluster.others(leader))

    async def break_it() -> None:
        SHAPES[title](chaos.network, leader, one, other)

    async def heal() -> None:
        chaos.network.heal()

    await chaos.play(title, break_it, heal, hold=12.0, started=True)


async def test_a_slow_link(chaos: Stage) -> None:
    async def slow() -> None:
        chaos.network.slow("n3", "256kbit")

    async def heal() -> None:
        chaos.network.heal()

    await chaos.play("a node sends at 256 kbit/s", slow, heal)


async def test_a_link_loses_packets(chaos: Stage) -> None:
    await chaos.cluster.start()
    leader = (await chaos.cluster.leader()).name

    async def lose() -> None:
        chaos.network.lose(leader, 0.2)

    async def heal() -> None:
        chaos.network.heal()

    await chaos.play("20% packet loss from the leader", lose, heal, started=True)
