"""Limits on the nats-server memory that one member can use."""

import asyncio
import json
from pathlib import Path

from tests.integration.server.broker.raw_headers import log_in
from tests.integration.server.broker.stage import ROOM, Stage, can_connect, eventually
from tests.integration.server.broker.watched import watched
from unibus.model.subjects import inbox_prefix, room_signals
from unibus.server.broker.connections.traffic import HELD, OF_SUBSCRIPTION
from unibus.server.broker.process.config import MAX_CLOSED, MAX_PARTS, MAX_SUBSCRIPTIONS


async def test_a_subscription_has_few_parts(stage: Stage) -> None:
    async with stage.connect(stage.member(ROOM)) as mallory:
        inbox = inbox_prefix(mallory.member.user)
        await mallory.client.subscribe(inbox + MAX_PARTS * ".a")
        assert "too many tokens" in await mallory.refused()
        await mallory.client.subscribe(inbox + (MAX_PARTS - 1) * ".a")
        await mallory.client.flush()
        assert mallory.complaints.empty()


async def test_what_waits_and_what_is_subscribed_to_has_a_limit(stage: Stage) -> None:
    """Subscriptions and pending bytes are summed across all of a user's connections."""
    mallory, bob = stage.member(ROOM), stage.member(ROOM)
    port, inbox = stage.plane.client_port, inbox_prefix(mallory.user)
    hear, hold = f"SUB {room_signals(ROOM)} 0\r\n".encode(), HELD // OF_SUBSCRIPTION // MAX_SUBSCRIPTIONS
    many = "".join(f"SUB {inbox}.{number} {number}\r\n" for number in range(MAX_SUBSCRIPTIONS)).encode()
    held = [await log_in(port, mallory) for _ in range(hold + 2)]
    try:
        for reader, writer in held[:hold]:
            writer.write(many + b"PING\r\n")
            await reader.readuntil(b"PONG\r\n")
        for _, writer in held[hold:]:
            writer.write(hear)
        async with asyncio.timeout(30), stage.connect(bob) as b:
            while await can_connect(stage, mallory):
                await b.client.publish(room_signals(ROOM, bob.user), bytes(1_000_000))
            await stage.log.heard("user temporarily banned", user=mallory.user)
            assert not b.closed.is_set()
    finally:
        for _, writer in held:
            writer.transport.abort()


async def test_connections_that_have_ended_are_forgotten(tmp_path: Path) -> None:
    async with watched(tmp_path) as bus, bus.inside(bus.keys.system) as system:
        mallory = bus.stage.member(ROOM)
        for _ in range(3):
            assert await can_connect(bus.stage, mallory)
        await eventually(lambda: bus.stage.plane.status().connections == 0)
        ended = json.loads((await system.request("$SYS.REQ.SERVER.PING.CONNZ", b'{"state":1}')).data)
        assert len(ended["data"]["connections"]) == MAX_CLOSED
