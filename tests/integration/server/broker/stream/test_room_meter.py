"""Measuring the rooms of a large store reads one block for each room, however often it is repeated."""

import asyncio
import os
from pathlib import Path

from tests.support.broker.blocks import BLOCK_BYTES, CACHE_SECONDS, count_bytes_read
from tests.support.broker.harness import ROOM, BrokerHarness

QUIET_ROOMS = [letter * 26 for letter in "cde"]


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
