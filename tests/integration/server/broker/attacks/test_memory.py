"""Limits on the nats-server memory that one member can use."""

import asyncio
import json
from pathlib import Path

from tests.support.broker.harness import ROOM, BrokerHarness, can_connect
from tests.support.broker.privileged import privileged_harness
from tests.support.broker.raw_client import log_in
from tests.support.polling import eventually
from unibus.model.subjects import inbox_prefix, room_signals
from unibus.server.broker.connections.traffic import BYTES_PER_SUBSCRIPTION, MAX_USER_MEMORY
from unibus.server.broker.process.config import MAX_CLOSED_CLIENTS, MAX_SUBJECT_TOKENS, MAX_SUBSCRIPTIONS


async def test_subscription_tokens_are_limited(harness: BrokerHarness) -> None:
    async with harness.connect(harness.member(ROOM)) as mallory:
        inbox = inbox_prefix(mallory.member.user)
        await mallory.client.subscribe(inbox + MAX_SUBJECT_TOKENS * ".a")
        assert "too many tokens" in await mallory.next_error()
        await mallory.client.subscribe(inbox + (MAX_SUBJECT_TOKENS - 1) * ".a")
        await mallory.client.flush()
        assert mallory.errors.empty()


async def test_memory_limit_bans_user(harness: BrokerHarness) -> None:
    """Subscriptions and pending bytes are summed across all of a user's connections."""
    mallory, bob = harness.member(ROOM), harness.member(ROOM)
    port, inbox = harness.broker.client_port, inbox_prefix(mallory.user)
    subscribe_signals, full_count = (
        f"SUB {room_signals(ROOM)} 0\r\n".encode(),
        MAX_USER_MEMORY // BYTES_PER_SUBSCRIPTION // MAX_SUBSCRIPTIONS,
    )
    subscriptions = "".join(f"SUB {inbox}.{number} {number}\r\n" for number in range(MAX_SUBSCRIPTIONS)).encode()
    streams = [await log_in(port, mallory) for _ in range(full_count + 2)]
    try:
        for reader, writer in streams[:full_count]:
            writer.write(subscriptions + b"PING\r\n")
            await reader.readuntil(b"PONG\r\n")
        for _, writer in streams[full_count:]:
            writer.write(subscribe_signals)
        async with asyncio.timeout(30), harness.connect(bob) as bob_conn:
            while await can_connect(harness, mallory):
                await bob_conn.client.publish(room_signals(ROOM, bob.user), bytes(1_000_000))
            await harness.log.wait_for("user temporarily banned", user=mallory.user)
            assert not bob_conn.closed.is_set()
    finally:
        for _, writer in streams:
            writer.transport.abort()


async def test_closed_connections_are_not_retained(tmp_path: Path) -> None:
    async with privileged_harness(tmp_path) as bus, bus.connect_as(bus.keys.system) as system:
        mallory = bus.harness.member(ROOM)
        for _ in range(3):
            assert await can_connect(bus.harness, mallory)
        await eventually(lambda: bus.harness.broker.status().connections == 0)
        connz = json.loads((await system.request("$SYS.REQ.SERVER.PING.CONNZ", b'{"state":1}')).data)
        assert len(connz["data"]["connections"]) == MAX_CLOSED_CLIENTS
