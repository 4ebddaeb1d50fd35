"""Attacks on changes: false acknowledgements, and confusion of users or rooms."""

import asyncio
from collections.abc import Awaitable, Callable
from itertools import count
from pathlib import Path

import pytest
from aiohttp import web

from tests.integration.client.fake_control_plane import FakeControlPlane, Handler, json_response, respond_with
from tests.support.builders import SIGNED_AT, identity, user, user_key
from tests.support.clients import join_bus
from unibus import connect
from unibus.client._logs.changes import SignedChange
from unibus.client.room import Room
from unibus.crypto.encoding import b64u, unb64u
from unibus.crypto.invites import DecodedToken
from unibus.crypto.nkeys import SigningKey
from unibus.crypto.roomkey import seal_to
from unibus.errors import InvalidInputError, NotFoundError, VerificationError
from unibus.model.api.schemas import AppendRequest, HeadView, JoinRequest, JoinView, RoomsPage
from unibus.model.bodies import InviteCreate
from unibus.model.records import DIRECTORY, room_log

ADA, BOB = identity("ada"), identity("bob")
FAKE_HEAD = HeadView(sequence=1, hash=b64u(bytes(32))).model_dump_json()
NOT_FOUND = b'{"type":"urn:unibus:problem:not-found"}'


def fake_append(server: FakeControlPlane, path: str, next_handler: Handler) -> None:
    """Acknowledge an append to `path` without storing it, and serve later reads with `next_handler`."""

    async def handler(request: web.Request) -> web.StreamResponse:
        if request.method == "GET":
            del server.handlers[path]
            try:
                return await server.handle(request)
            finally:
                server.handlers[path] = handler
        server.handlers[path] = next_handler
        return web.json_response(text=FAKE_HEAD, status=201)

    server.handlers[path] = handler


@pytest.mark.parametrize("log_state", ["unchanged", "missing"])
@pytest.mark.parametrize(
    "change",
    [lambda room: room.remove("bob"), lambda room: room.rotate(), lambda room: room.set_role("bob", "reader")],
    ids=["remove", "rotate", "role"],
)
async def test_false_acknowledgement_fails_change(
    server: FakeControlPlane, room_id: str, change: Callable[[Room], Awaitable[None]], log_state: str
) -> None:
    path = f"/v1/rooms/{room_id}/records"

    async def serve_old_log(request: web.Request) -> web.StreamResponse:
        return server.records(f"room/{room_id}", request)

    async with connect(server.url, ADA) as client:
        room = await client.room(room_id)
        fake_append(server, path, serve_old_log if log_state == "unchanged" else respond_with(404, NOT_FOUND))
        with pytest.raises((VerificationError, NotFoundError)):
            await change(room)


async def test_removal_with_invalid_key_succeeds_and_warns(
    server: FakeControlPlane, room_id: str, caplog: pytest.LogCaptureFixture
) -> None:
    """The removal cuts later members off from the history, so it must not happen silently."""
    world = server.world
    sealed_keys = world.sealed[room_log(room_id), user("ada")]
    ref, sealing = world.rooms[room_id].epoch_ref(2), user_key("ada").public
    sealed_keys[-1] = sealed_keys[-1][0], seal_to(bytes(32), ref, user("ada"), sealing)

    async def store(request: web.Request) -> web.StreamResponse:
        if request.method == "GET":
            return server.records(room_log(room_id), request)
        body = AppendRequest.model_validate_json(await request.read())
        sealed = {recipient: unb64u(key) for recipient, key in body.sealed.items()}
        world.append(SignedChange(room_log(room_id), body.record.encode(), sealed))
        return web.json_response(text=FAKE_HEAD, status=201)

    server.handlers[f"/v1/rooms/{room_id}/records"] = store
    async with connect(server.url, ADA) as client:
        await (await client.room(room_id)).remove("bob")
    assert "bob" not in world.rooms[room_id].members(world.directory)
    assert "sealed-key-invalid" in caplog.text


async def test_room_id_never_resolves_as_name(server: FakeControlPlane, room_id: str) -> None:
    """A modified client can name a room after another room's id."""
    world = server.world
    trap = world.create_room(room_id)
    world.add(trap, "bob")
    server.handlers[f"/v1/rooms/{room_id}/records"] = respond_with(404, NOT_FOUND)
    async with connect(server.url, BOB) as client:
        assert room_id in {room.name for room in await client.rooms()}
        with pytest.raises(NotFoundError):
            await client.room(room_id)
        assert (await client.room(trap)).name == room_id


async def test_endless_room_listing_is_rejected(server: FakeControlPlane, room_id: str) -> None:
    numbers = count()

    def page(*rooms: str) -> Handler:
        async def handler(_request: web.Request) -> web.Response:
            return json_response(RoomsPage(rooms=list(rooms), next=f"{next(numbers):026}"))

        return handler

    async with asyncio.timeout(20), connect(server.url, BOB) as client:
        for rooms in ((), (room_id,), ("a" * 26,)):
            server.handlers["/v1/rooms"] = page(*rooms)
            with pytest.raises(VerificationError):
                await client.rooms()


async def test_known_room_omitted_from_listing_is_fetched(server: FakeControlPlane, state: Path, room_id: str) -> None:
    async with connect(server.url, BOB, state=state) as client:
        assert [room.id for room in await client.rooms()] == [room_id]
    server.rooms = []
    async with connect(server.url, BOB, state=state) as client:
        assert [room.id for room in await client.rooms()] == [room_id]


async def test_server_cannot_impose_handle(server: FakeControlPlane) -> None:
    world = server.world
    token = DecodedToken(world.bus, SigningKey.from_seed(bytes(32)), server.url)
    invite = InviteCreate(invite=token.key.public, role="member", expires=SIGNED_AT + 3600, handle=None)
    world.append(world.signer("ada").sign_directory_record(world.directory, invite))

    async def join(request: web.Request) -> web.StreamResponse:
        if request.method == "GET":
            head = world.directory.head
            return web.json_response(
                text=JoinView(head=HeadView(sequence=head.sequence, hash=head.hash), handle="ada-").model_dump_json()
            )
        body = JoinRequest.model_validate_json(await request.read())
        world.append(SignedChange(DIRECTORY, body.record.encode(), {}))
        return web.json_response(text=FAKE_HEAD, status=201)

    server.handlers["/v1/join"] = join
    with pytest.raises(InvalidInputError, match="for the handle ada-, not zoe"):
        await join_bus(token, identity("zoe"), "zoe")
    with pytest.raises(VerificationError, match="joined as ada-"):
        await join_bus(token, identity("zoe"), None)
