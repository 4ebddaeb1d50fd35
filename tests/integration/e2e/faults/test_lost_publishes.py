"""Lost, rejected and unacknowledged frames: each message is stored once and in order, or fails with a clear error."""

import asyncio
import json
import time
from itertools import pairwise

import pytest

from tests.integration.e2e.faults.frame_proxy import Fate, meddled
from tests.support.internals import context_of, new_sealer
from tests.support.people import WAIT, Place, tail
from unibus import Room
from unibus.client._sending.outbox import REMEMBERED, Outbox
from unibus.client._sending.sealer import unix_ms
from unibus.client.messages import Position
from unibus.errors import (
    BrokerUnavailableError,
    ForbiddenError,
    QuotaExceededError,
    RateLimitedError,
    TooLargeError,
    UnibusError,
)
from unibus.server.daemon.node import Node

FRAMES = 12
BODY = "." * 500_000  # so that each message is a frame


async def post_all(room: Room) -> list[Position]:
    """Queue all messages at once; each fills a frame."""
    return [await one for one in [room.send_nowait(f"{number:02} {BODY}") for number in range(FRAMES)]]


@pytest.mark.parametrize(
    ("kind", "which"),
    [
        ("reject", {0}),
        ("reject", {FRAMES - 1}),
        ("reject", {2, 3, 7}),
        ("reject", set(range(4))),
        ("drop", {2}),
        ("drop-ack", {2}),
    ],
    ids=str,
)
async def test_each_message_is_stored_once_and_in_order(node: tuple[Node, Place], kind: Fate, which: set[int]) -> None:
    running, place = node
    await place.found("bob")

    def fate(number: int) -> Fate:
        return kind if number in which else "pass"

    async with (
        asyncio.timeout(WAIT),
        meddled(running.http_port, running.bus.client_port, fate) as (url, meddler),
        Place(url, place.data_dir).enter("ada") as ada,
        place.enter("bob") as bob,
    ):
        room = await ada.create_room("ops")
        await room.add("bob")
        async with tail(await bob.room("ops")) as reading:
            acknowledged = await post_all(room)
            assert meddler.frames >= FRAMES + len(which)
            after = await room.send("after it")
            await reading.until(FRAMES + 1)
            assert [text[:2] for text in reading.texts] == [f"{n:02}" for n in range(FRAMES)] + ["af"]
            assert reading.positions == [*acknowledged, after]
            assert reading.refused == []


def rejection(code: int, **details: object) -> bytes:
    return json.dumps({"error": {"code": code, "description": "the limit is 7", **details}}).encode()


async def test_rate_limited_frame_is_retried_after_the_requested_delay(node: tuple[Node, Place]) -> None:
    running, place = node
    await place.found()
    attempts: list[float] = []

    def fate(number: int) -> Fate:
        attempts.append(time.monotonic())
        if number >= 2:
            return "pass"
        room.send_nowait(f"queued {number}")  # must neither overtake the frame nor shorten the delay
        return rejection(429, type="rate-limited", retry_after=0.4)

    async with (
        asyncio.timeout(WAIT),
        meddled(running.http_port, running.bus.client_port, fate) as (url, _),
        Place(url, place.data_dir).enter("ada") as ada,
    ):
        room = await ada.create_room("ops")
        await room.send("first")
        async with tail(room) as reading:
            assert await reading.until(3) == ["first", "queued 0", "queued 1"]
        assert all(later - earlier > 0.39 for earlier, later in pairwise(attempts[:3]))


async def test_rejections_name_the_limit_and_leave_no_gap(node: tuple[Node, Place]) -> None:
    running, place = node
    await place.found()
    cases: list[tuple[list[Fate], type[UnibusError], str]] = [
        ([rejection(403)], ForbiddenError, "the limit is 7$"),
        ([rejection(413)], TooLargeError, "the limit is 7$"),
        ([rejection(507)], QuotaExceededError, "the limit is 7$"),
        ([rejection(503), rejection(507)], QuotaExceededError, "earlier attempt may have been stored"),
        ([rejection(429, type="rate-limited", retry_after=10)], RateLimitedError, "the limit is 7$"),
    ]
    fates: list[Fate] = []
    async with (
        asyncio.timeout(WAIT),
        meddled(running.http_port, running.bus.client_port, lambda _: fates.pop(0) if fates else "pass") as (url, _),
        Place(url, place.data_dir).enter("ada") as ada,
    ):
        room = await ada.create_room("ops")
        sealer = new_sealer(ada, room)
        outbox = Outbox(context_of(ada).link, room.id, ada.user, sealer.ready, sealer.abandon, deadline=3)
        try:
            for replies, error, message in cases:
                fates.extend(replies)
                with pytest.raises(error, match=message):
                    await outbox.post(b"rejected")
                await outbox.post(b"stored")
        finally:
            await outbox.close()
        async with tail(room) as reading:
            assert await reading.until(len(cases)) == ["stored"] * len(cases)
            assert reading.refused == []


async def test_what_failed_for_good_is_not_missing(node: tuple[Node, Place]) -> None:
    running, place = node
    await place.found("bob")
    losing = True
    async with (
        asyncio.timeout(WAIT),
        meddled(running.http_port, running.bus.client_port, lambda _: "drop" if losing else "pass") as (url, _),
        Place(url, place.data_dir).enter("ada") as ada,
        place.enter("bob") as bob,
    ):
        room = await ada.create_room("ops")
        await room.add("bob")
        sealer = new_sealer(ada, room)
        outbox = Outbox(context_of(ada).link, room.id, ada.user, sealer.ready, sealer.abandon, deadline=0.5)
        try:
            for failing in (True, False, True, False):
                losing = failing
                sent = outbox.post(b"lost" if failing else b"stored")
                if failing:
                    with pytest.raises(BrokerUnavailableError, match="not acknowledged but may be stored"):
                        await sent
                else:
                    await sent
        finally:
            await outbox.close()
        async with tail(await bob.room("ops")) as reading:
            assert await reading.until(2) == ["stored", "stored"]
            assert reading.refused == []


async def test_what_the_bus_may_have_forgotten_is_not_sent_again(node: tuple[Node, Place]) -> None:
    """A laptop suspends before the acknowledgement arrives. A retry after it resumes could store a duplicate."""
    running, place = node
    await place.found()
    now = unix_ms()
    fates: list[Fate] = ["drop-ack"]

    def fate(_number: int) -> Fate:
        nonlocal now
        now += REMEMBERED + 1  # suspend as soon as the frame is sent
        return fates.pop() if fates else "pass"

    async with (
        asyncio.timeout(WAIT),
        meddled(running.http_port, running.bus.client_port, fate) as (url, meddler),
        Place(url, place.data_dir).enter("ada") as ada,
    ):
        room = await ada.create_room("ops")
        sealer = new_sealer(ada, room)
        outbox = Outbox(context_of(ada).link, room.id, ada.user, sealer.ready, sealer.abandon, clock=lambda: now)
        try:
            with pytest.raises(BrokerUnavailableError, match="not acknowledged but may be stored"):
                await outbox.post(b"before")
            assert meddler.frames == 1
            await outbox.post(b"after")
        finally:
            await outbox.close()
        async with tail(room) as reading:
            assert await reading.until(2) == ["before", "after"]
            assert reading.refused == []
