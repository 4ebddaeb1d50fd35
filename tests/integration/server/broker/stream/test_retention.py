"""Retention by age and size, which never affects other rooms."""

import asyncio
import contextlib
import os
import time
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.integration.server.broker.raw_headers import ODD, headers, raw_member
from tests.integration.server.broker.stage import OTHER_ROOM, ROOM, WAIT, Clock, Stage
from tests.integration.server.broker.watched import watched
from unibus.crypto.frames import OVERHEAD
from unibus.model.subjects import STREAM, room_messages
from unibus.server.broker.stream import rooms_stream
from unibus.server.broker.stream.frame_sizes import TURN, next_frames
from unibus.server.broker.stream.retention import Retention
from unibus.server.broker.system_connections import SystemConnections


async def test_frames_above_the_size_are_dropped_oldest_first(stage: Stage) -> None:
    member = stage.member(ROOM, OTHER_ROOM)
    async with stage.connect(member) as connection:
        for number in range(10):
            await connection.publish(ROOM, b"%d" % number * 1000)
            await connection.publish(OTHER_ROOM, b"%d" % number * 1000)
        await stage.plane.retain(ROOM, None, 3500)
        kept = await connection.read(ROOM)
        assert await kept.bodies(3) == [b"7" * 1000, b"8" * 1000, b"9" * 1000]
        others = await connection.read(OTHER_ROOM)
        assert len(await others.bodies(10)) == 10


async def test_frames_older_than_the_age_are_dropped(stage: Stage, clock: Clock) -> None:
    member = stage.member(ROOM, OTHER_ROOM)
    async with stage.connect(member) as connection:
        await connection.publish(ROOM, b"old")
        await connection.publish(OTHER_ROOM, b"other")
        between = time.time()
        await connection.publish(ROOM, b"new")
        clock.now = between + 60
        await stage.plane.retain(ROOM, 60, None)
        kept = await connection.read(ROOM)
        assert await kept.bodies(1) == [b"new"]
        clock.now = time.time() + 60
        await stage.plane.retain(ROOM, 60, None)
        await connection.publish(ROOM, b"newest")
        assert await (await connection.read(ROOM)).bodies(1) == [b"newest"]
        assert await (await connection.read(OTHER_ROOM)).bodies(1) == [b"other"]


async def test_a_room_is_kept_to_its_size_again_and_again_and_whoever_dropped_in_between(stage: Stage) -> None:
    member = stage.member(ROOM)
    async with stage.connect(member) as connection:
        for number in range(6):
            await connection.publish(ROOM, b"%d" % number * 1000)
            await stage.plane.retain(ROOM, None, 3500)
        assert await (await connection.read(ROOM)).bodies(3) == [b"3" * 1000, b"4" * 1000, b"5" * 1000]
        assert await stage.plane.messages.drop(ROOM) == 3
        for number in range(6, 10):
            await connection.publish(ROOM, b"%d" % number * 1000)
            await stage.plane.retain(ROOM, None, 3500)
            await stage.plane.retain(ROOM, None, 3500)
        assert await (await connection.read(ROOM)).bodies(3) == [b"7" * 1000, b"8" * 1000, b"9" * 1000]


async def test_a_room_with_both_limits_is_kept_to_both(stage: Stage, clock: Clock) -> None:
    async with stage.connect(stage.member(ROOM)) as connection:
        for number in range(3):
            await connection.publish(ROOM, b"%d" % number * 1000)
        await stage.plane.retain(ROOM, 60, 2500)
        clock.now = time.time() + 60
        await connection.publish(ROOM, b"3" * 1000)
        await stage.plane.retain(ROOM, 60, 2500)
        await connection.publish(ROOM, b"4" * 1000)
        await stage.plane.retain(ROOM, 60, 2500)
        assert await (await connection.read(ROOM)).bodies(2) == [b"3" * 1000, b"4" * 1000]


async def test_headers_that_a_sender_wrote_hinder_nothing_and_change_no_size(stage: Stage) -> None:
    member = stage.member(ROOM)
    statuses = [headers(("Status", status)) for status in ("999", "404", "100")]
    lies = [headers(("Nats-Msg-Size", size)) for size in ("0", "99999999999", "x")]
    cut = b"NATS/1.0\r\nNats-Msg-Size: 99999999999\r\nX"
    async with stage.connect(member) as connection, raw_member(stage.plane.client_port, member) as raw:
        for block in (*ODD.values(), *statuses, *lies, cut):
            await connection.publish(ROOM, os.urandom(1000))
            await raw.publish(block, os.urandom(1000))
            await connection.publish(ROOM, os.urandom(1000))
            await stage.plane.retain(ROOM, None, 3500)
            await stage.plane.retain(ROOM, None, 2500)
            assert await stage.plane.messages.drop(ROOM) == 2, block


@pytest.mark.parametrize(
    ("block", "body", "kept"),
    [
        (ODD["another version, with a reason that is no text"], bytes(9_000), 4),
        (b"NATS/1.0\r\n\r\n", b"", 30_000 // OVERHEAD),
    ],
    ids=["malformed headers", "many tiny frames"],
)
async def test_no_member_has_a_room_keep_more_than_its_size(stage: Stage, block: bytes, body: bytes, kept: int) -> None:
    member = stage.member(ROOM)
    async with stage.connect(member) as connection, raw_member(stage.plane.client_port, member) as raw:
        for _ in range(kept + 5):
            await raw.publish(block, os.urandom(8) + body)
        await connection.publish(ROOM, b"acknowledged, and so all before it are stored")
    await stage.plane.retain(ROOM, None, 30_000)
    assert await stage.plane.messages.drop(ROOM) == kept


async def test_a_room_of_many_frames_holds_nobody_up_and_is_counted_in_turns(tmp_path: Path) -> None:
    """The purge lock blocks health checks, so it must not be held while frames are counted."""
    entered = 0

    @contextlib.asynccontextmanager
    async def dropping() -> AsyncIterator[None]:
        nonlocal entered
        entered += 1
        yield

    async with watched(tmp_path) as bus, bus.inside(bus.keys.core) as client:
        js = client.jetstream()
        for _ in range(TURN // 1000 + 1):
            sent = [await js.publish_async(room_messages(ROOM, "U"), bytes(10)) for _ in range(1000)]
            await asyncio.gather(*sent)
        links = SystemConnections(client, client, client, asyncio.get_running_loop().create_future(), ())
        retention = Retention(links, dropping)
        async with asyncio.timeout(WAIT):
            await retention.retain(ROOM, None, OVERHEAD * TURN, 0.0)
        assert entered == 0
        await retention.retain(ROOM, None, OVERHEAD * TURN, 0.0)
        assert entered == 1
        left = await rooms_stream.state(links)
        assert (left.last, left.messages) == (TURN + 1000, TURN)


async def test_a_consumer_that_another_node_is_just_making_is_asked_again(tmp_path: Path) -> None:
    async with watched(tmp_path) as bus, bus.inside(bus.keys.core) as client:
        await client.jetstream().publish(room_messages(ROOM, "U"), bytes(10))
        links = SystemConnections(client, client, client, asyncio.get_running_loop().create_future(), ())
        coming = await client.subscribe(client.new_inbox())
        asking = asyncio.create_task(next_frames(links, "late", coming, 1))
        await asyncio.sleep(0.1)
        assert not asking.done()
        config = {"name": "late", "ack_policy": "none", "headers_only": True}
        await links.js.request(f"CONSUMER.CREATE.{STREAM}.late", {"stream_name": STREAM, "config": config})
        async with asyncio.timeout(WAIT):
            assert await asking == [(1, OVERHEAD, "U")]
