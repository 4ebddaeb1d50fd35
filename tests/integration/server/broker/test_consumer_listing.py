"""Paging through consumer names. A name that is missed would count as deleted."""

import asyncio
import contextlib

from tests.integration.server.broker.stage import ROOM, Stage
from unibus.errors import BrokerUnavailableError
from unibus.model.subjects import STREAM, room_messages
from unibus.nats_compat import Client
from unibus.server.broker.consumers.listing import consumer_names
from unibus.server.broker.system_connections import SystemConnections


async def test_none_is_overlooked_while_others_are_deleted(stage: Stage) -> None:
    names = [f"c{number:04}" for number in range(1500)]
    client = await stage.plane.core_dial()
    assert isinstance(client, Client)
    async with client:
        links = SystemConnections(client, client, client, asyncio.get_running_loop().create_future(), ())
        assert await consumer_names(links) == set()
        config = {"filter_subject": room_messages(ROOM), "mem_storage": True, "inactive_threshold": 600 * 10**9}
        for name in names:
            await links.js.request(f"CONSUMER.CREATE.{STREAM}.{name}", {"stream_name": STREAM, "config": config})
        for count in (1, 5, 20, 200, 200):
            gone, names = names[:count], names[count:]
            listing = asyncio.create_task(consumer_names(links))
            await asyncio.gather(*(links.js.request(f"CONSUMER.DELETE.{STREAM}.{name}") for name in gone))
            with contextlib.suppress(BrokerUnavailableError) if count > 20 else contextlib.nullcontext():
                assert set(names) - await listing == set()
        assert await consumer_names(links) == set(names)
