"""An operator scales from one replica to three with a stock NATS client, under load and without loss."""

import asyncio
import os
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from io import BytesIO
from pathlib import Path

import nats
import pytest
from nats.js import JetStreamContext
from nats.js.errors import APIError

from tests.support.clients import tail
from tests.support.cluster import Cluster, Health, open_cluster
from tests.support.internals import context_of
from tests.support.load import assert_delivered_once_in_order, send_numbered
from tests.system.cluster.workload import add_users_until
from unibus.crypto.nkeys import SigningKey, encode_seed
from unibus.model.subjects import STREAM
from unibus.server.broker.cluster.monitor import RECORDS_STREAM
from unibus.server.broker.stream.limits import BLOBS_STREAM

pytestmark = [pytest.mark.slow, pytest.mark.timeout(180)]

MESSAGES = 6_000
STREAMS = {STREAM, RECORDS_STREAM, BLOBS_STREAM}


@asynccontextmanager
async def connect_operator(nodes: Cluster, node: str, operator: SigningKey) -> AsyncIterator[JetStreamContext]:
    url = f"tls://127.0.0.1:{nodes[node].spec.nats_port}"
    seed = encode_seed("U", operator.seed)
    client = await nats.connect(url, tls=nodes.tls, nkeys_seed_str=seed, allow_reconnect=False)
    try:
        yield client.jetstream()
    finally:
        await client.close()


def replica_counts(health: Health) -> dict[str, int]:
    return {name: item["replicas"] for name, item in health["cluster"]["streams"].items()}


def is_highly_available(health: Health) -> bool:
    return bool(health["status"] == "ok" and health["store"]["ha"] and health["cluster"]["ha"])


async def test_operator_scales_under_load(tmp_path: Path) -> None:
    operator = SigningKey.from_seed(os.urandom(32))
    content = os.urandom(3_000_000)
    async with open_cluster(tmp_path / "cluster") as nodes:
        for node in nodes.nodes:
            node.env["UNIBUS_KV_REPLICAS"] = "1"
        nodes["n2"].env["UNIBUS_NATS_OPERATOR"] = operator.public  # it need not be the same on all nodes
        await nodes.start()
        assert {name: item["broker"]["operator"] for name, item in (await nodes.wait_healthy()).items()} == {
            "n1": False,
            "n2": True,
            "n3": False,
        }
        await nodes.bootstrap("bob")
        async with AsyncExitStack() as stack:
            ada = await stack.enter_async_context(nodes.connect_as("ada", "n1"))
            bob = await stack.enter_async_context(nodes.connect_as("bob", "n3"))
            room = await ada.create_room("growing")
            await room.add("bob")
            blob = await room.put_blob(BytesIO(content), "a file")
            before = await nodes.wait_for(lambda health: set(replica_counts(health)) == STREAMS)
            assert [replica_counts(health) for health in before.values()] == [dict.fromkeys(STREAMS, 1)] * 3
            assert not any(health["store"]["ha"] or health["cluster"]["ha"] for health in before.values())
            reader = await stack.enter_async_context(tail(await bob.room("growing")))
            stop = asyncio.Event()
            add_task = asyncio.create_task(add_users_until(ada, stop))
            send_task = asyncio.create_task(send_numbered(room, MESSAGES))
            await reader.wait_for(MESSAGES // 10)
            jetstream = await stack.enter_async_context(connect_operator(nodes, "n2", operator))
            for name in sorted(STREAMS):
                info = await jetstream.stream_info(name)
                updated = await jetstream.update_stream(info.config, num_replicas=3)
                assert (info.config.num_replicas, updated.config.num_replicas) == (1, 3)
            positions = await send_task
            stop.set()
            handles = await add_task
            await nodes.wait_for(is_highly_available)
            await reader.wait_for(MESSAGES)
            assert_delivered_once_in_order(positions, reader)
            info = await jetstream.stream_info(BLOBS_STREAM)
            with pytest.raises(APIError, match="cannot lower the replica count from 3"):
                await jetstream.update_stream(info.config, num_replicas=1)
            admin = await stack.enter_async_context(nodes.connect_as("ada", "n2", only=True))
            entries = [
                item for item in (await context_of(admin).api.get_audit_log(0, 0)).entries if item.action == "bus.scale"
            ]
            assert {(item.actor, item.target, item.origin, item.details["replicas"]) for item in entries} == {
                (operator.public, name, "127.0.0.1", 3) for name in STREAMS
            }
        (await nodes.leader()).kill_broker()
        await nodes["n3"].stop()
        await nodes["n3"].start()  # still configured with one replica
        health = await nodes.wait_for(is_highly_available)
        assert [replica_counts(item) for item in health.values()] == [dict.fromkeys(STREAMS, 3)] * 3
        async with nodes.connect_as("bob", "n3", only=True) as bob:
            room = await bob.room("growing")
            assert {user.handle for user in await bob.users()} >= set(handles)
            await room.get_blob(blob, tmp_path / "copy")
            async with tail(room) as second_reader:
                await second_reader.wait_for(MESSAGES)
                assert_delivered_once_in_order(positions, second_reader)
    assert (tmp_path / "copy").read_bytes() == content
