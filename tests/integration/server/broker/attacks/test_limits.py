"""Limits on one member's traffic and connections, and on the node's connections and storage."""

import asyncio
import contextlib
import json
import os
import time
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from tests.support.broker.harness import (
    OTHER_ROOM,
    ROOM,
    TIMEOUT,
    BrokerHarness,
    LogRecorder,
    Member,
    MemberConnection,
    TablePolicy,
    build_broker,
    can_connect,
)
from tests.support.broker.raw_client import Streams, log_in
from unibus.model.subjects import room_signals
from unibus.server.broker.auth.authorizer import MAX_CONNECTIONS_PER_USER
from unibus.server.broker.connections.traffic import MESSAGE_BURST
from unibus.server.broker.context import BrokerHooks
from unibus.server.broker.settings.options import BrokerOptions, BusAuth


async def flood(port: int, member: Member, rate: float = 1e6) -> None:
    """Publish `rate` messages per second, ignoring replies, until disconnected."""
    _, writer = await log_in(port, member)
    batch = b"PUB %s 1000\r\n%s\r\n" % (member.sender().encode(), bytes(1000)) * 100
    started_at, sent = time.monotonic(), 0
    try:
        with contextlib.suppress(ConnectionError):
            while True:
                writer.write(batch)
                await writer.drain()
                sent += 100
                await asyncio.sleep(max(0.0, started_at + sent / rate - time.monotonic()))
    finally:
        writer.transport.abort()


async def store(connection: MemberConnection) -> None:
    assert "error" not in await connection.publish(OTHER_ROOM)


async def test_flooder_is_banned_while_others_are_served(harness: BrokerHarness) -> None:
    mallory = harness.member(ROOM)
    async with (
        asyncio.timeout(2 * TIMEOUT),
        harness.connect(harness.member(OTHER_ROOM)) as bob_conn,
        asyncio.TaskGroup() as group,
    ):
        group.create_task(store(bob_conn))
        await flood(harness.broker.client_port, mallory)
        await harness.log.wait_for("user temporarily banned", user=mallory.user)
        assert not await can_connect(harness, mallory)
        await store(bob_conn)


async def test_sustained_flood_is_banned_and_reported(tmp_path: Path) -> None:
    policy, log, banned_users = TablePolicy(), LogRecorder(), list[str]()
    broker = build_broker(
        BrokerOptions(tmp_path, port=0),
        policy,
        log.logger,
        hooks=BrokerHooks(on_limit_exceeded=lambda user, _: banned_users.append(user)),
    )
    await broker.start()
    try:
        harness = BrokerHarness(broker, policy, log)
        mallory, bob = harness.member(ROOM), harness.member(OTHER_ROOM)
        async with harness.connect(bob) as bob_conn:
            async with asyncio.timeout(2 * TIMEOUT):
                await asyncio.gather(*(flood(broker.client_port, mallory, 4_500) for _ in range(2)))
            assert "seq" in await bob_conn.publish(OTHER_ROOM)
        assert banned_users == [mallory.user]
        assert not await can_connect(harness, mallory)
    finally:
        await broker.stop()


async def test_limits_span_all_connections_of_a_user(harness: BrokerHarness) -> None:
    mallory, bob = harness.member(ROOM), harness.member(ROOM)
    port = harness.broker.client_port
    streams: list[Streams] = []
    try:
        while len(streams) < MAX_CONNECTIONS_PER_USER:
            streams += await asyncio.gather(*(log_in(port, mallory) for _ in range(10)))
        with pytest.raises(ConnectionRefusedError, match="Authorization"):
            await log_in(port, mallory)
        assert await can_connect(harness, bob)
        await harness.log.wait_for("login rejected", user=mallory.user, code="limit-reached")
        signal = b"PUB %s 0\r\n\r\n" % room_signals(ROOM, mallory.user).encode()
        for _, writer in streams:
            writer.write(signal * (2 * MESSAGE_BURST // MAX_CONNECTIONS_PER_USER))
        await harness.log.wait_for("user temporarily banned", user=mallory.user)
        async with asyncio.timeout(TIMEOUT):
            await asyncio.gather(*(reader.read() for reader, _ in streams), return_exceptions=True)
    finally:
        for _, writer in streams:
            writer.transport.abort()


async def test_node_connection_limit(tmp_path: Path) -> None:
    policy, log = TablePolicy(), LogRecorder()
    broker = build_broker(BrokerOptions(tmp_path, port=0, connections=8), policy, log.logger)
    await broker.start()
    try:
        harness = BrokerHarness(broker, policy, log)
        alice = harness.member(ROOM)
        async with AsyncExitStack() as stack:
            for _ in range(3):  # the daemon has four, and one for each user
                await stack.enter_async_context(harness.connect(alice))
            with pytest.raises((ConnectionError, asyncio.IncompleteReadError, ValueError)):
                await log_in(broker.client_port, alice)
            assert broker.status().ready is True
        settings = json.loads((tmp_path / "run" / "nats-server.conf").read_text())
    finally:
        await broker.stop()
    assert settings["max_connections"] == 8
    for name in ("max_subscriptions", "max_pending", "write_deadline", "max_control_line", "max_payload"):
        assert settings[name]


async def test_full_store_rejects_writes_but_delivers(tmp_path: Path) -> None:
    policy, log = TablePolicy(), LogRecorder()
    # Auth mode off disables the quota, which would stop a single sender earlier.
    options = BrokerOptions(tmp_path, port=0, max_store=2 << 20, mode=BusAuth.OFF)
    broker = build_broker(options, policy, log.logger)
    await broker.start()
    try:
        harness = BrokerHarness(broker, policy, log)
        async with harness.connect(harness.member(ROOM)) as alice_conn:
            responses = [await alice_conn.publish(data=os.urandom(200_000)) for _ in range(12)]
            assert responses[0]["seq"] == 1
            assert responses[-1]["error"] == {"code": 503, "err_code": 10023, "description": "insufficient resources"}
            assert len((await (await alice_conn.read()).next()).data) == 200_000
        assert broker.status().max_bytes == 2 << 20
    finally:
        await broker.stop()
