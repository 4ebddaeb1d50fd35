"""A member cannot stall the message stream with a JetStream header."""

import asyncio
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
from nats.aio.client import Client

from tests.support.builders import identity, user
from tests.support.clients import tail
from tests.support.cluster import Cluster, ClusterNode, open_cluster
from tests.support.load import send_numbered
from unibus.model import subjects

pytestmark = [pytest.mark.slow, pytest.mark.timeout(240)]

MESSAGES = 6_000
HOSTILE_HEADERS = {"Nats-Expected-Last-Msg-Id": "nobody's"}


async def publish_hostile_header(nodes: Cluster, node: ClusterNode, room: str) -> None:
    """Publish as mallory with a plain NATS client."""
    url = f"tls://127.0.0.1:{node.spec.nats_port}"
    client, login = Client(), identity("mallory").nats_login(nodes.bus_id, user("mallory"))
    try:
        await client.connect(
            url,
            tls=nodes.tls,
            tls_handshake_first=True,
            nkeys_seed_str=login.seed,
            token=login.token(),
            allow_reconnect=False,
            max_reconnect_attempts=1,
        )
        await client.publish(subjects.room_messages(room, user("mallory")), b"x", headers=HOSTILE_HEADERS)
        await client.flush()
    finally:
        await client.close()


async def test_hostile_header_does_not_affect_other_members(tmp_path: Path) -> None:
    async with open_cluster(tmp_path) as nodes, AsyncExitStack() as stack:
        await nodes.start()
        await nodes.bootstrap("bob", "mallory")
        ada = await stack.enter_async_context(nodes.connect_as("ada", "n1"))
        bob = await stack.enter_async_context(nodes.connect_as("bob", "n2"))
        room = await ada.create_room("load")
        await room.add("bob")
        await room.add("mallory")
        reader = await stack.enter_async_context(tail(await bob.room("load")))
        send_task = asyncio.create_task(send_numbered(room, MESSAGES))
        await reader.wait_for(MESSAGES // 10)
        await publish_hostile_header(nodes, nodes["n3"], room.id)
        add_task = asyncio.create_task(ada.admin.add_user("erin", identity("erin").card()))
        positions = await send_task
        await add_task
        await reader.wait_for(MESSAGES)
        assert reader.texts == [str(number) for number in range(MESSAGES)]
        assert reader.positions == positions == sorted(positions)
        await nodes.wait_healthy()
        await room.send("in the end")
