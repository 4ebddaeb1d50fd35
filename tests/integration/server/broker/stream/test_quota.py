"""The storage quota stops heavy users when space is low, and leaves the others unaffected."""

import os
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from tests.integration.server.broker.stage import (
    OTHER_ROOM,
    ROOM,
    Clock,
    Logbook,
    Member,
    Stage,
    TablePolicy,
    eventually,
)
from unibus.errors import UnibusError
from unibus.model.subjects import room_signals
from unibus.server.broker.broker import Broker
from unibus.server.broker.connections.quota import EXCEEDED, LEAST, exceeding, scarce
from unibus.server.broker.options import BrokerOptions
from unibus.server.broker.stream.sender_usage import RECENT

GIB, MIB = 1 << 30, 1 << 20
STORE = 64 * MIB
MESSAGE = 500_000


@pytest.mark.parametrize(("most", "left"), [(100 * GIB, 10 * GIB), (5 * GIB, LEAST), (STORE, STORE // 2)])
def test_a_tenth_is_little_or_what_one_can_send_in_a_moment(most: int, left: int) -> None:
    assert scarce(most) == left


@pytest.mark.parametrize(
    ("left", "before", "who"),
    [
        (11, "", ""),
        (9, "", "a"),
        (9, "b", "a"),
        (7, "", "ab"),
        (0, "", "ab"),  # light users are exempt even when the store is full
        (11, "a", "a"),
        (12.5, "a", ""),
    ],
)
def test_who_has_more_than_is_left_of_little(left: float, before: str, who: str) -> None:
    stored = {"a": 70 * GIB, "b": 8 * GIB, "c": GIB, "d": 1}
    assert exceeding(stored, int(left * GIB), 100 * GIB, before) == set(who)


@asynccontextmanager
async def bus(data: Path, policy: TablePolicy, store: int, clock: Clock | None = None) -> AsyncIterator[Stage]:
    """Run a broker with `capacity` bytes of storage. Quota callbacks are logged as "limit exceeded"."""
    log = Logbook()

    def cut_off(user: str, error: UnibusError) -> None:
        log.logger.info("limit exceeded", user=user, code=error.code)

    options = BrokerOptions(data, port=0, max_store=store)
    plane = Broker(options, policy, log.logger, cut_off=cut_off, clock=clock or Clock())
    await plane.start()
    try:
        yield Stage(plane, policy, log)
    finally:
        await plane.stop()


async def store(stage: Stage, member: Member, room: str, size: int) -> None:
    """Store about `size` bytes in a room."""
    async with stage.connect(member) as connection:
        for _ in range(size // MESSAGE):
            assert "seq" in await connection.publish(room, os.urandom(MESSAGE))


async def is_refused(stage: Stage, member: Member) -> None:
    """Assert that the member can connect and send signals, but cannot store frames."""
    async with stage.connect(member) as connection:
        await connection.client.publish(room_signals(ROOM, member.user), b"")
        error = (await connection.publish())["error"]
        assert isinstance(error, dict)
        assert (error["code"], error["type"]) == (507, "quota-exceeded")
        assert "MiB" in error["description"]
        assert connection.complaints.empty()


async def test_who_has_stored_more_than_is_left_stores_nothing_more_and_others_do(tmp_path: Path) -> None:
    policy = TablePolicy()
    async with bus(tmp_path, policy, GIB) as stage:
        mallory, bob = stage.member(ROOM, OTHER_ROOM), stage.member(ROOM, OTHER_ROOM)
        await store(stage, mallory, ROOM, 20 * MIB)
        await store(stage, mallory, OTHER_ROOM, 14 * MIB)
        await store(stage, bob, OTHER_ROOM, 14 * MIB)
        assert stage.plane.status().reasons == []
    async with bus(tmp_path, policy, STORE) as stage:
        await stage.log.heard("limit exceeded", user=mallory.user, code="quota-exceeded")
        assert stage.plane.status().reasons == [EXCEEDED]
        await is_refused(stage, mallory)
        async with stage.connect(bob) as b:
            assert "seq" in await b.publish()
        async with stage.connect(mallory) as m:
            assert await stage.plane.messages.drop(ROOM) > 20 * MIB // MESSAGE  # space is still low afterwards
            await stage.log.heard("message quota no longer exceeded", user=mallory.user)
            assert "seq" in await m.publish()
        assert stage.plane.status().reasons == []


async def test_what_was_deleted_is_held_against_nobody(tmp_path: Path) -> None:
    policy = TablePolicy()
    async with bus(tmp_path, policy, STORE) as stage:
        bob, mallory, carol = stage.member(ROOM), stage.member(OTHER_ROOM), stage.member(OTHER_ROOM)
        async with stage.connect(carol) as connection:  # stay connected, or the daemon polls less often
            for _ in range(1000):  # so that few of all frames are bob's
                await connection.client.publish(carol.sender(OTHER_ROOM), os.urandom(8))
            await connection.publish(OTHER_ROOM)
            await store(stage, bob, ROOM, STORE // 2 + MIB)
            await stage.log.heard("limit exceeded", user=bob.user)
            await stage.plane.messages.drop(ROOM)
            await stage.log.heard("message quota no longer exceeded", user=bob.user)
            await store(stage, mallory, OTHER_ROOM, STORE // 2 + MIB)
            await stage.log.heard("limit exceeded", user=mallory.user)
        async with stage.connect(bob) as b:
            assert "seq" in await b.publish()


async def test_what_was_stored_long_ago_is_held_against_nobody(tmp_path: Path) -> None:
    policy, clock = TablePolicy(), Clock()
    async with bus(tmp_path, policy, STORE, clock) as stage:
        bob = stage.member(ROOM)
        async with stage.connect(stage.member(ROOM)):  # stay connected, or the daemon polls less often
            await store(stage, bob, ROOM, STORE // 2 + MIB)
            await stage.log.heard("limit exceeded", user=bob.user)
            clock.now = time.time() + RECENT
            await stage.log.heard("message quota no longer exceeded", user=bob.user)
        clock.now = None  # logins need the real time
        async with stage.connect(bob) as b:
            assert "seq" in await b.publish()


async def test_who_is_revoked_is_no_more_trouble(tmp_path: Path) -> None:
    policy = TablePolicy()
    async with bus(tmp_path, policy, STORE) as stage:
        mallory = stage.member(ROOM)
        await store(stage, mallory, ROOM, STORE // 2)
        async with stage.connect(mallory) as m:
            await m.client.publish(mallory.sender(), os.urandom(MESSAGE))
            await stage.log.heard("limit exceeded", user=mallory.user)
        del policy.rooms[mallory.user]
        await eventually(lambda: stage.plane.status().reasons == [])
        await store(stage, stage.member(ROOM), ROOM, MIB)  # leaves time for the log entry
        assert "message quota no longer exceeded" not in [entry["event"] for entry in stage.log.entries]
