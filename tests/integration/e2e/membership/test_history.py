"""History policies, user revocation, and reading without following."""

import asyncio
from pathlib import Path

import pytest

from tests.support.builders import identity, user
from tests.support.internals import context_of
from tests.support.node_options import StartDaemon
from tests.support.people import WAIT, Place, tail
from tests.support.processes import kill_nats_server
from unibus.errors import UnknownUserError
from unibus.model.bodies import History


@pytest.mark.parametrize(
    ("history", "seen"),
    [("shared", ["one", "two", "three", "four"]), ("since-join", ["three", "four"])],
)
async def test_a_late_joiner_sees_what_the_policy_says(place: Place, history: History, seen: list[str]) -> None:
    await place.found("bob", "cyd")
    async with asyncio.timeout(WAIT), place.enter("ada") as ada, place.enter("bob") as bob, place.enter("cyd") as cyd:
        room = await ada.create_room("ops", history)
        await room.add("cyd")
        await room.send("one")
        await room.rotate()
        await (await cyd.room("ops")).send("two")
        await room.add("bob")
        async with tail(await bob.room("ops")) as at_bob, tail(await cyd.room("ops")) as at_cyd:
            await room.send("three")
            assert await at_cyd.until(3) == ["one", "two", "three"]
            await room.remove("cyd")
            await room.send("four")
            assert await at_bob.until(len(seen)) == seen
            assert at_cyd.texts == ["one", "two", "three"]
        assert at_bob.refused == []


async def test_who_comes_back_into_a_shared_room_reads_what_was_said_meanwhile(place: Place) -> None:
    await place.found("bob")
    async with asyncio.timeout(WAIT), place.enter("ada") as ada, place.enter("bob") as bob:
        room = await ada.create_room("ops")
        await room.add("bob")
        await room.remove("bob")
        await room.send("meanwhile")
        await room.add("bob")
        async with tail(await bob.room("ops")) as at_bob:
            assert await at_bob.until(1) == ["meanwhile"]


async def test_who_comes_back_into_a_since_join_room_does_not(place: Place) -> None:
    await place.found("bob")
    async with asyncio.timeout(WAIT), place.enter("ada") as ada, place.enter("bob") as bob:
        room = await ada.create_room("ops", "since-join")
        await room.add("bob")
        await room.send("before")
        await room.remove("bob")
        await room.send("meanwhile")
        await room.add("bob")
        await room.send("after")
        async with tail(await bob.room("ops")) as at_bob:
            assert await at_bob.until(2) == ["before", "after"]


async def test_a_revocation_ends_everything_and_every_room_changes_its_key_first(place: Place) -> None:
    await place.found("bob", "cyd")
    async with asyncio.timeout(WAIT), place.enter("ada") as ada, place.enter("bob") as bob, place.enter("cyd") as cyd:
        rooms = [await ada.create_room(name) for name in ("ops", "plans")]
        for room in rooms:
            await room.add("bob")
            await room.add("cyd")
        at_cyd = [await cyd.room(name) for name in ("ops", "plans")]
        at_bob = [await bob.room(name) for name in ("ops", "plans")]
        async with tail(at_cyd[0]) as one, tail(at_cyd[1]) as two, tail(at_bob[0]) as bobs:
            await rooms[0].send("all three")
            assert await one.until(1) == await bobs.until(1) == ["all three"]
            live = await context_of(cyd).link.connection()
            await ada.revoke_user("cyd")
            await asyncio.wait_for(live.gone.wait(), 5)
            assert isinstance(await one.end(), UnknownUserError)
            assert isinstance(await two.end(), UnknownUserError)
            with pytest.raises(UnknownUserError):
                await at_cyd[0].send("still here")
            with pytest.raises(UnknownUserError):
                await context_of(cyd).link.connection()
            with pytest.raises(UnknownUserError):
                await cyd.users()
            # The first sender rotates the key, even if they are not an owner.
            await rooms[0].send("two of us")
            await at_bob[1].send("here too")
            assert await bobs.until(2) == ["all three", "two of us"]
        for room in (await ada.room("ops"), await ada.room("plans")):
            assert room.state.epoch.number == 2
            assert user("cyd") not in room.state.holders()
            assert room.members == {"ada": "owner", "bob": "member"}
        assert bobs.refused == []
    with pytest.raises(UnknownUserError):
        async with place.enter("cyd"):
            pytest.fail("a revoked user connected")


async def test_an_identity_that_was_revoked_stays_so_and_its_handle_is_free(place: Place) -> None:
    await place.found("bob")
    async with asyncio.timeout(WAIT), place.enter("ada") as ada:
        await ada.revoke_user("bob")
        await ada.add_user("bob", identity("robert").card())
        assert [(found.handle, found.user) for found in await ada.users()] == [
            ("ada", user("ada")),
            ("bob", user("robert")),
        ]


async def test_reading_what_is_stored_ends_though_others_write_on(place: Place) -> None:
    await place.found("bob")
    async with asyncio.timeout(WAIT), place.enter("ada") as ada, place.enter("bob") as bob:
        room = await ada.create_room("ops")
        await room.add("bob")
        stored = [await room.send(str(number)) for number in range(100)]

        async def write_on() -> None:
            while True:
                await room.send("more")

        writing = asyncio.create_task(write_on())
        try:
            theirs = await bob.room("ops")
            got = [message async for message in theirs.messages("start", follow=False)]
            assert [message.position for message in got[:100]] == stored
            assert {message.text for message in got[100:]} <= {"more"}
        finally:
            writing.cancel()
            await asyncio.wait([writing])
        rest = [message async for message in theirs.messages(got[-1].position, follow=False)]
        assert {message.text for message in rest} == {"more"}
        assert [message async for message in theirs.messages(rest[-1].position, follow=False)] == []


async def test_reading_what_is_stored_ends_in_an_empty_room(place: Place) -> None:
    await place.found()
    async with asyncio.timeout(WAIT), place.enter("ada") as ada:
        room = await ada.create_room("ops")
        assert [message async for message in room.messages("start", follow=False)] == []
        await room.send("one")
        assert [message async for message in room.messages("now", follow=False)] == []
        assert [message.text async for message in room.messages("start", follow=False)] == ["one"]


async def test_reading_what_is_stored_goes_on_over_a_new_connection_and_then_ends(
    start_daemon: StartDaemon, data_dir: Path
) -> None:
    daemon = await start_daemon()
    place = Place(daemon.url, data_dir)
    await place.found()
    async with asyncio.timeout(WAIT), place.enter("ada") as ada:
        room = await ada.create_room("ops")
        texts = [f"{number} {'x' * 200_000}" for number in range(60)]  # more than the flow control window
        for text in texts:
            await room.send(text)
        got: list[str] = []
        async for message in room.messages("start", follow=False):
            if not got:
                kill_nats_server(data_dir)
            got.append(message.text)
        assert got == texts
