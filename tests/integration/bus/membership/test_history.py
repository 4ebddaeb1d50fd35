"""History policies, user revocation, and reading without following."""

import asyncio
from pathlib import Path

import pytest

from tests.support.builders import user
from tests.support.bus import RunningBus
from tests.support.clients import TIMEOUT, BusEndpoint, tail
from tests.support.internals import context_of, state_of
from tests.support.processes import kill_nats_server
from tests.support.users import add_users
from unibus.errors import UnknownUserError
from unibus.model.bodies import History


@pytest.mark.parametrize(
    ("history", "expected"),
    [("shared", ["one", "two", "three", "four"]), ("since-join", ["three", "four"])],
)
async def test_late_joiner_sees_history_according_to_policy(
    endpoint: BusEndpoint, history: History, expected: list[str]
) -> None:
    await endpoint.bootstrap("bob", "cyd")
    async with (
        asyncio.timeout(TIMEOUT),
        endpoint.connect_as("ada") as ada,
        endpoint.connect_as("bob") as bob,
        endpoint.connect_as("cyd") as cyd,
    ):
        room = await ada.create_room("ops", history)
        await room.add("cyd")
        await room.send("one")
        await room.rotate()
        await (await cyd.room("ops")).send("two")
        await room.add("bob")
        async with tail(await bob.room("ops")) as bob_reader, tail(await cyd.room("ops")) as cyd_reader:
            await room.send("three")
            assert await cyd_reader.wait_for(3) == ["one", "two", "three"]
            await room.remove("cyd")
            await room.send("four")
            assert await bob_reader.wait_for(len(expected)) == expected
            assert cyd_reader.texts == ["one", "two", "three"]
        assert bob_reader.rejected == []


async def test_rejoining_a_shared_room_reveals_missed_messages(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob")
    async with asyncio.timeout(TIMEOUT), endpoint.connect_as("ada") as ada, endpoint.connect_as("bob") as bob:
        room = await ada.create_room("ops")
        await room.add("bob")
        await room.remove("bob")
        await room.send("meanwhile")
        await room.add("bob")
        async with tail(await bob.room("ops")) as bob_reader:
            assert await bob_reader.wait_for(1) == ["meanwhile"]


async def test_rejoining_a_since_join_room_hides_missed_messages(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob")
    async with asyncio.timeout(TIMEOUT), endpoint.connect_as("ada") as ada, endpoint.connect_as("bob") as bob:
        room = await ada.create_room("ops", "since-join")
        await room.add("bob")
        await room.send("before")
        await room.remove("bob")
        await room.send("meanwhile")
        await room.add("bob")
        await room.send("after")
        async with tail(await bob.room("ops")) as bob_reader:
            assert await bob_reader.wait_for(2) == ["before", "after"]


async def test_revocation_removes_access_and_rotates_every_room_key(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob", "cyd")
    async with (
        asyncio.timeout(TIMEOUT),
        endpoint.connect_as("ada") as ada,
        endpoint.connect_as("bob") as bob,
        endpoint.connect_as("cyd") as cyd,
    ):
        rooms = [await ada.create_room(name) for name in ("ops", "plans")]
        for room in rooms:
            await room.add("bob")
            await room.add("cyd")
        cyd_rooms = [await cyd.room(name) for name in ("ops", "plans")]
        bob_rooms = [await bob.room(name) for name in ("ops", "plans")]
        async with (
            tail(cyd_rooms[0]) as ops_reader,
            tail(cyd_rooms[1]) as plans_reader,
            tail(bob_rooms[0]) as bob_reader,
        ):
            await rooms[0].send("all three")
            assert await ops_reader.wait_for(1) == await bob_reader.wait_for(1) == ["all three"]
            connection = await context_of(cyd).connections.acquire()
            await add_users(ada, "dan", role="admin")
            async with endpoint.connect_as("dan") as dan:  # in neither room, so he cannot rotate their keys
                await dan.admin.revoke_user("cyd")
            await asyncio.wait_for(connection.closed.wait(), 5)
            assert isinstance(await ops_reader.wait_error(), UnknownUserError)
            assert isinstance(await plans_reader.wait_error(), UnknownUserError)
            with pytest.raises(UnknownUserError):
                await cyd_rooms[0].send("still here")
            with pytest.raises(UnknownUserError):
                await context_of(cyd).connections.acquire()
            with pytest.raises(UnknownUserError):
                await cyd.users()
            # The first sender rotates the key, even if they are not an owner.
            await rooms[0].send("two of us")
            await bob_rooms[1].send("here too")
            assert await bob_reader.wait_for(2) == ["all three", "two of us"]
        for room in (await ada.room("ops"), await ada.room("plans")):
            assert state_of(room).epoch.number == 2
            assert user("cyd") not in state_of(room).holders()
            assert room.members == {"ada": "owner", "bob": "member"}
        assert bob_reader.rejected == []
    with pytest.raises(UnknownUserError):
        async with endpoint.connect_as("cyd"):
            pytest.fail("a revoked user connected")


async def test_no_follow_finishes_despite_concurrent_writes(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob")
    async with asyncio.timeout(TIMEOUT), endpoint.connect_as("ada") as ada, endpoint.connect_as("bob") as bob:
        room = await ada.create_room("ops")
        await room.add("bob")
        positions = [await room.send(str(number)) for number in range(100)]

        async def write_forever() -> None:
            while True:
                await room.send("more")

        writer = asyncio.create_task(write_forever())
        try:
            bob_room = await bob.room("ops")
            received = [message async for message in bob_room.messages("start", follow=False)]
            assert [message.position for message in received[:100]] == positions
            assert {message.text for message in received[100:]} <= {"more"}
        finally:
            writer.cancel()
            await asyncio.wait([writer])
        await room.send("more")  # stored after the cancelled message, which may still be in flight
        rest = [message async for message in bob_room.messages(received[-1].position, follow=False)]
        assert {message.text for message in rest} == {"more"}
        assert [message async for message in bob_room.messages(rest[-1].position, follow=False)] == []


async def test_no_follow_finishes_in_an_empty_room(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap()
    async with asyncio.timeout(TIMEOUT), endpoint.connect_as("ada") as ada:
        room = await ada.create_room("ops")
        assert [message async for message in room.messages("start", follow=False)] == []
        await room.send("one")
        assert [message async for message in room.messages("now", follow=False)] == []
        assert [message.text async for message in room.messages("start", follow=False)] == ["one"]


@pytest.mark.deadlines("real")  # a login during the restart must fail before the client gives up
async def test_no_follow_resumes_after_a_reconnect(node: RunningBus, data_dir: Path) -> None:
    await node.launch()
    await node.bootstrap()
    async with asyncio.timeout(TIMEOUT), node.connect_as("ada") as ada:
        room = await ada.create_room("ops")
        texts = [f"{number} {'x' * 200_000}" for number in range(60)]  # more than the flow control window
        for text in texts:
            await room.send(text)
        received: list[str] = []
        async for message in room.messages("start", follow=False):
            if not received:
                kill_nats_server(data_dir)
            received.append(message.text)
        assert received == texts
