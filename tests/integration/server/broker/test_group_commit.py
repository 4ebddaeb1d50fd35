"""Frames that wait together are written together, and no member can spoil that for the others."""

import asyncio
import os
import re
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import pytest

from tests.support.broker.harness import ROOM, BrokerHarness, LogRecorder, MemberConnection, TablePolicy, build_broker
from tests.support.broker.raw_client import raw_member
from tests.support.load import count_batches
from tests.support.processes import trace_nats_server
from unibus.server.broker.ingest import group_commit
from unibus.server.broker.ingest.fair_queue import USER_IN_FLIGHT
from unibus.server.broker.ingest.group_commit import DUPLICATE_BURST, MAX_BATCHED_FRAME_BYTES, MIN_BATCH_FRAMES
from unibus.server.broker.settings.options import BrokerOptions

Frames = list[tuple[MemberConnection, bytes]]


@pytest.fixture
async def senders(harness: BrokerHarness) -> AsyncIterator[list[MemberConnection]]:
    async with AsyncExitStack() as stack:
        members = [harness.member(ROOM) for _ in range(MIN_BATCH_FRAMES + 1)]
        yield [await stack.enter_async_context(harness.connect(member)) for member in members]


def new_frames(senders: Sequence[MemberConnection]) -> Frames:
    return [(sender, os.urandom(100)) for sender in senders]


async def send_together(harness: BrokerHarness, frames: Frames) -> list[dict[str, Any]]:
    """Hold the frames at their permission check until the daemon has all of them, and return their replies."""
    loaded = harness.policy.loading[ROOM] = asyncio.Event()
    replies = asyncio.gather(*(sender.publish(data=data) for sender, data in frames))
    await asyncio.sleep(0)
    for sender in {sender for sender, _ in frames}:
        await sender.request_delivery(b"invalid")  # its reply shows that the sender's frames have arrived
    loaded.set()
    return await replies


async def test_each_frame_of_a_batch_gets_its_own_number(
    harness: BrokerHarness, senders: list[MemberConnection], tmp_path: Path
) -> None:
    frames = new_frames(senders)
    acks = await send_together(harness, frames)
    stored = await (await senders[0].read()).bodies(len(frames))
    assert acks == [{"stream": "ROOMS", "seq": stored.index(data) + 1} for _, data in frames]
    assert count_batches(tmp_path) == 1


async def test_large_frame_keeps_its_senders_order_and_the_others_batch(
    harness: BrokerHarness, senders: list[MemberConnection], tmp_path: Path
) -> None:
    mallory, *others = senders
    own = [(mallory, data) for data in (b"1", b"2", b"3", b"4", bytes(MAX_BATCHED_FRAME_BYTES + 1), b"6", b"7")]
    acks = await send_together(harness, own + new_frames(others * len(own)))
    numbers = [ack["seq"] for ack in acks[: len(own)]]
    assert numbers == sorted(numbers)
    delivery = await mallory.read()
    stored = [await delivery.next() for _ in acks]
    assert {frame.subject for frame in stored if "Nats-Batch-Id" not in (frame.headers or {})} == {
        mallory.member.sender()
    }
    assert count_batches(tmp_path)


async def test_duplicates_soon_slow_only_their_sender(
    harness: BrokerHarness, senders: list[MemberConnection], tmp_path: Path
) -> None:
    mallory, *others = senders
    original = await mallory.publish(data=b"again")
    rounds = DUPLICATE_BURST + 3
    for _ in range(rounds):
        repeated, *acks = await send_together(harness, [(mallory, b"again"), *new_frames(others)])
        assert repeated == {**original, "duplicate": True}
        assert all(ack.keys() == {"stream", "seq"} for ack in acks)
    assert count_batches(tmp_path) == 3
    assert (await harness.broker.messages.state()).messages == 1 + rounds * len(others)


async def test_copy_of_a_waiting_frame_is_not_written(harness: BrokerHarness, senders: list[MemberConnection]) -> None:
    first, copy = await send_together(harness, [(senders[0], b"same")] * 2)
    assert first["seq"] == 1
    assert copy["error"]["pending"]


async def test_frames_that_reach_the_storage_limit_all_get_a_reply(tmp_path: Path) -> None:
    log = LogRecorder()
    policy = TablePolicy()
    broker = build_broker(BrokerOptions(tmp_path, port=0, max_store=1 << 20), policy, log.logger)
    harness = BrokerHarness(broker, policy, log)
    async with AsyncExitStack() as stack:
        await broker.start()
        stack.push_async_callback(broker.stop)
        senders = [await stack.enter_async_context(harness.connect(harness.member(ROOM))) for _ in range(24)]
        replies = await send_together(harness, [(sender, os.urandom(60_000)) for sender in senders])
        acknowledged = sum("error" not in reply for reply in replies)
        assert 0 < acknowledged == (await broker.messages.state()).messages < len(senders)


async def test_older_nats_server_gets_no_batches(
    harness: BrokerHarness, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(group_commit, "MIN_BATCH_VERSION", (99, 0))
    await harness.broker.stop()
    await harness.broker.start()
    async with AsyncExitStack() as stack:
        senders = [await stack.enter_async_context(harness.connect(harness.member(ROOM))) for _ in range(24)]
        replies = await send_together(harness, new_frames(senders))
    assert sorted(reply["seq"] for reply in replies) == list(range(1, 25))
    assert count_batches(tmp_path) == 0


async def test_unread_frames_of_a_revoked_device_are_discarded(harness: BrokerHarness) -> None:
    """The user may still write, from another device."""
    member = harness.member(ROOM)
    async with raw_member(harness.broker.client_port, member) as thief:
        thief.write(b"".join(b"PUB %b 3\r\n%03d\r\n" % (member.sender().encode(), number) for number in range(600)))
        await harness.broker.disconnect(member.user)
    async with harness.connect(member) as other_device:
        assert (await other_device.publish())["seq"] == 1


@pytest.mark.root
async def test_frames_share_syncs(harness: BrokerHarness, senders: list[MemberConnection], tmp_path: Path) -> None:
    frames = new_frames(senders * USER_IN_FLIGHT.frames)
    async with trace_nats_server(tmp_path, tmp_path / "trace", "--trace=fsync,fdatasync,openat"):
        await send_together(harness, frames)
    syncs = re.findall(r"sync\(|O_SYNC", (tmp_path / "trace").read_text())
    assert 0 < len(syncs) < len(frames) / 6


@pytest.mark.root
@pytest.mark.parametrize("is_room_removal", [True, False])
async def test_removal_rejects_a_frame_that_waits_for_the_next_group(
    harness: BrokerHarness, senders: list[MemberConnection], tmp_path: Path, is_room_removal: bool
) -> None:
    alice, mallory, *_ = senders
    user = mallory.member.user
    async with trace_nats_server(tmp_path, tmp_path / "trace", "--trace=fsync", "--inject=fsync:delay_enter=60s"):
        for sender, data in ((alice, b"before"), (mallory, b"waiting")):
            await sender.client.publish(sender.member.sender(), data)
            await sender.request_delivery(b"invalid")
        harness.policy.rooms[user].clear()
        await (harness.broker.revoke_room(user, ROOM) if is_room_removal else harness.broker.disconnect(user))
    await alice.publish(data=b"after")
    assert await (await alice.read()).bodies(2) == [b"before", b"after"]
