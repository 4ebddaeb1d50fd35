"""NATS over the HTTP port on three nodes whose advertised NATS port is closed."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from yarl import URL

from tests.support.clients import nats_url, tail
from tests.support.cluster import TIMEOUT, Cluster, ClusterNode, open_cluster
from tests.support.internals import context_of
from tests.support.load import assert_delivered_once_in_order, send_numbered
from unibus.deploy.ports import free_ports
from unibus.errors import UnknownUserError

MESSAGES = 2_000


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[Cluster]:
    async with open_cluster(tmp_path) as cluster:
        (closed_port,) = free_ports(1)
        for node in cluster.nodes:
            node.env["UNIBUS_NATS_ADVERTISE"] = f":{closed_port}"
        await cluster.start()
        await cluster.bootstrap("bob")
        yield cluster


def relay_url(node: ClusterNode) -> URL:
    return URL(node.url).with_scheme("wss") / "v1/nats"


async def test_failover_then_revocation_on_another_node(cluster: Cluster) -> None:
    leaders = [(await cluster.leader(group)).name for group in ("records", "messages")]
    lost = cluster.others(*leaders)[0]  # elections are slow, and tested elsewhere
    fallback, third = cluster.others(lost.name)
    async with cluster.connect_as("bob", lost.name, fallback.name, only=True) as bob:
        room = await bob.create_room("ops")
        async with tail(room) as reader:
            send_task = asyncio.create_task(send_numbered(room, MESSAGES))
            await reader.wait_for(MESSAGES // 10)
            assert await nats_url(bob) == relay_url(lost)
            await lost.kill()
            positions = await send_task
            await reader.wait_for(MESSAGES)
            assert_delivered_once_in_order(positions, reader)
            await room.send("after the failover")
            assert (await reader.wait_for(MESSAGES + 1))[-1] == "after the failover"
        # Bob also knows the third node, which is advertised, and uses it if the fallback fails a request.
        bob_url = await nats_url(bob)
        assert bob_url in (relay_url(fallback), relay_url(third))
        other = third if bob_url == relay_url(fallback) else fallback

        async with asyncio.timeout(TIMEOUT), cluster.connect_as("ada", other.name, only=True) as ada:
            connection = await context_of(bob).connections.acquire()
            await ada.admin.revoke_user("bob")
            await connection.closed.wait()
            with pytest.raises(UnknownUserError):
                await context_of(bob).connections.acquire()
