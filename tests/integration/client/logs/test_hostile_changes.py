"""Attacks on changes: false acknowledgements, and confusion of users or rooms."""

import asyncio
from collections.abc import Awaitable, Callable
from itertools import count
from pathlib import Path

import pytest
from aiohttp import web

from tests.integration.client.hostile import Answer, Server, always, shown
from tests.support.builders import AT, identity, user
from unibus import connect
from unibus.client._logs.changes import Change
from unibus.client._logs.naming import find_user
from unibus.client.identities.join import join_bus
from unibus.client.room import Room
from unibus.crypto.encoding import b64u, unb64u
from unibus.crypto.invites import InviteToken
from unibus.crypto.nkeys import SigningKey
from unibus.crypto.roomkey import seal_to
from unibus.errors import NotFoundError, VerificationError
from unibus.model.bodies import InviteCreate, RoomRename
from unibus.model.records import DIRECTORY, room_log
from unibus.model.wire import AppendRequest, HeadView, JoinRequest, JoinView, RoomsPage

ADA, BOB = identity("ada"), identity("bob")
SAID = HeadView(sequence=1, hash=b64u(bytes(32))).model_dump_json()
GONE = b'{"type":"urn:unibus:problem:not-found"}'


def says_it_is_stored(server: Server, path: str, then: Answer) -> None:
    """Acknowledge an append to `path` without storing it, and serve later reads with `next_handler`."""

    async def answer(request: web.Request) -> web.StreamResponse:
        if request.method == "GET":
            del server.answers[path]
            try:
                return await server.handle(request)
            finally:
                server.answers[path] = answer
        server.answers[path] = then
        return web.json_response(text=SAID, status=201)

    server.answers[path] = answer


@pytest.mark.parametrize("how", ["unchanged", "missing"])
@pytest.mark.parametrize(
    "change",
    [lambda room: room.remove("bob"), lambda room: room.rotate(), lambda room: room.set_role("bob", "reader")],
    ids=["remove", "rotate", "role"],
)
async def test_a_change_that_is_only_said_to_be_stored_has_not_succeeded(
    server: Server, plans: str, change: Callable[[Room], Awaitable[None]], how: str
) -> None:
    path = f"/v1/rooms/{plans}/records"

    async def before(request: web.Request) -> web.StreamResponse:
        return server.records(f"room/{plans}", request)

    async with connect(server.url, ADA) as bus:
        room = await bus.room(plans)
        says_it_is_stored(server, path, before if how == "unchanged" else always(404, GONE))
        with pytest.raises((VerificationError, NotFoundError)):
            await change(room)


async def test_who_is_shown_another_key_removes_somebody_all_the_same_and_is_told(
    server: Server, plans: str, caplog: pytest.LogCaptureFixture
) -> None:
    """The removal cuts later members off from the history, so it must not happen silently."""
    world = server.world
    shown = world.sealed[room_log(plans), user("ada")]
    ref, sealing = world.rooms[plans].epoch_ref(2), identity("ada").sealing.public
    shown[-1] = shown[-1][0], seal_to(bytes(32), ref, user("ada"), sealing)

    async def store(request: web.Request) -> web.StreamResponse:
        if request.method == "GET":
            return server.records(room_log(plans), request)
        sent = AppendRequest.model_validate_json(await request.read())
        sealed = {to: unb64u(key) for to, key in sent.sealed.items()}
        world.take(Change(room_log(plans), sent.record.encode(), sealed))
        return web.json_response(text=SAID, status=201)

    server.answers[f"/v1/rooms/{plans}/records"] = store
    async with connect(server.url, ADA) as bus:
        await (await bus.room(plans)).remove("bob")
    assert "bob" not in world.rooms[plans].members(world.directory)
    assert "sealed-key-invalid" in caplog.text


async def test_a_room_that_is_named_by_its_id_is_no_room_that_is_called_so(server: Server, plans: str) -> None:
    """Anyone can name a room after another room's id and add people to it."""
    world = server.world
    trap = world.create("trap", by="mallory")
    world.add(trap, "bob", by="mallory")
    called = RoomRename(name=plans)  # an honest client rejects this name
    world.take(world.signer("mallory").in_room(world.rooms[trap], world.directory, called))
    server.answers[f"/v1/rooms/{plans}/records"] = always(404, GONE)
    async with connect(server.url, BOB) as bus:
        assert plans in {room.name for room in await bus.rooms()}
        with pytest.raises(NotFoundError):
            await bus.room(plans)
        assert (await bus.room(trap)).name == plans


async def test_who_is_removed_is_who_has_the_handle_now(server: Server, plans: str) -> None:
    world = server.world
    world.revoke("bob")
    world.take(world.admission("bob", identity("bob again")))
    world.add(plans, "bob again")
    async with connect(server.url, ADA) as bus:
        room = await bus.room(plans)
        assert find_user(bus.directory, "bob", among=room.state.roles).user == user("bob again")
        assert find_user(bus.directory, user("bob"), among=room.state.roles).user == user("bob")


async def test_a_list_of_rooms_without_end_is_given_up(server: Server, plans: str) -> None:
    numbers = count()

    def page(*rooms: str) -> Answer:
        async def answer(_request: web.Request) -> web.Response:
            return shown(RoomsPage(rooms=list(rooms), next=f"{next(numbers):026}"))

        return answer

    async with asyncio.timeout(20), connect(server.url, BOB) as bus:
        for rooms in ((), (plans,), ("a" * 26,)):
            server.answers["/v1/rooms"] = page(*rooms)
            with pytest.raises(VerificationError):
                await bus.rooms()


async def test_a_room_that_the_list_leaves_out_is_looked_for(server: Server, state: Path, plans: str) -> None:
    async with connect(server.url, BOB, state=state) as bus:
        assert [room.id for room in await bus.rooms()] == [plans]
    server.rooms = []
    async with connect(server.url, BOB, state=state) as bus:
        assert [room.id for room in await bus.rooms()] == [plans]


@pytest.mark.parametrize("wanted", ["zoe", None])
async def test_a_server_does_not_choose_what_somebody_is_called(server: Server, wanted: str | None) -> None:
    world = server.world
    token = InviteToken(world.bus, SigningKey.from_seed(bytes(32)), server.url)
    invited = InviteCreate(invite=token.key.public, role="member", expires=AT + 3600, handle=None)
    world.take(world.signer("ada").in_directory(world.directory, invited))

    async def join(request: web.Request) -> web.StreamResponse:
        if request.method == "GET":
            head = world.directory.head
            return web.json_response(
                text=JoinView(head=HeadView(sequence=head.sequence, hash=head.hash), handle="ada-").model_dump_json()
            )
        found = JoinRequest.model_validate_json(await request.read())
        world.take(Change(DIRECTORY, found.record.encode(), {}))
        return web.json_response(text=SAID, status=201)

    server.answers["/v1/join"] = join
    with pytest.raises(VerificationError, match="joined as ada-"):
        await join_bus(token, identity("zoe"), wanted)
