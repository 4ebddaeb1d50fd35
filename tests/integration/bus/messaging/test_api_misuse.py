"""The client API under stale state, heavy concurrency, invalid arguments and missing cleanup."""

import asyncio
import io
import json
from collections.abc import AsyncGenerator
from contextlib import suppress
from pathlib import Path

import pytest

from tests.support.builders import RECORDS_PER_USER, identity
from tests.support.bus import RunningBus
from tests.support.clients import BusEndpoint, join_bus
from tests.support.internals import context_of, directory_of
from unibus import connect
from unibus._errors import InviteUnknownError
from unibus.client._config.identity_file import load_identity, new_identity
from unibus.client.messages import Message, Receipt
from unibus.errors import ForbiddenError, InvalidInputError, KeyStoreError, NoRespondersError, ReplyTimeoutError
from unibus.server.daemon.node import Node


async def test_idle_client_resolves_current_handles(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob", "cyd")
    async with endpoint.connect_as("ada") as idle_client, endpoint.connect_as("ada") as active_client:
        room = await idle_client.create_room("ops")
        await active_client.admin.add_user("dan", identity("dan").card())
        await room.add("dan")
        await active_client.admin.add_user("eve", identity("eve").card())
        await idle_client.admin.revoke_user("eve")
        assert [entry.handle for entry in await active_client.users()] == ["ada", "bob", "cyd", "dan"]
        await (await active_client.room(room.id)).add("bob")
        for handle in ("bob", "dan"):
            await room.remove(handle)
        assert room.members == {"ada": "owner"}


@pytest.mark.slow
async def test_room_creation_during_revocations(endpoint: BusEndpoint) -> None:
    names = [f"user-{number}" for number in range(12)]
    await endpoint.bootstrap("bob", *names)
    async with endpoint.connect_as("ada") as ada, endpoint.connect_as("bob") as bob:

        async def revoke() -> None:
            for name in names:
                await ada.admin.revoke_user(name)

        revoker = asyncio.create_task(revoke())
        room_count = 0
        while not revoker.done():
            await asyncio.gather(*(bob.create_room(f"room {room_count + offset}") for offset in range(3)))
            room_count += 3
        await revoker
        assert len(await bob.rooms()) == room_count


async def test_request_resolves_a_member_added_while_disconnected(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob", "cyd")
    async with (
        endpoint.connect_as("ada") as ada,
        endpoint.connect_as("bob") as bob,
        endpoint.connect_as("ada") as other,
    ):
        room = await ada.create_room("ops")
        await room.add("bob")
        bob_room = await bob.room(room.id)
        with pytest.raises(NoRespondersError):
            await bob_room.request("ada", "are you there?")
        connection = await context_of(bob).connections.acquire(room.id)
        await connection.close()
        await (await other.room(room.id)).add("cyd")
        await context_of(bob).connections.acquire(room.id)
        with pytest.raises(NoRespondersError):  # rather than NotFoundError
            await bob_room.request("cyd", "are you there?")
        with pytest.raises(ReplyTimeoutError):
            await bob_room.request("cyd", "at once", timeout=0.0)


async def test_concurrent_changes_do_not_conflict(server: Node, endpoint: BusEndpoint) -> None:
    names = [f"user-{number}" for number in range(40)]
    await endpoint.bootstrap()
    async with endpoint.connect_as("ada") as ada:
        await asyncio.gather(*(ada.admin.add_user(name, identity(name).card()) for name in names))
        room = await ada.create_room("all")
        await asyncio.gather(*(room.add(name) for name in names))
        assert set(room.members) == {"ada", *names}
        # No append was rejected, which would have counted against ada's rate limit.
        assert directory_of(ada).head.sequence == RECORDS_PER_USER + len(names)
        audit_log = await server.state.audit.read(0, 500)
        assert [entry for entry in audit_log if entry.outcome == "rejected"] == []


async def test_invalid_arguments_fail_only_their_own_call(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob")
    async with endpoint.connect_as("ada") as ada:
        await ada.admin.add_user("cyd", identity("cyd").card() + "\n")  # as read from a file
        room = await ada.create_room("ops")
        invalid_send = room.send({"a", 1})  # type: ignore[arg-type]  # deliberate
        results = await asyncio.gather(room.send("one"), invalid_send, room.send("two"), return_exceptions=True)
        assert [type(result) for result in results] == [Receipt, InvalidInputError, Receipt]
        with pytest.raises(InvalidInputError, match="utf-8"):
            await room.send(json.loads('"\\ud800"'))  # a lone surrogate, which untrusted JSON can contain
        assert repr(room) == f"<Room 'ops', {room.id}>"
        with pytest.raises(InvalidInputError, match="an Identity or a path"):
            await connect(endpoint.url, b"ada.nk").__aenter__()  # type: ignore[arg-type]  # deliberate
        with pytest.raises(InvalidInputError, match="role"):
            await room.add("bob", "boss")  # type: ignore[arg-type]  # deliberate
        assert [message.text async for message in room.messages(f"{results[0]}\n", follow=False)] == ["two"]
        for invalid_position in (json.loads(json.dumps(results[0])), None, 17):
            with pytest.raises(InvalidInputError, match="invalid position"):
                await anext(room.messages(invalid_position))  # type: ignore[arg-type]  # deliberate


async def test_invalid_reply_type_raises_in_the_responder(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob")
    async with endpoint.connect_as("ada") as ada, endpoint.connect_as("bob") as bob:
        room = await ada.create_room("ops")
        await room.add("bob")
        bob_room = await bob.room("ops")

        async def respond() -> None:
            async for request in bob_room.requests():
                with pytest.raises(InvalidInputError, match="not float"):
                    await request.reply(21.5)  # type: ignore[arg-type]  # deliberate
                await request.reply("21.5")

        responder = asyncio.create_task(respond())
        await bob_room.listen()  # wait for the subscription
        assert await room.request("bob", "how warm is it?", timeout=20.0) == b"21.5"
        responder.cancel()


async def test_flush_raises_only_unobserved_errors(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob")
    async with endpoint.connect_as("ada") as ada, endpoint.connect_as("bob") as bob:
        owner_room = await ada.create_room("ops")
        await owner_room.add("bob", "reader")
        room = await bob.room("ops")
        with pytest.raises(ForbiddenError):
            await room.send("too early")
        await room.flush()
        future, unawaited = (
            room.send_nowait("too early, and asked for"),
            room.send_nowait("too early, and not asked for"),
        )
        with pytest.raises(ForbiddenError):
            await future
        with pytest.raises(ForbiddenError):
            await room.flush()
        with pytest.raises(ForbiddenError):
            await unawaited
        await owner_room.set_role("bob", "member")
        room.send_nowait("in time")
        await room.flush()


async def test_send_loop_learns_of_failed_sends(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob")
    async with endpoint.connect_as("ada") as ada, endpoint.connect_as("bob") as bob, asyncio.timeout(20):
        owner_room = await ada.create_room("ops")
        await owner_room.add("bob", "reader")
        room = await bob.room("ops")
        with pytest.raises(ForbiddenError):  # noqa: PT012 - any iteration may raise
            while True:
                await room.wait_writable()
                room.send_nowait("a reading")
                await asyncio.sleep(0.01)
        await owner_room.set_role("bob", "member")
        await room.send("a reading")  # unaffected by the earlier failures


async def test_api_accepts_its_own_results_and_string_paths(endpoint: BusEndpoint, tmp_path: Path) -> None:
    await endpoint.bootstrap()
    async with endpoint.connect_as("ada") as ada:
        invite, withdrawn = await ada.admin.invite_user(), await ada.admin.invite_user()
        await ada.admin.withdraw_invite(withdrawn)
        with pytest.raises(InviteUnknownError) as exc_info:
            await ada.admin.withdraw_invite(invite.text)
        assert invite.text not in str(exc_info.value), "the token is secret"
        dan = new_identity(str(tmp_path / "dan.nk"))
        assert await join_bus(invite, dan, "dan", state=str(tmp_path / "dan.state")) == "dan"

        room, copy = await ada.create_room("ops"), tmp_path / "copy"
        await room.put_blob(str(tmp_path / "dan.nk"), "a file", resume=str(tmp_path / "uploads"))
        [blob] = await room.blobs()
        assert await room.get_blob(blob, str(copy)) == blob
        assert copy.read_bytes() == (tmp_path / "dan.nk").read_bytes()
        await room.delete_blob(blob)
        assert await room.blobs() == []


async def test_invalid_file_arguments_are_rejected(endpoint: BusEndpoint, tmp_path: Path) -> None:
    await endpoint.bootstrap()
    async with endpoint.connect_as("ada") as ada:
        room = await ada.create_room("ops")
        for source in (b"as bytes", io.StringIO("as text"), None):
            with pytest.raises(InvalidInputError, match="BytesIO"):
                await room.put_blob(source, "x")  # type: ignore[arg-type]  # deliberate
    with pytest.raises(KeyStoreError, match="is a directory"):
        load_identity(tmp_path)


async def test_identity_passed_as_state_file_is_preserved(endpoint: BusEndpoint, tmp_path: Path) -> None:
    await endpoint.bootstrap()
    key = tmp_path / "dan.nk"
    dan = new_identity(key)
    with pytest.raises(KeyStoreError, match="is damaged or not a state file: check the path"):
        await connect(endpoint.url, dan, state=key).__aenter__()
    assert load_identity(key).device.nkey == dan.device.nkey


async def test_cancelled_send_is_withdrawn(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap()
    async with endpoint.connect_as("ada") as ada:
        room = await ada.create_room("ops")
        sender = asyncio.create_task(room.send("given up"))
        await asyncio.sleep(0)  # the message is queued, but there is no connection yet
        sender.cancel()
        await asyncio.wait([sender])
        assert sender.cancelled()
        await room.flush()
        await room.send("after it")
        assert [message.text async for message in room.messages("start", follow=False)] == ["after it"]


async def test_only_unpublished_messages_are_withdrawn(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap()
    async with endpoint.connect_as("ada") as ada:
        room = await ada.create_room("ops")
        first, second, third, fourth = map(room.send_nowait, "abcd")
        assert [first.withdraw(), third.withdraw(), third.withdraw()] == [True, True, True]
        stored = {await second: "b", await fourth: "d"}
        assert (second.withdraw(), third.withdraw()) == (False, True)
        with pytest.raises(InvalidInputError, match="withdrawn"):
            await third
        await room.flush()
        assert {message.position: message.text for message in await room.history()} == stored


async def test_invalid_media_type_is_rejected_before_reading(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap()
    async with endpoint.connect_as("ada") as ada:
        room, stream = await ada.create_room("ops"), io.BytesIO(b"all of it")
        with pytest.raises(InvalidInputError, match="image/png"):
            await room.put_blob(stream, "picture", media_type="png")
        assert stream.tell() == 0


async def test_an_exception_loses_no_queued_message(endpoint: BusEndpoint, caplog: pytest.LogCaptureFixture) -> None:
    await endpoint.bootstrap()
    async with endpoint.connect_as("ada") as ada:
        room = await ada.create_room("ops")
        room.send_nowait("in time")
        await room.flush()
    assert not caplog.records
    with suppress(LookupError):
        async with endpoint.connect_as("ada") as ada:
            (await ada.room(room.id)).send_nowait("last words")
            raise LookupError
    assert not caplog.records
    async with endpoint.connect_as("ada") as ada:
        assert [message.text for message in await (await ada.room(room.id)).history()] == ["in time", "last words"]


async def test_abandoned_iterators_log_nothing(endpoint: BusEndpoint, caplog: pytest.LogCaptureFixture) -> None:
    await endpoint.bootstrap()
    iterators: list[AsyncGenerator[Message]] = []

    async def program() -> None:
        async with connect(endpoint.url, identity("ada")) as ada:
            room = await ada.create_room("ops")
            await room.send("one")
            iterators.extend(room.messages("start") for _ in range(40))  # the loop finalizes them in arbitrary order
            assert {message.text for message in await asyncio.gather(*map(anext, iterators))} == {"one"}

    await asyncio.to_thread(asyncio.run, program())
    assert [record.getMessage() for record in caplog.records] == []


async def test_broken_connection_logs_no_asyncio_warnings(
    endpoint: BusEndpoint, caplog: pytest.LogCaptureFixture
) -> None:
    await endpoint.bootstrap()
    async with endpoint.connect_as("ada") as ada:
        rooms = await asyncio.gather(*(ada.create_room(f"room {number}") for number in range(20)))
        await asyncio.gather(*(room.send("before") for room in rooms))
        connection = await context_of(ada).connections.acquire(rooms[0].id)
        futures = [room.send_nowait("after") for room in rooms]
        connection.nats.abort()
        await asyncio.gather(*futures)
    # asyncio warns on standard error about writes to a closed transport.
    assert [record.getMessage() for record in caplog.records if record.name == "asyncio"] == []


@pytest.mark.asyncio(loop_scope="module")
async def test_iterating_again_after_a_timeout(shared_bus: RunningBus, room_name: str) -> None:
    async with shared_bus.connect_as("ada") as ada:
        room = await ada.create_room(room_name)
        await ada.rooms()
        for items in (room.messages(), room.signals(), room.requests(), room.queue("work").requests(), ada.events()):
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(anext(items), 0.05)
            with pytest.raises(InvalidInputError, match="closed this iterator"):
                await anext(items)
