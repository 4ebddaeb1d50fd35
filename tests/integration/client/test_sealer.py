"""Sealing frames while the room changes concurrently."""

import asyncio
from collections.abc import AsyncIterator

import pytest
from aiohttp import web

from tests.integration.client.fake_control_plane import (
    SHORT_TIMEOUT,
    FakeControlPlane,
    Handler,
    records_handler,
    respond_with,
)
from tests.support.builders import identity
from tests.support.internals import context_of, new_sealer, session_of
from tests.support.world import World
from unibus._errors import RoomMissingError
from unibus.client.client import Client, connect
from unibus.crypto.frames import open_frame, read_envelope
from unibus.errors import VerificationError
from unibus.model.api.schemas import HeadView
from unibus.model.records import read_record, room_log


@pytest.fixture
async def client(server: FakeControlPlane) -> AsyncIterator[Client]:
    async with connect(server.url, identity("bob")) as client:
        yield client


def racing_keys_handler(server: FakeControlPlane, client: Client, room_id: str, change: str) -> Handler:
    """Return a keys handler that makes the client see `change` before the first response arrives."""
    pending = [change]

    async def handler(request: web.Request) -> web.Response:
        page = server.keys(room_log(room_id), request)
        while pending:
            if pending.pop() == "rotation":
                server.world.rotate(room_id)
            else:
                server.world.revoke("mallory")
            await context_of(client).replica.sync_directory()
            await context_of(client).replica.sync_room(room_id)
        return page

    return handler


@pytest.mark.parametrize("change", ["rotation", "revocation"])
async def test_change_during_key_fetch_is_applied(
    server: FakeControlPlane, client: Client, world: World, room_id: str, change: str
) -> None:
    room = await client.room("plans")
    epochs = len(world.rooms[room_id].epochs)
    server.handlers[f"/v1/rooms/{room_id}/keys"] = racing_keys_handler(server, client, room_id, change)
    server.handlers[f"/v1/rooms/{room_id}/records"] = records_handler(server, room_id)
    frame = (await new_sealer(client, room).prepare(force_sync=False))([b"after it"]).data
    state = server.world.rooms[room_id]
    assert len(state.epochs) == epochs + 1
    envelope = read_envelope(frame)
    assert envelope.epoch == epochs + 1
    key = await context_of(client).keyring.get_key(state, envelope.epoch)
    content = open_frame(frame, envelope, key, state.epoch_ref(envelope.epoch))
    assert content.messages == (b"after it",)
    assert (content.room_head, content.directory_head) == (state.head, server.world.directory.head)
    assert read_record(server.world.logs[room_log(room_id)][-1]).type == "room.rotate"


async def test_falsely_acknowledged_rotation_blocks_sending(
    server: FakeControlPlane, client: Client, room_id: str
) -> None:
    """Otherwise messages would continue with a key that the revoked user holds."""
    room = await client.room("plans")
    server.world.revoke("mallory")
    await context_of(client).replica.sync_directory()

    async def fake_append(request: web.Request) -> web.Response:
        if request.method == "GET":
            return server.records(room_log(room_id), request)
        return web.json_response(text=HeadView(sequence=99, hash=server.world.bus).model_dump_json())

    server.handlers[f"/v1/rooms/{room_id}/records"] = fake_append
    with pytest.raises(VerificationError, match="not in its log"):
        await new_sealer(client, room).prepare(force_sync=False)


async def test_room_missing_after_rotation_blocks_sending(
    server: FakeControlPlane, client: Client, room_id: str
) -> None:
    room = await client.room("plans")
    server.world.revoke("mallory")
    await context_of(client).replica.sync_directory()
    append = records_handler(server, room_id)
    not_found = respond_with(404, b'{"type":"urn:unibus:problem:not-found"}')
    appends = []

    async def handler(request: web.Request) -> web.StreamResponse:
        if request.method == "POST":
            appends.append(request)
        return await (not_found if appends and request.method == "GET" else append)(request)

    server.handlers[f"/v1/rooms/{room_id}/records"] = handler
    with pytest.raises(RoomMissingError):
        await new_sealer(client, room).prepare(force_sync=False)
    assert len(appends) == 1


async def test_concurrent_rotation_is_not_repeated(server: FakeControlPlane, client: Client, room_id: str) -> None:
    """Otherwise every active sender would start an epoch after each departure."""
    room = await client.room("plans")
    server.world.revoke("mallory")
    await context_of(client).replica.sync_directory()
    appends = []

    async def handler(request: web.Request) -> web.StreamResponse:
        if request.method == "GET":
            return server.records(room_log(room_id), request)
        appends.append(request)
        server.world.rotate(room_id)
        return await respond_with(409, b'{"type":"urn:unibus:problem:head-conflict"}')(request)

    server.handlers[f"/v1/rooms/{room_id}/records"] = handler
    frame = (await new_sealer(client, room).prepare(force_sync=False))([b"after it"]).data
    assert len(appends) == 1
    assert read_envelope(frame).epoch == server.world.rooms[room_id].epoch.number


async def test_failed_update_forces_sync_before_sending(server: FakeControlPlane, room_id: str) -> None:
    async with connect(server.url, identity("bob"), timeout=SHORT_TIMEOUT) as client:
        room = await client.room("plans")
        server.handlers[f"/v1/rooms/{room_id}/records"] = respond_with(503)
        context_of(client).follower.on_announcement(
            {"log": room_log(room_id)}
        )  # normally called by the connection manager
        await asyncio.gather(*context_of(client).follower.tasks.values())  # wait without triggering a sync
        server.handlers.clear()
        server.world.rotate(room_id)
        frame = (await session_of(room).sealer.prepare(force_sync=False))([b"later"]).data
        assert read_envelope(frame).epoch == server.world.rooms[room_id].epoch.number


@pytest.mark.parametrize("resource", ["records", "keys"])
async def test_marking_stale_during_a_fetch_forces_another_refresh(
    server: FakeControlPlane, client: Client, room_id: str, resource: str
) -> None:
    room = await client.room("plans")
    sealer = new_sealer(client, room)
    epoch = server.world.rooms[room_id].epoch.number

    async def outdated_response(request: web.Request) -> web.Response:
        response = (server.records if resource == "records" else server.keys)(room_log(room_id), request)
        server.handlers.clear()
        server.world.rotate(room_id)
        sealer.mark_stale()
        return response

    server.handlers[f"/v1/rooms/{room_id}/{resource}"] = outdated_response
    seal = await sealer.prepare(force_sync=True)
    assert read_envelope(seal([b"secret"]).data).epoch == epoch + 1
