"""In a large store, retention reads only what it deletes, and closes the deliveries that are in its way."""

import asyncio
import json
import os
import secrets
import time
from pathlib import Path
from typing import Any

import pytest
from nats.aio.msg import Msg

from tests.support.broker.blocks import BLOCK_BYTES, CACHE_SECONDS, count_bytes_read
from tests.support.broker.harness import OTHER_ROOM, ROOM, TIMEOUT, BrokerHarness, MemberConnection, SettableClock
from unibus.model import subjects
from unibus.server.broker.consumers import listing
from unibus.server.broker.retention import enforcer, sender_purge
from unibus.server.broker.retention.enforcer import MAX_OVERDUE_SECONDS
from unibus.server.broker.retention.marker_purge import PURGE_FILE

QUIET_ROOM = "c" * 26
DAY = 86_400


async def fill_block(senders: list[MemberConnection]) -> None:
    for sender in senders:
        await sender.publish(OTHER_ROOM)
        for _ in range(8 // len(senders)):
            await sender.publish(ROOM, os.urandom(8) + bytes(1_000_000))


async def open_lagging_delivery(connection: MemberConnection, room: str) -> None:
    token = secrets.token_urlsafe(16)
    without_flow_control = await connection.client.subscribe(subjects.delivery(connection.member.user, token))
    await connection.request_delivery({"room": room, "token": token, "after": 0})
    await without_flow_control.next_msg(TIMEOUT)


async def test_pass_reads_in_proportion_to_what_expires(
    harness: BrokerHarness, clock: SettableClock, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """This also notices a nats-server whose purge of one subject no longer stops at that subject's next frame."""
    monkeypatch.setattr(enforcer, "MAX_OVERDUE_SECONDS", 0)
    members = [harness.member(ROOM, OTHER_ROOM) for _ in range(2)]
    async with harness.connect(members[0]) as first, harness.connect(members[1]) as second:
        await fill_block([first, second])
        cutoff = time.time()
        for _ in range(29):
            await fill_block([first, second])
    await asyncio.sleep(CACHE_SECONDS)

    async def run_pass(room: str) -> tuple[int, int]:
        """Return how many frames were deleted, and how many blocks were read."""
        frames = (await harness.broker.messages.state()).messages
        bytes_read = count_bytes_read(tmp_path)
        await harness.broker.apply_retention(room, DAY, None)
        deleted = frames - (await harness.broker.messages.state()).messages
        return deleted, round((count_bytes_read(tmp_path) - bytes_read) / BLOCK_BYTES)

    assert await run_pass(OTHER_ROOM) == (0, 1)
    assert await run_pass(OTHER_ROOM) == (0, 0)
    clock.now = cutoff + DAY
    for room, expired in ((OTHER_ROOM, 2), (ROOM, 8)):
        deleted, blocks = await run_pass(room)
        assert deleted == expired
        assert blocks <= 10


@pytest.fixture
def large_store(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(enforcer, "LARGE_STORE_BYTES", 0)


@pytest.mark.usefixtures("large_store")
@pytest.mark.parametrize("is_file_writable", [True, False])
async def test_purge_waits_until_the_first_frame_is_overdue(
    harness: BrokerHarness, clock: SettableClock, tmp_path: Path, is_file_writable: bool
) -> None:
    if not is_file_writable:
        (tmp_path / PURGE_FILE).mkdir()
    async with harness.connect(harness.member(ROOM)) as connection:
        await connection.publish()
    for overdue, expected in ((MAX_OVERDUE_SECONDS / 2, 1), (MAX_OVERDUE_SECONDS, 0)):
        clock.now = time.time() + DAY + overdue
        await harness.broker.apply_retention(ROOM, DAY, None)
        assert (await harness.broker.messages.state()).messages == expected


@pytest.mark.usefixtures("large_store")
@pytest.mark.parametrize(("room", "stalled_frames"), [(ROOM, 1000), (OTHER_ROOM, 1)], ids=["lagging", "stalled"])
async def test_purge_closes_only_the_delivery_that_is_behind(
    harness: BrokerHarness, monkeypatch: pytest.MonkeyPatch, room: str, stalled_frames: int
) -> None:
    monkeypatch.setattr(listing, "STALLED_SECONDS", 0)
    monkeypatch.setattr(listing, "STALLED_FRAMES", stalled_frames)
    async with harness.connect(harness.member(ROOM, OTHER_ROOM, QUIET_ROOM)) as connection:
        quiet = await connection.read(QUIET_ROOM)
        await connection.publish(QUIET_ROOM)
        await quiet.next()
        for _ in range(10):
            await connection.publish(room, os.urandom(1_000_000))
        for _ in range(2):
            await connection.publish(ROOM, os.urandom(1000))
        await open_lagging_delivery(connection, room)
        live = await connection.read(after=None)

        await harness.broker.apply_retention(ROOM, None, 1500)
        assert await listing.list_consumer_names(harness.broker.supervisor.running().conns) == {live.token, quiet.token}


@pytest.mark.usefixtures("large_store")
@pytest.mark.parametrize(("lagging_readers", "expected_requests"), [(1, 4), (2, 2)], ids=["by sender", "all at once"])
async def test_slow_purge_ends_with_one_request_only_if_many_readers_lag(
    harness: BrokerHarness, monkeypatch: pytest.MonkeyPatch, lagging_readers: int, expected_requests: int
) -> None:
    monkeypatch.setattr(sender_purge, "MAX_LAGGING_READERS", 1)
    monkeypatch.setattr(sender_purge, "SLOW_REQUEST_SECONDS", 0)
    monkeypatch.setattr(sender_purge, "MAX_SLOW_SECONDS", 0)
    for _ in range(5):
        async with harness.connect(harness.member(ROOM)) as connection:
            await connection.publish()
    requests = await harness.broker.supervisor.running().conns.core.subscribe("$JS.API.STREAM.PURGE.*")
    backlog = 10
    async with harness.connect(harness.member(OTHER_ROOM)) as connection:
        for _ in range(backlog):
            await connection.publish(OTHER_ROOM, os.urandom(1_000_000))
        for _ in range(lagging_readers):
            await open_lagging_delivery(connection, OTHER_ROOM)
        await connection.read(OTHER_ROOM, after=None)  # a reader without a backlog does not count
        await harness.broker.apply_retention(ROOM, None, 1)
    assert (await harness.broker.messages.state()).messages == backlog + 1
    assert requests.pending_msgs == expected_requests


@pytest.mark.usefixtures("large_store")
async def test_limit_that_is_removed_during_a_backup_deletes_nothing(harness: BrokerHarness) -> None:
    broker = harness.broker
    async with harness.connect(harness.member(ROOM)) as connection:
        for _ in range(3):
            await connection.publish()
    purger = broker.supervisor.running().retention.sender_purger
    assert purger is not None
    async with asyncio.TaskGroup() as tasks, purger.paused():
        for max_bytes in (1, None):
            tasks.create_task(broker.apply_retention(ROOM, None, max_bytes))
            await asyncio.sleep(0.2)  # lets the call get as far as it can
    assert (await broker.messages.state()).messages == 3


@pytest.mark.usefixtures("large_store")
@pytest.mark.parametrize("omitted", [set(), {OTHER_ROOM}], ids=["complete backup", "partial backup"])
async def test_abandoned_room_is_purged_by_sender_and_lets_other_work_pass(
    harness: BrokerHarness, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, omitted: set[str]
) -> None:
    monkeypatch.setattr(enforcer, "SENDER_STEP_FRAMES", 1)
    broker = harness.broker
    members = [harness.member(ROOM, OTHER_ROOM) for _ in range(2)]
    async with harness.connect(members[0]) as first, harness.connect(members[1]) as second:
        for _ in range(3):
            await first.publish()
            await second.publish()
        await first.publish(OTHER_ROOM)
    connection = broker.supervisor.running().conns.core
    send_request = connection.request
    filters: asyncio.Queue[str] = asyncio.Queue()
    may_purge = asyncio.Event()

    async def hold_purges(subject: str, payload: bytes = b"", **options: Any) -> Msg:
        if ".STREAM.PURGE." in subject:
            filters.put_nowait(json.loads(payload)["filter"])
            await may_purge.wait()
        return await send_request(subject, payload, **options)

    monkeypatch.setattr(connection, "request", hold_purges)
    async with asyncio.TaskGroup() as tasks, asyncio.timeout(TIMEOUT):
        purge = tasks.create_task(broker.messages.purge_room(ROOM))
        assert await filters.get() == subjects.room_messages(ROOM, members[0].user)
        await broker.apply_retention(OTHER_ROOM, DAY, None)  # has nothing to purge, and so need not wait
        backup = tasks.create_task(broker.messages.snapshot(tmp_path / "snapshot", omitted))
        may_purge.set()
    assert backup.result().messages == 5 - len(omitted), "the backup must run right after the first step"
    assert purge.result() == 6
    assert (await broker.messages.state()).messages == 1
    assert not (tmp_path / PURGE_FILE).exists()
