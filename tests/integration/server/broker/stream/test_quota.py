"""The storage quota stops heavy users when space is low, and leaves the others unaffected."""

import os
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from tests.support.broker.harness import (
    OTHER_ROOM,
    ROOM,
    BrokerHarness,
    LogRecorder,
    Member,
    SettableClock,
    TablePolicy,
    build_broker,
)
from tests.support.polling import eventually
from unibus._machine.disk_reserve import LOW_SPACE_BYTES, low_space_threshold
from unibus.errors import UnibusError
from unibus.model.api.health import HealthReason
from unibus.model.subjects import room_signals
from unibus.server.broker.context import BrokerHooks
from unibus.server.broker.ingest.quota import (
    QUOTA_EXCEEDED,
    USAGE_WINDOW,
    users_over_quota,
)
from unibus.server.broker.settings.options import BrokerOptions

GIB, MIB = 1 << 30, 1 << 20
STORE_BYTES = 64 * MIB
MESSAGE_BYTES = 500_000


@pytest.mark.parametrize(
    ("capacity", "free"), [(100 * GIB, 10 * GIB), (5 * GIB, LOW_SPACE_BYTES), (STORE_BYTES, STORE_BYTES // 2)]
)
def test_low_space_threshold(capacity: int, free: int) -> None:
    assert low_space_threshold(capacity) == free


@pytest.mark.parametrize(
    ("free", "previous", "expected"),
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
def test_users_over_quota(free: float, previous: str, expected: str) -> None:
    usage = {"a": 70 * GIB, "b": 8 * GIB, "c": GIB, "d": 1}
    assert users_over_quota(usage, int(free * GIB), 100 * GIB, previous) == set(expected)


@asynccontextmanager
async def run_broker(
    data: Path, policy: TablePolicy, capacity: int, clock: SettableClock | None = None
) -> AsyncIterator[BrokerHarness]:
    """Run a broker with `capacity` bytes of storage. Quota callbacks are logged as "limit exceeded"."""
    log = LogRecorder()

    def on_limit_exceeded(user: str, error: UnibusError) -> None:
        log.logger.info("limit exceeded", user=user, code=error.code)

    options = BrokerOptions(data, port=0, max_store=capacity)
    broker = build_broker(
        options,
        policy,
        log.logger,
        hooks=BrokerHooks(on_limit_exceeded=on_limit_exceeded),
        clock=clock or SettableClock(),
    )
    await broker.start()
    try:
        yield BrokerHarness(broker, policy, log)
    finally:
        await broker.stop()


async def store(harness: BrokerHarness, member: Member, room: str, size: int) -> None:
    """Store about `size` bytes in a room."""
    async with harness.connect(member) as connection:
        for _ in range(size // MESSAGE_BYTES):
            assert "seq" in await connection.publish(room, os.urandom(MESSAGE_BYTES))


async def exceed_quota(harness: BrokerHarness, member: Member, room: str) -> None:
    """Store a little over half of the space. A poll may notice that before the last frames, and refuse those."""
    async with harness.connect(member) as connection:
        for _ in range((STORE_BYTES // 2 + MIB) // MESSAGE_BYTES):
            reply = await connection.publish(room, os.urandom(MESSAGE_BYTES))
            assert "seq" in reply or "quota-exceeded" in str(reply)


async def assert_over_quota(harness: BrokerHarness, member: Member) -> None:
    """Assert that the member can connect and send signals, but cannot store frames."""
    async with harness.connect(member) as connection:
        await connection.client.publish(room_signals(ROOM, member.user), b"")
        error = (await connection.publish())["error"]
        assert isinstance(error, dict)
        assert (error["code"], error["type"]) == (507, "quota-exceeded")
        assert "MiB" in error["description"]
        assert connection.errors.empty()


async def test_only_heavy_user_is_rejected(tmp_path: Path) -> None:
    policy = TablePolicy()
    async with run_broker(tmp_path, policy, STORE_BYTES) as harness:
        mallory, bob = harness.member(ROOM, OTHER_ROOM), harness.member(ROOM, OTHER_ROOM)
        await store(harness, mallory, ROOM, 16 * MIB)
        await store(harness, mallory, OTHER_ROOM, 14 * MIB)
        assert harness.broker.status().reasons == []
        await store(harness, bob, OTHER_ROOM, 19 * MIB // 2)
        await store(harness, harness.member(OTHER_ROOM), OTHER_ROOM, 19 * MIB // 2)
        await harness.log.wait_for("limit exceeded", user=mallory.user, code="quota-exceeded")
        assert harness.broker.status().reasons == [HealthReason(QUOTA_EXCEEDED, "disk-low")]
        await assert_over_quota(harness, mallory)
        async with harness.connect(bob) as bob_conn:
            assert "seq" in await bob_conn.publish()
        async with harness.connect(mallory) as mallory_conn:
            assert (
                await harness.broker.messages.purge_room(ROOM) > 16 * MIB // MESSAGE_BYTES
            )  # space is still low afterwards
            await harness.log.wait_for("message quota no longer exceeded", user=mallory.user)
            assert "seq" in await mallory_conn.publish()
        assert harness.broker.status().reasons == []


async def test_deleted_frames_do_not_count(tmp_path: Path) -> None:
    policy = TablePolicy()
    async with run_broker(tmp_path, policy, STORE_BYTES) as harness:
        bob, mallory, carol = harness.member(ROOM), harness.member(OTHER_ROOM), harness.member(OTHER_ROOM)
        async with harness.connect(carol) as connection:  # stay connected, or the daemon polls less often
            for _ in range(1000):  # so that few of all frames are bob's
                await connection.client.publish(carol.sender(OTHER_ROOM), os.urandom(8))
            await connection.publish(OTHER_ROOM)
            await exceed_quota(harness, bob, ROOM)
            await harness.log.wait_for("limit exceeded", user=bob.user)
            await harness.broker.messages.purge_room(ROOM)
            await harness.log.wait_for("message quota no longer exceeded", user=bob.user)
            await exceed_quota(harness, mallory, OTHER_ROOM)
            await harness.log.wait_for("limit exceeded", user=mallory.user)
        async with harness.connect(bob) as bob_conn:
            assert "seq" in await bob_conn.publish()


async def test_old_frames_do_not_count(tmp_path: Path) -> None:
    policy, clock = TablePolicy(), SettableClock()
    async with run_broker(tmp_path, policy, STORE_BYTES, clock) as harness:
        bob = harness.member(ROOM)
        async with harness.connect(harness.member(ROOM)):  # stay connected, or the daemon polls less often
            await exceed_quota(harness, bob, ROOM)
            await harness.log.wait_for("limit exceeded", user=bob.user)
            clock.now = time.time() + USAGE_WINDOW
            await harness.log.wait_for("message quota no longer exceeded", user=bob.user)
        clock.now = None  # logins need the real time
        async with harness.connect(bob) as bob_conn:
            assert "seq" in await bob_conn.publish()


async def test_revoked_user_is_not_reported(tmp_path: Path) -> None:
    policy = TablePolicy()
    async with run_broker(tmp_path, policy, STORE_BYTES) as harness:
        mallory = harness.member(ROOM)
        await store(harness, mallory, ROOM, STORE_BYTES // 2)
        async with harness.connect(mallory) as mallory_conn:
            await mallory_conn.client.publish(mallory.sender(), os.urandom(MESSAGE_BYTES))
            await harness.log.wait_for("limit exceeded", user=mallory.user)
        del policy.rooms[mallory.user]
        await eventually(lambda: harness.broker.status().reasons == [])
        await store(harness, harness.member(ROOM), ROOM, MIB)  # leaves time for the log entry
        assert "message quota no longer exceeded" not in [entry["event"] for entry in harness.log.entries]
