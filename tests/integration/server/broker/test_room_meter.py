"""A room's size is exact or unknown, and measuring it makes nats-server read little."""

import asyncio
import os
from pathlib import Path

import pytest

from tests.support.broker.blocks import BLOCK_BYTES, CACHE_SECONDS, count_bytes_read
from tests.support.broker.harness import ROOM, BrokerHarness
from unibus.model.subjects import STREAM, room_messages
from unibus.server.broker import room_meter
from unibus.server.broker.filestore import block_totals

QUIET_ROOMS = [letter * 26 for letter in "cde"]


@pytest.fixture(autouse=True)
def patient_meter(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(room_meter, "PATIENCE", 60)


async def measure(harness: BrokerHarness, room: str = ROOM) -> tuple[int, int | None]:
    usage = await harness.broker.messages.measure_room(room)
    return usage.frames, usage.size


async def test_sizes_follow_purges_and_erasures(harness: BrokerHarness) -> None:
    other = QUIET_ROOMS[0]
    js = harness.broker.supervisor.running().conns.js
    sizes = [900_000] * 12 + [500, 700_000, 300, 400]  # in two blocks, which the other room's frames keep alive
    async with harness.connect(harness.member(ROOM, other)) as sender:
        for size in sizes:
            await sender.publish(ROOM, os.urandom(size))
            await sender.publish(other, os.urandom(1000))
    assert await measure(harness) == (16, sum(sizes))

    await js.purge(STREAM, room_messages(ROOM), before=4)
    assert await measure(harness) == (14, sum(sizes[2:]))
    await js.purge(STREAM, room_messages(ROOM), before=24)
    assert await measure(harness) == (4, sum(sizes[12:]))
    await js.delete_message(STREAM, 27, erase=True)
    assert await measure(harness) == (3, 1200)
    assert await measure(harness, other) == (16, 16_000)
    await js.purge(STREAM, room_messages(ROOM), before=100)
    assert await measure(harness) == (0, 0)


async def test_size_is_unknown_until_the_blocks_are_read(
    harness: BrokerHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    resume = asyncio.Event()
    read_block = block_totals.BlockTotals._read_block  # noqa: SLF001 - not public

    async def read_slowly(totals: block_totals.BlockTotals, path: Path) -> object:
        await resume.wait()
        return await read_block(totals, path)

    monkeypatch.setattr(block_totals.BlockTotals, "_read_block", read_slowly)
    async with harness.connect(harness.member(ROOM)) as sender:
        await sender.publish(ROOM, os.urandom(1000))
        with monkeypatch.context() as impatient:
            impatient.setattr(room_meter, "PATIENCE", 0.1)
            assert await measure(harness) == (1, None)
        await sender.publish(ROOM, os.urandom(2000))
    resume.set()
    assert await measure(harness) == (2, 3000)


async def test_size_is_unknown_if_the_files_disagree_with_nats_server(harness: BrokerHarness) -> None:
    async with harness.connect(harness.member(ROOM)) as sender:
        for size in (1000, 500_000, 1000):
            await sender.publish(ROOM, os.urandom(size))
    js = harness.broker.supervisor.running().conns.js
    await js.delete_message(STREAM, 2, erase=False)  # its record stays in the block
    assert await measure(harness) == (2, None)


async def test_repeated_measurements_read_little(harness: BrokerHarness, tmp_path: Path) -> None:
    async with harness.connect(harness.member(ROOM, *QUIET_ROOMS)) as sender:
        for room in QUIET_ROOMS:
            await sender.publish(room)
            for _ in range(50):
                await sender.publish(ROOM, os.urandom(8) + bytes(1_000_000))

    async def count_blocks_read() -> int:
        await asyncio.sleep(CACHE_SECONDS)
        bytes_read = count_bytes_read(tmp_path)
        usages = await asyncio.gather(*map(harness.broker.messages.measure_room, [ROOM, *QUIET_ROOMS] * 20))
        assert [usage.frames for usage in usages] == [150, 1, 1, 1] * 20
        return round((count_bytes_read(tmp_path) - bytes_read) / BLOCK_BYTES)

    assert 1 <= await count_blocks_read() <= 4
    assert await count_blocks_read() == 0
