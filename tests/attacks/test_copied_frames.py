"""Readers reject a republished copy of a frame, whether or not they saw the original."""

import asyncio

from tests.support.clients import TIMEOUT, BusEndpoint, tail
from tests.support.frame_injection import inject_frame
from tests.support.internals import context_of
from unibus import Client
from unibus._errors import FrameInvalidError, FrameReplayedError
from unibus.crypto.encoding import dump_json
from unibus.model.subjects import control, delivery, room_messages
from unibus.server.daemon.node import Node


async def capture_frame(client: Client, room: str) -> bytes:
    """Return the raw bytes of a room's first frame."""
    connection, token = await context_of(client).connections.acquire(), "t" * 22
    subscription = await connection.nats.subscribe(delivery(client.user_id, token))
    request = dump_json({"room": room, "token": token, "after": 0})
    await connection.request(control(client.user_id, "deliver"), request, 5)
    return bytes((await subscription.next_msg(5)).data)


async def test_copy_from_another_sender_is_invalid(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob", "mallory")
    async with (
        asyncio.timeout(TIMEOUT),
        endpoint.connect_as("ada") as ada,
        endpoint.connect_as("bob") as bob,
        endpoint.connect_as("mallory") as mallory,
    ):
        room = await ada.create_room("ops")
        for name in ("bob", "mallory"):
            await room.add(name)
        position = await (await bob.room("ops")).send("yes, do it")
        mallory_room = await mallory.room("ops")
        frame = await capture_frame(mallory, mallory_room.id)
        connection = await context_of(mallory).connections.acquire(mallory_room.id)
        await connection.request(room_messages(room.id, mallory.user_id), frame, 5)
        await room.send("the end")
        async with tail(room) as full_reader, tail(room, position) as resumed_reader:
            assert await full_reader.wait_for(2) == ["yes, do it", "the end"]
            assert await resumed_reader.wait_for(1) == ["the end"]
        for reader in (full_reader, resumed_reader):
            (rejection,) = reader.rejected
            assert type(rejection.error) is FrameInvalidError


async def test_copy_from_the_same_sender_is_a_replay(server: Node, endpoint: BusEndpoint) -> None:
    """A malicious server can bypass deduplication by omitting the message ID."""
    await endpoint.bootstrap("bob")
    async with asyncio.timeout(TIMEOUT), endpoint.connect_as("ada") as ada, endpoint.connect_as("bob") as bob:
        room = await ada.create_room("ops")
        await room.add("bob")
        await (await bob.room("ops")).send("pay 100")
        frame = await capture_frame(bob, room.id)
        await inject_frame(server, room.id, bob.user_id, frame)
        await room.send("the end")
        async with tail(room) as reader:
            assert await reader.wait_for(2) == ["pay 100", "the end"]
        (rejection,) = reader.rejected
        assert type(rejection.error) is FrameReplayedError
