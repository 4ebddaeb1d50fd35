"""Partitions, slow links and packet loss under load. Clients can still reach every node."""

import asyncio
import json
from collections.abc import Callable

import pytest
from nats.errors import Error as NatsError

from tests.support.builders import user
from tests.system.chaos.conftest import RECOVERY_TIMEOUT, ChaosHarness
from tests.system.chaos.network import Network
from unibus.model import subjects
from unibus.server.store.kv.engine import LEASE_SECONDS

pytestmark = pytest.mark.timeout(240)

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


async def test_node_cut_off_from_the_leader_stops_a_revoked_user(
    chaos: ChaosHarness, caplog: pytest.LogCaptureFixture
) -> None:
    cluster = chaos.cluster
    await cluster.start()
    await cluster.bootstrap("bob")
    leader = (await cluster.leader()).name
    # The node must still reach the messages' leader, or it could store nothing anyway.
    while (messages_leader := await cluster.leader("messages")).name == leader:
        await messages_leader.stop()
        await messages_leader.start()
        await cluster.wait_healthy(RECOVERY_TIMEOUT)
        leader = (await cluster.leader()).name
    cut_off = cluster.others(leader, messages_leader.name)[0].name
    async with cluster.connect_as("ada", leader, only=True) as ada:
        room = await ada.create_room("ops")
        await room.add("bob")
        async with cluster.stock_client(cut_off, "bob") as bob:
            inbox = f"{subjects.inbox_prefix(user('bob'))}.replies"
            replies = await bob.subscribe(inbox)

            async def publish(frame: bytes) -> str:
                await bob.publish(subjects.room_messages(room.id, user("bob")), frame, reply=inbox)
                reply = json.loads((await replies.next_msg(5)).data)
                return str(reply["error"]["code"]) if "error" in reply else "stored"

            assert await publish(b"before") == "stored"
            chaos.network.partition(leader, cut_off)
            await ada.admin.revoke_user("bob")
            assert f"but node {cut_off} did not confirm it" in caplog.text
            await asyncio.sleep(LEASE_SECONDS)
            if bob.is_connected:  # otherwise an election has let the node catch up
                assert await publish(b"after") == "503"
        with pytest.raises(NatsError, match="Authorization"):
            async with cluster.stock_client(cut_off, "bob"):
                pass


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
