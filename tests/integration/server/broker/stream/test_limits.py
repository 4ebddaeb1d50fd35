"""Messages cannot use the disk space that is reserved for records."""

import asyncio
import os
from collections.abc import Callable
from pathlib import Path

import pytest
from nats.aio.client import Client
from nats.js.errors import APIError

from tests.support.broker.harness import ROOM, BrokerHarness, LogRecorder, TablePolicy, build_broker
from tests.support.polling import eventually
from tests.support.processes import TIMEOUT
from unibus.model.subjects import STREAM
from unibus.server.broker.settings.options import BrokerOptions, BusAuth

MIB = 1 << 20
STORE_BYTES = 64 * MIB
SHARE = STORE_BYTES // 4
MESSAGE_BYTES = 250_000


async def fill(harness: BrokerHarness, body: bytes) -> int:
    """Publish until the stream is full, and return the number of stored messages."""
    sent = 0
    async with harness.connect(harness.member(ROOM)) as member:

        async def send() -> None:
            nonlocal sent
            while True:
                response = await member.publish(data=os.urandom(8) + body[8:])
                match response:
                    case {"error": {"err_code": 10077, "description": "maximum bytes exceeded"}}:
                        return
                    case {"seq": int()}:
                        sent += 1

        await asyncio.gather(*(send() for _ in range(8)))
    return sent


async def poll_limits(core: Client, until: Callable[[int], bool]) -> list[int]:
    """Poll the stream's `max_bytes` until the condition holds, and return all samples."""
    samples: list[int] = []
    async with asyncio.timeout(TIMEOUT):
        while not (samples and until(samples[-1])):
            await asyncio.sleep(0.01)
            samples.append(int((await core.jetstream().stream_info(STREAM)).config.max_bytes or 0))
    return samples


async def test_records_fit_when_messages_are_full(tmp_path: Path) -> None:
    log, policy = LogRecorder(), TablePolicy()
    # Auth mode off disables the quota, so that one member can fill the stream.
    options = BrokerOptions(tmp_path, port=0, max_store=STORE_BYTES, records=True, mode=BusAuth.OFF)
    broker = build_broker(options, policy, log.logger)
    await broker.start()
    try:
        harness = BrokerHarness(broker, policy, log)
        core = await broker.supervisor.connect()
        try:
            await poll_limits(core, lambda limit: limit == SHARE)
            sent = await fill(harness, os.urandom(MESSAGE_BYTES))
            await eventually(lambda: (broker.status().stored_bytes or 0) > sent * MESSAGE_BYTES)
            assert (broker.status().max_bytes, broker.status().reserve) == (SHARE, True)
            jetstream = core.jetstream()
            info = await jetstream.stream_info(STREAM)
            assert info.config.max_bytes == SHARE
            assert SHARE - MESSAGE_BYTES - 1000 < info.state.bytes <= SHARE
            await jetstream.add_stream(name="KV_records", subjects=["$KV.records.>"])
            for number in range(150):  # exceeds `max_store`, which nats-server must not enforce
                await jetstream.publish(f"$KV.records.{number}", os.urandom(500_000))
            info = await jetstream.stream_info(STREAM)
            assert (info.state.messages, info.state.first_seq) == (sent, 1)
            with pytest.raises(APIError, match="maximum bytes exceeded"):
                await jetstream.publish(f"room.{ROOM}.msg.x", bytes(MESSAGE_BYTES + 1000))
            await jetstream.delete_stream("KV_records")
        finally:
            await core.close()
        assert await broker.messages.purge_room(ROOM) == sent
        async with harness.connect(harness.member(ROOM)) as member:
            assert (await member.publish())["seq"] == sent + 1
        assert broker.status().reasons == []
    finally:
        await broker.stop()


async def limits_during_run(data: Path, capacity: int) -> set[int]:
    """Run a broker until the stream's limit is 64 MiB below `capacity`, and return the limits observed."""
    options = BrokerOptions(data, port=0, max_store=capacity, records=True, blob_percent=0)
    broker = build_broker(options, TablePolicy(), LogRecorder().logger)
    await broker.start()
    try:
        core = await broker.supervisor.connect()
        try:
            return set(await poll_limits(core, lambda limit: limit == capacity - STORE_BYTES))
        finally:
            await core.close()
    finally:
        await broker.stop()


async def test_limit_survives_restart_and_follows_capacity(tmp_path: Path) -> None:
    assert await limits_during_run(tmp_path, 4 * STORE_BYTES) <= {-1, 3 * STORE_BYTES}
    assert await limits_during_run(tmp_path, 2 * STORE_BYTES) <= {3 * STORE_BYTES, STORE_BYTES}
    assert await limits_during_run(tmp_path, 4 * STORE_BYTES) <= {STORE_BYTES, 3 * STORE_BYTES}
