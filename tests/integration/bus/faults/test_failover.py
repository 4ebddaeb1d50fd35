"""Clients fail over between nodes, for HTTP and NATS, without errors or duplicates.

The nodes are proxies in front of one daemon, so each can be disconnected, stalled and restored separately.
"""

import asyncio
import os
import time
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.support.builders import identity
from tests.support.bus import RunningBus
from tests.support.clients import BusEndpoint, join_bus, tail
from tests.support.internals import context_of, directory_of
from tests.support.proxies import ProxiedNode, ProxyState, proxied_nodes
from unibus import connect
from unibus._errors import UnreachableError
from unibus.client._blobs.source import PART_SIZE
from unibus.crypto.invites import read_token

pytestmark = pytest.mark.slow

TIMEOUT = 45.0  # seconds


class ProxiedCluster:
    """The proxied nodes, and an endpoint that lists them all."""

    def __init__(self, nodes: list[ProxiedNode], endpoint: BusEndpoint) -> None:
        self.nodes = nodes
        self.endpoint = endpoint

    @property
    def urls(self) -> str:
        return ",".join(node.url for node in self.nodes)

    def node_at(self, url: object) -> ProxiedNode:
        return next(node for node in self.nodes if node.url == str(url).rstrip("/"))


@pytest.fixture
async def cluster(node: RunningBus, data_dir: Path) -> AsyncIterator[ProxiedCluster]:
    """Three nodes of a bus with ada and bob."""
    daemon = await node.launch()
    async with proxied_nodes(daemon.http_port, daemon.nats_port, 3) as nodes:
        instance = ProxiedCluster(nodes, BusEndpoint(",".join(proxy.url for proxy in nodes), data_dir))
        await instance.endpoint.bootstrap("bob")
        yield instance


@pytest.mark.parametrize("state", [ProxyState.DISCONNECTED, ProxyState.STALLED])
async def test_fails_over_from_the_current_node(cluster: ProxiedCluster, state: ProxyState) -> None:
    async with (
        asyncio.timeout(TIMEOUT),
        cluster.endpoint.connect_as("ada") as ada,
        cluster.endpoint.connect_as("bob") as bob,
    ):
        room = await ada.create_room("ops")
        await room.add("bob")
        async with tail(await bob.room("ops")) as reader:
            await room.send("before")
            await reader.wait_for(1)
            original = context_of(ada).api.url
            await cluster.node_at(original).set_state(state)
            await ada.admin.set_role("bob", "admin")
            assert context_of(ada).api.url != original
            await room.send("after")
            assert await reader.wait_for(2) == ["before", "after"]
            assert reader.rejected == []
        current_url = context_of(ada).api.url
        await cluster.node_at(original).set_state(ProxyState.OPEN)
        await ada.users()
        assert context_of(ada).api.url == current_url  # it does not fail back


async def test_rolling_outage_delivers_once_in_order(cluster: ProxiedCluster) -> None:
    async with (
        asyncio.timeout(TIMEOUT),
        cluster.endpoint.connect_as("ada") as ada,
        cluster.endpoint.connect_as("bob") as bob,
    ):
        room = await ada.create_room("ops")
        await room.add("bob")
        async with tail(await bob.room("ops")) as reader:
            await reader.wait_for(0)
            for node in [*cluster.nodes, *cluster.nodes]:
                futures = [room.send_nowait(f"{len(reader.messages) + number}") for number in range(20)]
                await futures[0]
                await node.set_state(ProxyState.DISCONNECTED)
                futures += [room.send_nowait(f"{len(reader.messages) + number}") for number in range(20)]
                await asyncio.gather(*(_wait(future) for future in futures))
                await node.set_state(ProxyState.OPEN)
            await room.send("the end")
            assert len(await reader.wait_for(241)) == 241  # no duplicates
            assert reader.texts[-1] == "the end"
            assert reader.positions == sorted(set(reader.positions))
            assert reader.rejected == []
        async with tail(await bob.room("ops")) as second_reader:
            await second_reader.wait_for(241)
            assert second_reader.texts == reader.texts


async def _wait(future: object) -> None:
    await future  # type: ignore[misc]  # a PublishFuture is awaitable but not a coroutine


async def test_operations_survive_a_brief_total_outage(cluster: ProxiedCluster) -> None:
    async with asyncio.timeout(TIMEOUT), cluster.endpoint.connect_as("ada") as ada:
        room = await ada.create_room("ops")
        for node in cluster.nodes:
            await node.set_state(ProxyState.DISCONNECTED)
        tasks = [asyncio.create_task(room.add("bob")), asyncio.create_task(_wait(room.send_nowait("meanwhile")))]
        _, pending = await asyncio.wait(tasks, timeout=1.5)
        assert len(pending) == 2
        await cluster.nodes[1].set_state(ProxyState.OPEN)
        await asyncio.gather(*tasks)
        assert room.members == {"ada": "owner", "bob": "member"}


async def test_total_outage_times_out(cluster: ProxiedCluster) -> None:
    async with asyncio.timeout(TIMEOUT), connect(cluster.urls, identity("ada"), timeout=1.0) as ada:
        for node in cluster.nodes:
            await node.set_state(ProxyState.DISCONNECTED)
        started_at = time.monotonic()
        with pytest.raises(UnreachableError, match="cannot reach"):
            await ada.admin.add_user("dan", identity("dan").card())
        assert time.monotonic() - started_at > 0.3, "the client should retry before it gives up"


async def test_change_with_a_lost_response_is_applied_once(cluster: ProxiedCluster) -> None:
    async with asyncio.timeout(TIMEOUT), cluster.endpoint.connect_as("ada") as ada:
        before = directory_of(ada).head.sequence
        original = cluster.node_at(context_of(ada).api.url)
        await original.http.set_state(ProxyState.DROP_RESPONSES)
        await ada.admin.add_user("dan", identity("dan").card())
        assert directory_of(ada).head.sequence == before + 1
        assert "dan" in {user.handle for user in await ada.users()}
        await original.http.set_state(ProxyState.OPEN)


async def test_fails_over_when_only_nats_stalls(cluster: ProxiedCluster) -> None:
    async with asyncio.timeout(TIMEOUT), cluster.endpoint.connect_as("ada") as ada:
        room = await ada.create_room("ops")
        await room.send("before")
        await cluster.node_at(context_of(ada).api.url).nats.set_state(ProxyState.STALLED)
        await room.send("after")


async def test_blob_transfer_fails_over(cluster: ProxiedCluster, tmp_path: Path) -> None:
    source, target = tmp_path / "source", tmp_path / "target"
    source.write_bytes(os.urandom(3 * PART_SIZE))
    async with asyncio.timeout(TIMEOUT), cluster.endpoint.connect_as("ada") as ada:
        room = await ada.create_room("ops")
        disconnects: list[asyncio.Task[None]] = []

        def disconnect_once(done: int, _total: int) -> None:
            if done and not disconnects:
                disconnects.append(
                    asyncio.create_task(
                        cluster.node_at(context_of(ada).api.url).http.set_state(ProxyState.DISCONNECTED)
                    )
                )

        blob = await room.put_blob(source, "source", progress=disconnect_once)
        await disconnects[0]
        assert (await room.get_blob(blob, target)).size == 3 * PART_SIZE
        assert target.read_bytes() == source.read_bytes()
        await cluster.node_at(context_of(ada).api.url).http.set_state(ProxyState.DROP_RESPONSES)
        await room.delete_blob(blob)  # the response is lost, so the retry must accept "not found"
        assert await room.blobs() == []


async def test_invite_works_while_any_node_is_up(cluster: ProxiedCluster) -> None:
    async with asyncio.timeout(TIMEOUT), cluster.endpoint.connect_as("ada") as ada:
        token = read_token((await ada.admin.invite_user(handle="dan")).text)
        assert token.url == cluster.urls
        await cluster.nodes[0].set_state(ProxyState.DISCONNECTED)
        await cluster.nodes[1].http.set_state(ProxyState.DROP_RESPONSES)
        assert await join_bus(token, identity("dan"), None) == "dan"
