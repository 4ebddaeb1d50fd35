"""A cluster runs under traffic while its nodes have different versions."""

import asyncio
import io
from collections.abc import AsyncIterator
from concurrent.futures import Executor
from contextlib import AsyncExitStack
from dataclasses import replace
from pathlib import Path

import pytest
from nats.aio.client import Client as NatsClient

from tests.support.clients import TIMEOUT, tail
from tests.support.cluster import Cluster, ClusterNode, open_cluster
from tests.support.directories import read_tree
from tests.support.forkserver import NEXT_RELEASE
from tests.support.internals import state_of
from tests.support.load import assert_delivered_once_in_order
from tests.support.next_release import actions
from tests.support.next_release.additions import REPLICA, VERSION
from tests.support.next_release.grease import PREFIX, unknown_members
from tests.support.next_release.programs import NextClient, next_environment, published
from tests.system.compat.helpers import PAUSE, Traffic, assert_next_stream_settings, create_room, read_texts
from unibus import Room, __version__
from unibus.model.subjects import room_signals

pytestmark = pytest.mark.slow


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[Cluster]:
    async with open_cluster(tmp_path) as nodes:
        await nodes.start()
        await nodes.bootstrap("bob", "carol", "dave")
        yield nodes


async def restart(cluster: Cluster, node: ClusterNode, trace: Path | None) -> None:
    """Restart a node as the next release, or without `trace` as today's, and wait until every node knows."""
    assert await node.stop() == 0
    node.env.pop(NEXT_RELEASE, None)
    node.env |= next_environment(trace) if trace else {}
    await node.start()
    expected = node.name, VERSION if trace else __version__
    await cluster.wait_for(
        lambda health: (
            health["status"] == "ok"
            and health["in_sync"]
            and expected in [(peer["name"], peer["version"]) for peer in health["cluster"]["nodes"]]
        )
    )


@pytest.mark.timeout(240)
async def test_upgrade_downgrade_and_higher_level(cluster: Cluster, next_process: Executor, tmp_path: Path) -> None:
    trace, old = tmp_path / "trace", cluster["n1"]
    following = NextClient(next_process, cluster["n2"].url, ca=cluster.ca)
    await roll_under_traffic(cluster, following, trace)

    for prefix in ("effect.", "unibus.poll.", "$KV.", "_INBOX.", "ev."):
        messages = published(trace, prefix)
        assert messages, prefix
        assert all(map(unknown_members, messages)), prefix
    await cluster.wait_for(lambda health: REPLICA in health["broker"]["replicas"], [old])
    assert any(PREFIX.encode() in data for path, data in read_tree(old.data_dir).items() if path.suffix == ".blk")
    for node in cluster.nodes:
        assert_next_stream_settings(node.data_dir)

    await upgrade_room_beside_old_node(cluster, following)

    await cluster.wait_healthy()
    for node in cluster.nodes:
        assert node.running.process.returncode is None
        for daemon in node.daemons:
            assert "damaged" not in daemon.stderr
            assert "Traceback" not in daemon.stderr


async def roll_under_traffic(cluster: Cluster, following: NextClient, trace: Path) -> None:
    """Upgrade every node, and then downgrade n1."""
    async with AsyncExitStack() as stack:
        ada, bob, carol = [
            await stack.enter_async_context(cluster.connect_as(name, node))
            for name, node in (("ada", "n1"), ("bob", "n2"), ("carol", "n3"))
        ]
        room = await create_room(ada, "rolling", "bob", "carol")
        first_head = state_of(room).head.sequence
        steps = [*((node, trace) for node in cluster.nodes), (cluster["n1"], None)]
        reader = await stack.enter_async_context(tail(await carol.room("rolling")))
        traffic = Traffic(await bob.room("rolling"), room)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(traffic.send_messages())
            tasks.create_task(traffic.change_members())
            for node, target in steps:
                await restart(cluster, node, target)
                await following.run(actions.add_note)
                await following.run(actions.add_note, "rolling")
                await traffic.wait_progress()
            traffic.stop.set()
        await reader.wait_for(len(traffic.positions))
        assert_delivered_once_in_order(traffic.positions, reader)

    for node in cluster.nodes:
        async with cluster.connect_as("carol", node.name, only=True) as carol:
            room = await carol.room("rolling")
            assert state_of(room).head.sequence == first_head + traffic.changes + len(steps)
            assert await read_texts(room) == reader.texts
            for blob_id, content in traffic.blobs.items():
                await room.get_blob(blob_id, download := io.BytesIO())
                assert download.getvalue() == content


async def upgrade_room_beside_old_node(cluster: Cluster, following: NextClient) -> None:
    """n1 cannot tell who is in a room at level 2, so it must serve nobody in it."""
    async with cluster.connect_as("ada", "n2") as ada:
        future, present = await create_room(ada, "future", "carol"), await create_room(ada, "present", "bob", "dave")
        async with cluster.stock_client("n1", "carol") as carol, cluster.stock_client("n1", "dave") as dave:
            # Plain NATS clients stay connected whatever the logs say, unless the node disconnects them.
            await following.run(actions.raise_level, "future")
            await wait_until_closed(carol)
            await following.run(actions.expel_member, "future", "carol")
            assert await may_subscribe(cluster, "n2", "ada", future)
            assert await may_subscribe(cluster, "n1", "ada", present)
            assert not await may_subscribe(cluster, "n1", "ada", future)
            assert not await may_subscribe(cluster, "n1", "carol", future)

            assert dave.is_connected
            await present.remove("dave")
            await wait_until_closed(dave)

    async with cluster.connect_as("bob", "n1", only=True) as bob:
        room = await bob.room("present")
        await room.send("still served")
        assert await read_texts(room) == ["still served"]
    await replace(following, url=cluster.urls("n1")).run(actions.send, "future", "through a newer node")
    assert await following.run(actions.read, "future") == (["ada"], ["through a newer node"])


async def may_subscribe(cluster: Cluster, node: str, name: str, room: Room) -> bool:
    async with cluster.stock_client(node, name) as client:
        await client.subscribe(room_signals(room.id))
        await client.flush()
        await client.flush()  # the first may overtake the subscription
        return "permissions violation" not in str(client.last_error)


async def wait_until_closed(client: NatsClient) -> None:
    async with asyncio.timeout(TIMEOUT):
        while not client.is_closed:  # noqa: ASYNC110 - no event to wait for
            await asyncio.sleep(PAUSE)
