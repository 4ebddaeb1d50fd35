"""The client API under stale state, heavy concurrency, invalid arguments and missing cleanup."""

import asyncio
import io
import json
import os
from collections.abc import AsyncGenerator
from pathlib import Path

import pytest

from tests.support.builders import identity
from tests.support.internals import context_of
from tests.support.people import Place
from unibus import connect, join_bus, load_identity, new_identity
from unibus.client.messages import Message, Position
from unibus.errors import (
    ForbiddenError,
    InvalidInputError,
    InviteUnknownError,
    KeyStoreError,
    NoRespondersError,
    ReplyTimeoutError,
)
from unibus.server.daemon.node import Node


async def test_who_is_called_so_now_is_meant_also_where_nothing_was_heard_since(place: Place) -> None:
    await place.found("bob", "cyd")
    async with place.enter("ada") as resting, place.enter("ada") as busy:
        room = await resting.create_room("ops")
        await busy.add_user("dan", identity("dan").card())
        await room.add("dan")
        await busy.rename_user("bob", "old-bob")
        await busy.rename_user("cyd", "bob")
        await resting.revoke_user("bob")
        left = {found.handle: found.user for found in await busy.users()}
        assert left == {"ada": busy.user, "dan": identity("dan").user, "old-bob": identity("bob").user}
        await busy.rename_user("dan", "eve")
        await room.remove("eve")
        assert room.members == {"ada": "owner"}


async def test_a_renamed_room_is_meant_by_its_new_name_whoever_calls_another_so(place: Place) -> None:
    await place.found("bob")
    async with place.enter("ada") as ada, place.enter("bob") as bob:
        made = await bob.create_room("plans")
        await made.rename("better plans")
        other = await ada.create_room("better plans")
        await other.add("bob")
        assert {room.id for room in await bob.rooms()} == {made.id, other.id}
        assert (await bob.room("better plans")).id == made.id


async def test_rooms_are_made_while_people_are_revoked(place: Place) -> None:
    names = [f"user-{number}" for number in range(12)]
    await place.found("bob", *names)
    async with place.enter("ada") as ada, place.enter("bob") as bob:

        async def revoke() -> None:
            for name in names:
                await ada.revoke_user(name)

        revoking = asyncio.create_task(revoke())
        made = 0
        while not revoking.done():
            await asyncio.gather(*(bob.create_room(f"room {made + more}") for more in range(3)))
            made += 3
        await revoking
        assert len(await bob.rooms()) == made


async def test_a_question_finds_who_came_while_the_bus_was_away_and_keeps_its_deadline(place: Place) -> None:
    await place.found("bob", "cyd")
    async with place.enter("ada") as ada, place.enter("bob") as bob, place.enter("ada") as other:
        room = await ada.create_room("ops")
        await room.add("bob")
        asking = await bob.room(room.id)
        with pytest.raises(NoRespondersError):
            await asking.request("ada", "are you there?")
        connection = await context_of(bob).link.connection(room.id)
        await connection.close()
        await (await other.room(room.id)).add("cyd")
        await context_of(bob).link.connection(room.id)
        with pytest.raises(NoRespondersError):  # rather than NotFoundError
            await asking.request("cyd", "are you there?")
        with pytest.raises(ReplyTimeoutError):
            await asking.request("cyd", "at once", timeout=0.0)


async def test_many_changes_at_once_are_all_made(node: tuple[Node, Place]) -> None:
    running, place = node
    names = [f"user-{number}" for number in range(40)]
    await place.found()
    async with place.enter("ada") as ada:
        await asyncio.gather(*(ada.add_user(name, identity(name).card()) for name in names))
        room = await ada.create_room("all")
        await asyncio.gather(*(room.add(name) for name in names))
        assert set(room.members) == {"ada", *names}
        # No append was rejected, which would have counted against ada's rate limit.
        assert ada.directory.head.sequence == 1 + len(names)
        trail = await running.state.audit.read(0, 500)
        assert [entry for entry in trail if entry.outcome == "refused"] == []


async def test_what_cannot_be_sent_is_refused_at_once_and_alone(place: Place) -> None:
    await place.found("bob")
    async with place.enter("ada") as ada:
        await ada.add_user("cyd", identity("cyd").card() + "\n")  # as read from a file
        room = await ada.create_room("ops")
        wrong = room.send({"a": 1})  # type: ignore[arg-type]  # deliberate
        sent = await asyncio.gather(room.send("one"), wrong, room.send("two"), return_exceptions=True)
        assert [type(each) for each in sent] == [Position, InvalidInputError, Position]
        with pytest.raises(InvalidInputError, match="utf-8"):
            await room.send(json.loads('"\\ud800"'))  # a lone surrogate, which untrusted JSON can contain
        assert repr(room) == f"<Room 'ops', {room.id}>"
        with pytest.raises(InvalidInputError, match="load_identity"):
            await connect(place.url, "ada.nk").__aenter__()  # type: ignore[arg-type]  # deliberate
        with pytest.raises(InvalidInputError, match="invalid node URL None"):
            await connect(os.environ.get("NO_SUCH"), identity("ada")).__aenter__()  # type: ignore[arg-type]  # deliberate
        with pytest.raises(InvalidInputError, match="role"):
            await room.add("bob", "boss")  # type: ignore[arg-type]  # deliberate
        assert [message.text async for message in room.messages(f"{sent[0]}\n", follow=False)] == ["two"]
        for no_position in (json.loads(json.dumps(sent[0])), None, 17):
            with pytest.raises(InvalidInputError, match="invalid position"):
                await anext(room.messages(no_position))  # type: ignore[arg-type]  # deliberate


async def test_what_is_no_answer_is_refused_where_it_is_given(place: Place) -> None:
    await place.found("bob")
    async with place.enter("ada") as ada, place.enter("bob") as bob:
        room = await ada.create_room("ops")
        await room.add("bob")
        heard = await bob.room("ops")

        async def answer() -> None:
            async for question in heard.requests():
                with pytest.raises(InvalidInputError, match="not float"):
                    await question.respond(21.5)  # type: ignore[arg-type]  # deliberate
                await question.respond("21.5")

        answering = asyncio.create_task(answer())
        await heard.listen()  # wait for the subscription
        assert await room.request("bob", "how warm is it?", timeout=20.0) == b"21.5"
        answering.cancel()


async def test_drain_raises_what_nobody_was_told_and_nothing_else(place: Place) -> None:
    await place.found("bob")
    async with place.enter("ada") as ada, place.enter("bob") as bob:
        made = await ada.create_room("ops")
        await made.add("bob", "reader")
        room = await bob.room("ops")
        with pytest.raises(ForbiddenError):
            await room.send("too early")
        await room.flush()
        sent, told = room.send_nowait("too early, and asked for"), room.send_nowait("too early, and not asked for")
        with pytest.raises(ForbiddenError):
            await sent
        with pytest.raises(ForbiddenError):
            await room.flush()
        with pytest.raises(ForbiddenError):
            await told
        await made.set_role("bob", "member")
        room.send_nowait("in time")
        await room.flush()


async def test_who_posts_without_end_is_told_of_what_was_not_stored(place: Place) -> None:
    await place.found("bob")
    async with place.enter("ada") as ada, place.enter("bob") as bob, asyncio.timeout(20):
        made = await ada.create_room("ops")
        await made.add("bob", "reader")
        room = await bob.room("ops")
        with pytest.raises(ForbiddenError):  # noqa: PT012 - any iteration may raise
            while True:
                await room.wait_writable()
                room.send_nowait("a reading")
                await asyncio.sleep(0.01)
        await made.set_role("bob", "member")
        await room.send("a reading")  # unaffected by the earlier failures


async def test_what_the_library_gave_it_takes_again_and_paths_may_be_text(place: Place, tmp_path: Path) -> None:
    await place.found()
    async with place.enter("ada") as ada:
        invite, withdrawn = await ada.invite(), await ada.invite()
        await ada.withdraw_invite(withdrawn)
        with pytest.raises(InviteUnknownError) as unknown:
            await ada.withdraw_invite(invite.text)
        assert invite.text not in str(unknown.value), "the token is secret"
        dan = new_identity(str(tmp_path / "dan.nk"))
        assert await join_bus(invite, dan, "dan", state=str(tmp_path / "dan.state")) == "dan"

        room, copy = await ada.create_room("ops"), tmp_path / "copy"
        await room.put_blob(str(tmp_path / "dan.nk"), "a file", resume=str(tmp_path / "uploads"))
        [blob] = await room.blobs()
        assert await room.get_blob(blob, str(copy)) == blob
        assert copy.read_bytes() == (tmp_path / "dan.nk").read_bytes()
        await room.delete_blob(blob)
        assert await room.blobs() == []


async def test_what_is_no_file_is_refused_where_it_is_given(place: Place, tmp_path: Path) -> None:
    await place.found()
    async with place.enter("ada") as ada:
        room = await ada.create_room("ops")
        for source in (b"as bytes", io.StringIO("as text"), None):
            with pytest.raises(InvalidInputError, match="BytesIO"):
                await room.put_blob(source, "x")  # type: ignore[arg-type]  # deliberate
    with pytest.raises(KeyStoreError, match="is a directory"):
        load_identity(tmp_path)


async def test_who_names_the_identity_as_state_is_not_told_first_to_move_it_away(place: Place, tmp_path: Path) -> None:
    await place.found()
    key = tmp_path / "dan.nk"
    dan = new_identity(key)
    with pytest.raises(KeyStoreError, match="is damaged or not a state file; check the path, or"):
        await connect(place.url, dan, state=key).__aenter__()
    assert load_identity(key).user == dan.user


async def test_a_cancelled_send_is_stored_all_the_same_once_and_drain_waits_for_it(place: Place) -> None:
    await place.found()
    async with place.enter("ada") as ada:
        room = await ada.create_room("ops")
        sending = asyncio.create_task(room.send("given up"))
        await asyncio.sleep(0)  # the message is queued, but there is no connection yet
        sending.cancel()
        await asyncio.wait([sending])
        assert sending.cancelled()
        await room.flush()
        await room.send("after it")
        assert [message.text async for message in room.messages("start", follow=False)] == ["given up", "after it"]


async def test_a_media_type_that_is_none_is_refused_before_anything_is_sent(place: Place) -> None:
    await place.found()
    async with place.enter("ada") as ada:
        room, stream = await ada.create_room("ops"), io.BytesIO(b"all of it")
        with pytest.raises(InvalidInputError, match="image/png"):
            await room.put_blob(stream, "picture", media_type="png")
        assert stream.tell() == 0


async def test_who_leaves_without_draining_is_warned_of_what_was_lost(
    place: Place, caplog: pytest.LogCaptureFixture
) -> None:
    await place.found()
    async with place.enter("ada") as ada:
        room = await ada.create_room("ops")
        room.send_nowait("in time")
        await room.flush()
    assert not caplog.records
    async with place.enter("ada") as ada:
        (await ada.room(room.id)).send_nowait("too late")
    [record] = (record for record in caplog.records if record.name == "unibus.client")
    assert room.id in record.getMessage()


async def test_what_is_read_no_more_and_was_not_closed_ends_without_a_word(
    place: Place, caplog: pytest.LogCaptureFixture
) -> None:
    await place.found()
    kept: list[AsyncGenerator[Message]] = []

    async def program() -> None:
        async with connect(place.url, identity("ada")) as ada:
            room = await ada.create_room("ops")
            await room.send("one")
            kept.extend(room.messages("start") for _ in range(40))  # the loop finalizes them in arbitrary order
            assert {message.text for message in await asyncio.gather(*map(anext, kept))} == {"one"}

    await asyncio.to_thread(asyncio.run, program())
    assert [record.getMessage() for record in caplog.records] == []


async def test_a_connection_that_breaks_under_many_rooms_is_remarked_on_by_nobody(
    place: Place, caplog: pytest.LogCaptureFixture
) -> None:
    await place.found()
    async with place.enter("ada") as ada:
        rooms = await asyncio.gather(*(ada.create_room(f"room {number}") for number in range(20)))
        await asyncio.gather(*(room.send("before") for room in rooms))
        connection = await context_of(ada).link.connection(rooms[0].id)
        sent = [room.send_nowait("after") for room in rooms]
        connection.nats.abort()
        await asyncio.gather(*sent)
    # asyncio warns on standard error about writes to a closed transport.
    assert [record.getMessage() for record in caplog.records if record.name == "asyncio"] == []
