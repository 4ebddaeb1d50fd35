"""A throttled link causes no reconnects and almost no retransmission."""

import asyncio

from tests.support.internals import context_of, new_sealer
from tests.support.people import Place, tail
from tests.support.proxies import proxied
from unibus.client._sending.outbox import Outbox
from unibus.server.daemon.node import Node

LONG = 60.0  # seconds
RATE = 125_000  # bytes per second: 1 Mbit/s
BODY = bytes(4096)
POSTED = 160  # five seconds at this rate
DEADLINE = 3.0  # seconds without an acknowledgement


async def test_what_is_posted_over_a_slow_link_is_sent_once_over_one_connection(node: tuple[Node, Place]) -> None:
    running, place = node
    await place.found()
    async with (
        asyncio.timeout(LONG),
        proxied(running.http_port, running.bus.client_port, 1, up=RATE) as (slow,),
        Place(slow.url, place.data_dir).enter("ada") as ada,
    ):
        room = await ada.create_room("ops")
        sealer = new_sealer(ada, room)
        outbox = Outbox(context_of(ada).link, room.id, ada.user, sealer.ready, sealer.abandon, deadline=DEADLINE)
        try:
            await outbox.post(b"hello")
            connections = slow.nats.connections
            sent = [outbox.post(BODY) for _ in range(POSTED)]
            await outbox.drain()
        finally:
            await outbox.close()
        positions = [await one for one in sent]
        assert positions == sorted(set(positions))
        assert slow.nats.connections == connections
        assert slow.nats.carried < 1.2 * POSTED * len(BODY)


async def test_what_is_read_over_a_slow_link_comes_over_one_connection(node: tuple[Node, Place]) -> None:
    running, place = node
    await place.found("bob")
    # The first message outlasts the consumer's idle timeout; both large ones outlast the PING timeout.
    texts = ["a" * 900_000, "b" * 400_000, "c"]
    async with (
        asyncio.timeout(LONG),
        proxied(running.http_port, running.bus.client_port, 1, down=RATE) as (slow,),
        place.enter("ada") as ada,
        Place(slow.url, place.data_dir).enter("bob") as bob,
    ):
        room = await ada.create_room("ops")
        await room.add("bob")
        for text in texts[:2]:
            await room.send(text)
        async with tail(await bob.room("ops")) as reading:
            assert await reading.until(2) == texts[:2]
            await room.send(texts[2])
            assert await reading.until(3) == texts
            assert slow.nats.connections == 1
