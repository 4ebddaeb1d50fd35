"""Creating and updating the message stream's configuration."""

import asyncio
from pathlib import Path

import pytest

from tests.integration.server.broker.stage import Logbook, TablePolicy
from tests.support.nats_server import nats_server
from unibus.model.subjects import STREAM
from unibus.nats_compat import Client
from unibus.server.broker.broker import Broker
from unibus.server.broker.options import BrokerOptions
from unibus.server.broker.stream import rooms_stream
from unibus.server.broker.system_connections import SystemConnections

SETTINGS = rooms_stream.wanted(1 << 20)


async def test_a_new_limit_takes_effect_at_the_next_start(tmp_path: Path) -> None:
    for limit in (1 << 20, 1 << 19):
        plane = Broker(BrokerOptions(tmp_path, port=0, max_payload=limit), TablePolicy(), Logbook().logger)
        await plane.start()
        await plane.stop()
        stored = (tmp_path / "nats" / "jetstream" / "CORE" / "streams" / "ROOMS" / "meta.inf").read_text()
        assert f'"max_msg_size":{limit}' in stored


@pytest.mark.parametrize(("bounded", "most"), [(True, 1 << 30), (False, -1)])
async def test_a_start_leaves_what_others_say_that_the_stream_may_hold(
    tmp_path: Path, bounded: bool, most: int
) -> None:
    async with nats_server(tmp_path, f'jetstream {{ store_dir: "{tmp_path}" }}') as server:
        client = Client()
        await client.connect(server.url)
        try:
            links = SystemConnections(client, client, client, asyncio.get_running_loop().create_future(), ())
            await links.js.request(f"STREAM.CREATE.{STREAM}", {**SETTINGS, "max_bytes": 1 << 30, "max_msgs": 5})
            await rooms_stream.ensure(links, 1 << 20, bounded=bounded)
            found = (await client.jetstream().stream_info(STREAM)).config
            assert (found.max_bytes, found.max_msgs) == (most, -1)
        finally:
            await client.close()
