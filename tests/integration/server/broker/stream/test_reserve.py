"""Messages cannot use the disk space that is reserved for records."""

import asyncio
import os
from collections.abc import Callable
from pathlib import Path

import pytest
from nats.aio.client import Client
from nats.js.errors import APIError

from tests.integration.server.broker.stage import ROOM, Logbook, Stage, TablePolicy, eventually
from tests.support.processes import WAIT
from unibus.model.subjects import STREAM
from unibus.server.broker.broker import Broker
from unibus.server.broker.options import BrokerOptions, BusAuth
from unibus.server.broker.stream.reserve import TAKEN

GIB, MIB = 1 << 30, 1 << 20
STORE = 64 * MIB
MESSAGE = 250_000


async def fill(stage: Stage, body: bytes) -> int:
    """Publish until the stream is full, and return the number of stored messages."""
    sent = 0
    async with stage.connect(stage.member(ROOM)) as member:

        async def send() -> None:
            nonlocal sent
            while True:
                answer = await member.publish(data=os.urandom(8) + body[8:])
                match answer:
                    case {"error": {"err_code": 10077, "description": "maximum bytes exceeded"}}:
                        return
                    case {"seq": int()}:
                        sent += 1

        await asyncio.gather(*(send() for _ in range(8)))
    return sent


async def shares(core: Client, until: Callable[[int], bool]) -> list[int]:
    """Poll the stream's `max_bytes` until the condition holds, and return all samples."""
    seen: list[int] = []
    async with asyncio.timeout(WAIT):
        while not (seen and until(seen[-1])):
            await asyncio.sleep(0.01)
            seen.append(int((await core.jetstream().stream_info(STREAM)).config.max_bytes or 0))
    return seen


async def test_members_fill_the_bus_and_there_is_room_for_records(tmp_path: Path) -> None:
    log, policy = Logbook(), TablePolicy()
    # Auth mode off disables the quota, so that one member can fill the stream.
    options = BrokerOptions(tmp_path, port=0, max_store=STORE, records=True, mode=BusAuth.OFF)
    plane = Broker(options, policy, log.logger)
    await plane.start()
    try:
        stage = Stage(plane, policy, log)
        core = await plane.core_dial()
        try:
            await shares(core, lambda most: most == STORE // 2)
            sent = await fill(stage, os.urandom(MESSAGE))
            await eventually(lambda: plane.closed)
            assert (plane.status().reasons, plane.status().reserve) == ([TAKEN], True)
            jetstream = core.jetstream()
            info = await jetstream.stream_info(STREAM)
            assert info.config.max_bytes == STORE // 2
            assert STORE // 2 - MESSAGE - 1000 < info.state.bytes <= STORE // 2
            await jetstream.add_stream(name="KV_records", subjects=["$KV.records.>"])
            for number in range(150):  # exceeds `max_store`, which nats-server must not enforce
                await jetstream.publish(f"$KV.records.{number}", os.urandom(500_000))
            await shares(core, lambda most: most < STORE // 2)
            info = await jetstream.stream_info(STREAM)
            assert (info.state.messages, info.state.first_seq) == (sent, 1)
            with pytest.raises(APIError, match="maximum bytes exceeded"):
                await jetstream.publish(f"room.{ROOM}.msg.x", b"small")
            await jetstream.delete_stream("KV_records")
        finally:
            await core.close()
        assert await plane.messages.drop(ROOM) == sent
        await eventually(lambda: not plane.closed)
        async with stage.connect(stage.member(ROOM)) as member:
            assert (await member.publish())["seq"] == sent + 1
        assert plane.status().reasons == []
    finally:
        await plane.stop()


async def shares_in_a_life(data: Path, store: int) -> set[int]:
    """Run a broker until the stream's limit is 64 MiB below `capacity`, and return the limits observed."""
    plane = Broker(BrokerOptions(data, port=0, max_store=store, records=True), TablePolicy(), Logbook().logger)
    await plane.start()
    try:
        assert plane.status().max_bytes == store
        core = await plane.core_dial()
        try:
            return set(await shares(core, lambda most: most == store - STORE))
        finally:
            await core.close()
    finally:
        await plane.stop()


async def test_the_share_outlives_a_restart_and_follows_the_limit(tmp_path: Path) -> None:
    assert await shares_in_a_life(tmp_path, 4 * STORE) <= {-1, 3 * STORE}
    assert await shares_in_a_life(tmp_path, 2 * STORE) <= {3 * STORE, STORE}
    assert await shares_in_a_life(tmp_path, 4 * STORE) <= {STORE, 3 * STORE}
