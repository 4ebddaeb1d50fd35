"""A busy sender of idempotency keys opens no deliveries, and still finds every key that another process has stored."""

import asyncio
import secrets
from collections.abc import AsyncIterator, Awaitable, Callable
from functools import partial
from unittest.mock import patch

import pytest
import pytest_asyncio

from tests.support.bus import RunningBus
from tests.support.internals import session_of
from tests.support.polling import eventually
from unibus import Room
from unibus._errors import BrokerUnavailableError
from unibus.client._reading import own_messages
from unibus.client._reading.inbox import Inbox
from unibus.server.broker.consumers import last_frame, registry

pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest_asyncio.fixture(loop_scope="module")
async def room(shared_bus: RunningBus, room_name: str, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Room]:
    monkeypatch.setattr(own_messages, "WAIT_TIMEOUT", 60)  # a busy machine must not cause a read
    async with shared_bus.connect_as("ada") as ada:
        room = await ada.create_room(room_name)
        await room.add("bob")
        yield room


@pytest_asyncio.fixture(loop_scope="module")
async def twin(shared_bus: RunningBus, room: Room) -> AsyncIterator[Room]:
    """The same room in another process of the same user."""
    async with shared_bus.connect_as("ada") as ada:
        yield await ada.room(room.id)


def count_deliveries():
    return patch.object(registry, "parse_request", wraps=registry.parse_request)


async def warm_up(send: Callable[..., Awaitable[object]]) -> None:
    """Send keys until one needs no delivery."""

    async def needs_no_delivery() -> bool:
        with count_deliveries() as requests:
            await send("warm-up", idempotency_key=secrets.token_hex(8))
        return requests.call_count == 0

    await eventually(needs_no_delivery)


async def list_texts(room: Room) -> list[str]:
    return [message.text async for message in room.messages("start", follow=False) if message.text != "warm-up"]


async def test_busy_senders_open_no_deliveries(shared_bus: RunningBus, room: Room, twin: Room) -> None:
    await warm_up(room.send)
    await warm_up(twin.send)
    async with shared_bus.connect_as("bob") as bob:
        bobs_room = await bob.room(room.id)
        with count_deliveries() as requests:
            for number in range(20):
                await bobs_room.send("other user")
                first = await twin.send(str(number), idempotency_key=f"shared-{number}")
                await room.idempotent_sender().load(catch_up=True)
                assert await room.idempotent_sender().find(f"shared-{number}") == first
                await room.send("own", idempotency_key=f"own-{number}")
    assert requests.call_count == 0
    assert len(await list_texts(room)) == 60


@pytest.mark.parametrize("fault", ["late", "lost"])
async def test_key_is_found_although_its_frame_has_not_arrived(
    room: Room, twin: Room, monkeypatch: pytest.MonkeyPatch, fault: str
) -> None:
    await warm_up(room.send)
    (follower,) = session_of(room).readers
    inbox = follower._inbox  # noqa: SLF001 - the network's delay
    delay = partial(asyncio.get_running_loop().call_later, 0.3, Inbox.put, inbox)
    monkeypatch.setattr(inbox, "put", delay if fault == "late" else lambda _: None)
    if fault == "lost":
        monkeypatch.setattr(own_messages, "WAIT_TIMEOUT", 0.1)
    first = await twin.send("first", idempotency_key="order-17")
    assert await room.send("repeat", idempotency_key="order-17") == first
    assert await list_texts(room) == ["first"]


async def test_key_is_found_if_the_node_refuses_the_lookup(
    room: Room, twin: Room, monkeypatch: pytest.MonkeyPatch
) -> None:
    await warm_up(room.send)
    (follower,) = session_of(room).readers
    monkeypatch.setattr(follower._inbox, "put", lambda _: None)  # noqa: SLF001 - the network's delay
    first = await twin.send("first", idempotency_key="order-17")
    with patch.object(last_frame.LastFrameFinder, "find", side_effect=BrokerUnavailableError("busy")):
        assert await room.send("repeat", idempotency_key="order-17") == first


async def test_keys_of_delayed_jobs_are_followed_too(room: Room, twin: Room) -> None:
    await warm_up(room.queue("mail").enqueue)
    first = await twin.queue("mail").enqueue("first", delay=3600, idempotency_key="order-17")
    assert await room.queue("mail").enqueue("repeat", delay=3600, idempotency_key="order-17") == first


async def test_idle_sender_stops_following(room: Room, twin: Room, monkeypatch: pytest.MonkeyPatch) -> None:
    await warm_up(room.send)
    with monkeypatch.context() as idle:
        idle.setattr(own_messages, "IDLE_TIMEOUT", 0.05)
        await room.send("last", idempotency_key="last")
        await eventually(lambda: not session_of(room).in_use)
    first = await twin.send("first", idempotency_key="order-17")
    assert await room.send("repeat", idempotency_key="order-17") == first
    await warm_up(room.send)


async def test_following_records_no_other_frame_as_read(shared_bus: RunningBus, room: Room) -> None:
    async with shared_bus.connect_as("bob") as bob:
        bobs_room = await bob.room(room.id)
        await bobs_room.send("read")
        await warm_up(room.send)
        await bobs_room.send("unread")
        own = await room.send("own", idempotency_key="own")
        await room.idempotent_sender().load(catch_up=True)
        await bobs_room.send("later")
    rejected = []
    assert [item.text async for item in room.messages(own, follow=False, on_rejected=rejected.append)] == ["later"]
    assert rejected == []
