"""Limits on one member's traffic and connections, and on the node's connections and storage."""

import asyncio
import contextlib
import json
import os
import time
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from tests.integration.server.broker.raw_headers import Streams, log_in
from tests.integration.server.broker.stage import (
    OTHER_ROOM,
    ROOM,
    WAIT,
    Connection,
    Logbook,
    Member,
    Stage,
    TablePolicy,
    can_connect,
)
from unibus.model.subjects import room_signals
from unibus.server.broker.auth.authorizer import MAX_CONNECTIONS_PER_USER
from unibus.server.broker.broker import Broker
from unibus.server.broker.connections.traffic import (
    MESSAGES_AT_ONCE,
)
from unibus.server.broker.options import BrokerOptions, BusAuth


async def flood(port: int, member: Member, rate: float = 1e6) -> None:
    """Publish `rate` messages per second, ignoring replies, until disconnected."""
    _, writer = await log_in(port, member)
    many = b"PUB %s 1000\r\n%s\r\n" % (member.sender().encode(), bytes(1000)) * 100
    began, sent = time.monotonic(), 0
    try:
        with contextlib.suppress(ConnectionError):
            while True:
                writer.write(many)
                await writer.drain()
                sent += 100
                await asyncio.sleep(max(0.0, began + sent / rate - time.monotonic()))
    finally:
        writer.transport.abort()


async def store(connection: Connection) -> None:
    assert "error" not in await connection.publish(OTHER_ROOM)


async def test_who_floods_the_bus_is_cut_off_and_others_are_served(stage: Stage) -> None:
    mallory = stage.member(ROOM)
    async with asyncio.timeout(2 * WAIT), stage.connect(stage.member(OTHER_ROOM)) as b, asyncio.TaskGroup() as group:
        group.create_task(store(b))
        await flood(stage.plane.client_port, mallory)
        await stage.log.heard("user temporarily banned", user=mallory.user)
        assert not await can_connect(stage, mallory)
        await store(b)


async def test_who_stays_below_what_comes_at_once_is_cut_off_too_and_named(tmp_path: Path) -> None:
    policy, log, cut_off = TablePolicy(), Logbook(), list[str]()
    plane = Broker(BrokerOptions(tmp_path, port=0), policy, log.logger, cut_off=lambda user, _: cut_off.append(user))
    await plane.start()
    try:
        stage = Stage(plane, policy, log)
        mallory, bob = stage.member(ROOM), stage.member(OTHER_ROOM)
        async with stage.connect(bob) as b:
            async with asyncio.timeout(2 * WAIT):
                await asyncio.gather(*(flood(plane.client_port, mallory, 4_500) for _ in range(2)))
            assert "seq" in await b.publish(OTHER_ROOM)
        assert cut_off == [mallory.user]
        assert not await can_connect(stage, mallory)
    finally:
        await plane.stop()


async def test_one_user_cannot_have_all_connections_nor_send_a_little_over_each(stage: Stage) -> None:
    mallory, bob = stage.member(ROOM), stage.member(ROOM)
    port = stage.plane.client_port
    held: list[Streams] = []
    try:
        while len(held) < MAX_CONNECTIONS_PER_USER:
            held += await asyncio.gather(*(log_in(port, mallory) for _ in range(10)))
        with pytest.raises(ConnectionRefusedError, match="Authorization"):
            await log_in(port, mallory)
        assert await can_connect(stage, bob)
        await stage.log.heard("login rejected", user=mallory.user, code="limit-reached")
        little = b"PUB %s 0\r\n\r\n" % room_signals(ROOM, mallory.user).encode()
        for _, writer in held:
            writer.write(little * (2 * MESSAGES_AT_ONCE // MAX_CONNECTIONS_PER_USER))
        await stage.log.heard("user temporarily banned", user=mallory.user)
        async with asyncio.timeout(WAIT):
            await asyncio.gather(*(reader.read() for reader, _ in held), return_exceptions=True)
    finally:
        for _, writer in held:
            writer.transport.abort()


async def test_more_connections_than_the_node_takes_are_refused(tmp_path: Path) -> None:
    policy, log = TablePolicy(), Logbook()
    plane = Broker(BrokerOptions(tmp_path, port=0, connections=8), policy, log.logger)
    await plane.start()
    try:
        stage = Stage(plane, policy, log)
        alice = stage.member(ROOM)
        async with AsyncExitStack() as stack:
            for _ in range(3):  # the daemon has four, and one for each user
                await stack.enter_async_context(stage.connect(alice))
            with pytest.raises((ConnectionError, asyncio.IncompleteReadError, ValueError)):
                await log_in(plane.client_port, alice)
            assert plane.status().ready is True
        settings = json.loads((tmp_path / "run" / "nats-server.conf").read_text())
    finally:
        await plane.stop()
    assert settings["max_connections"] == 8
    for name in ("max_subscriptions", "max_pending", "write_deadline", "max_control_line", "max_payload"):
        assert settings[name]


async def test_a_full_store_refuses_and_goes_on_delivering(tmp_path: Path) -> None:
    policy, log = TablePolicy(), Logbook()
    # Auth mode off disables the quota, which would stop a single sender earlier.
    options = BrokerOptions(tmp_path, port=0, max_store=2 << 20, mode=BusAuth.OFF)
    plane = Broker(options, policy, log.logger)
    await plane.start()
    try:
        stage = Stage(plane, policy, log)
        async with stage.connect(stage.member(ROOM)) as a:
            answers = [await a.publish(data=os.urandom(200_000)) for _ in range(12)]
            assert answers[0]["seq"] == 1
            assert answers[-1]["error"] == {"code": 503, "err_code": 10023, "description": "insufficient resources"}
            assert len((await (await a.read()).next()).data) == 200_000
        assert plane.status().max_bytes == 2 << 20
    finally:
        await plane.stop()
