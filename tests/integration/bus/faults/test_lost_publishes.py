"""Lost, rejected and unacknowledged frames: each message is stored once and in order, or fails with a clear error."""

import asyncio
import json
import time
from itertools import pairwise

import pytest

from tests.integration.bus.faults.frame_proxy import FrameAction, intercept_frames
from tests.support.clients import TIMEOUT, BusEndpoint, tail
from tests.support.internals import context_of, new_sealer
from unibus import Room
from unibus._errors import BrokerUnavailableError
from unibus.client._sending.clock import PauseAwareClock
from unibus.client._sending.outbox import RETRY_WINDOW_MS, SEND_TIMEOUT, Outbox
from unibus.client._sending.sealer import unix_ms
from unibus.client.messages import Position
from unibus.errors import ForbiddenError, QuotaExceededError, RateLimitedError, TooLargeError, UnibusError
from unibus.server.daemon.node import Node

FRAMES = 12
BODY = "." * 500_000  # so that each message is a frame


async def send_all(room: Room) -> list[Position]:
    """Queue all messages at once; each fills a frame."""
    return [await future for future in [room.send_nowait(f"{number:02} {BODY}") for number in range(FRAMES)]]


@pytest.mark.parametrize(
    ("kind", "indexes"),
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
async def test_each_message_is_stored_once_and_in_order(
    server: Node, endpoint: BusEndpoint, kind: FrameAction, indexes: set[int]
) -> None:
    await endpoint.bootstrap("bob")

    def action(number: int) -> FrameAction:
        return kind if number in indexes else "pass"

    async with (
        asyncio.timeout(TIMEOUT),
        intercept_frames(server.http_port, server.broker.client_port, action) as (url, proxy),
        BusEndpoint(url, endpoint.data_dir).connect_as("ada") as ada,
        endpoint.connect_as("bob") as bob,
    ):
        room = await ada.create_room("ops")
        await room.add("bob")
        async with tail(await bob.room("ops")) as reader:
            acknowledged = await send_all(room)
            assert proxy.frames >= FRAMES + len(indexes)
            after = await room.send("after it")
            await reader.wait_for(FRAMES + 1)
            assert [text[:2] for text in reader.texts] == [f"{n:02}" for n in range(FRAMES)] + ["af"]
            assert reader.positions == [*acknowledged, after]
            assert reader.rejected == []


def rejection(code: int, **details: object) -> bytes:
    return json.dumps({"error": {"code": code, "description": "the limit is 7", **details}}).encode()


async def test_rate_limited_frame_is_retried_after_the_requested_delay(server: Node, endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap()
    attempts: list[float] = []

    def action(number: int) -> FrameAction:
        attempts.append(time.monotonic())
        if number >= 2:
            return "pass"
        room.send_nowait(f"queued {number}")  # must neither overtake the frame nor shorten the delay
        return rejection(429, type="rate-limited", retry_after=0.4)

    async with (
        asyncio.timeout(TIMEOUT),
        intercept_frames(server.http_port, server.broker.client_port, action) as (url, _),
        BusEndpoint(url, endpoint.data_dir).connect_as("ada") as ada,
    ):
        room = await ada.create_room("ops")
        await room.send("first")
        async with tail(room) as reader:
            assert await reader.wait_for(3) == ["first", "queued 0", "queued 1"]
        assert all(later - earlier > 0.39 for earlier, later in pairwise(attempts[:3]))


async def test_rejections_name_the_limit_and_leave_no_gap(server: Node, endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap()
    cases: list[tuple[list[FrameAction], type[UnibusError], str]] = [
        ([rejection(403)], ForbiddenError, "the limit is 7$"),
        ([rejection(413)], TooLargeError, "the limit is 7$"),
        ([rejection(507)], QuotaExceededError, "the limit is 7$"),
        ([rejection(503), rejection(507)], QuotaExceededError, "earlier attempt may have been stored"),
        ([rejection(429, type="rate-limited", retry_after=10)], RateLimitedError, "the limit is 7$"),
    ]
    actions: list[FrameAction] = []
    async with (
        asyncio.timeout(TIMEOUT),
        intercept_frames(
            server.http_port, server.broker.client_port, lambda _: actions.pop(0) if actions else "pass"
        ) as (url, _),
        BusEndpoint(url, endpoint.data_dir).connect_as("ada") as ada,
    ):
        room = await ada.create_room("ops")
        sealer = new_sealer(ada, room)
        outbox = Outbox(context_of(ada).connections, room.id, ada.user_id, sealer, timeout=3)
        try:
            for replies, error, message in cases:
                actions.extend(replies)
                with pytest.raises(error, match=message):
                    await outbox.enqueue(b"rejected")
                await outbox.enqueue(b"stored")
        finally:
            await outbox.close()
        async with tail(room) as reader:
            assert await reader.wait_for(len(cases)) == ["stored"] * len(cases)
            assert reader.rejected == []


async def test_failed_send_is_not_reported_as_a_gap(
    server: Node, endpoint: BusEndpoint, monkeypatch: pytest.MonkeyPatch
) -> None:
    await endpoint.bootstrap("bob")
    drop_frames = True
    skipped_seconds = 0.0
    monkeypatch.setattr(PauseAwareClock, "time", lambda _: time.monotonic() + skipped_seconds)

    def action(_number: int) -> FrameAction:
        nonlocal skipped_seconds
        if not drop_frames:
            return "pass"
        skipped_seconds += SEND_TIMEOUT  # so that only a dropped frame times out
        return "drop"

    async with (
        asyncio.timeout(TIMEOUT),
        intercept_frames(server.http_port, server.broker.client_port, action) as (url, _),
        BusEndpoint(url, endpoint.data_dir).connect_as("ada") as ada,
        endpoint.connect_as("bob") as bob,
    ):
        room = await ada.create_room("ops")
        await room.add("bob")
        sealer = new_sealer(ada, room)
        outbox = Outbox(context_of(ada).connections, room.id, ada.user_id, sealer)
        try:
            for should_fail in (True, False, True, False):
                drop_frames = should_fail
                future = outbox.enqueue(b"lost" if should_fail else b"stored")
                if should_fail:
                    with pytest.raises(BrokerUnavailableError, match="not acknowledged but may be stored"):
                        await future
                else:
                    await future
        finally:
            await outbox.close()
        async with tail(await bob.room("ops")) as reader:
            assert await reader.wait_for(2) == ["stored", "stored"]
            assert reader.rejected == []


async def test_frame_is_not_retried_after_the_deduplication_window(server: Node, endpoint: BusEndpoint) -> None:
    """A laptop suspends before the acknowledgement arrives. A retry after it resumes could store a duplicate."""
    await endpoint.bootstrap()
    now = unix_ms()
    actions: list[FrameAction] = ["drop-ack"]

    def action(_number: int) -> FrameAction:
        nonlocal now
        now += RETRY_WINDOW_MS + 1  # suspend as soon as the frame is sent
        return actions.pop() if actions else "pass"

    async with (
        asyncio.timeout(TIMEOUT),
        intercept_frames(server.http_port, server.broker.client_port, action) as (url, proxy),
        BusEndpoint(url, endpoint.data_dir).connect_as("ada") as ada,
    ):
        room = await ada.create_room("ops")
        sealer = new_sealer(ada, room)
        outbox = Outbox(context_of(ada).connections, room.id, ada.user_id, sealer, clock=lambda: now)
        try:
            with pytest.raises(BrokerUnavailableError, match="not acknowledged but may be stored"):
                await outbox.enqueue(b"before")
            assert proxy.frames == 1
            await outbox.enqueue(b"after")
        finally:
            await outbox.close()
        async with tail(room) as reader:
            assert await reader.wait_for(2) == ["before", "after"]
            assert reader.rejected == []


async def test_queue_is_refilled_while_a_frame_is_in_flight(
    server: Node, endpoint: BusEndpoint, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise a bulk sender and the node would take turns."""
    monkeypatch.setattr("unibus.client._sending.outbox.HIGH_WATER_BYTES", 1000)
    await endpoint.bootstrap()
    async with (
        asyncio.timeout(TIMEOUT),
        intercept_frames(server.http_port, server.broker.client_port, lambda _: "drop") as (url, _),
        BusEndpoint(url, endpoint.data_dir).connect_as("ada") as ada,
    ):
        room = await ada.create_room("ops")
        pending = room.send_nowait(bytes(2000))
        await room.wait_writable()
        assert not pending.withdraw()  # the frame is in flight
