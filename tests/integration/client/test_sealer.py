"""Sealing frames while the room changes concurrently."""

import asyncio
from collections.abc import AsyncIterator

import pytest
from aiohttp import web

from tests.integration.client.hostile import DEADLINE, Answer, Server, always
from tests.integration.client.world import World
from tests.support.builders import identity
from tests.support.internals import context_of, new_sealer, session_of
from unibus.client._logs.changes import Change
from unibus.client.client import Client, connect
from unibus.crypto.encoding import unb64u
from unibus.crypto.frames import open_frame, read_envelope
from unibus.errors import RoomMissingError, VerificationError
from unibus.model.records import read_record, room_log
from unibus.model.wire import AppendRequest, HeadView


@pytest.fixture
async def bus(server: Server) -> AsyncIterator[Client]:
    async with connect(server.url, identity("bob")) as bus:
        yield bus


def taking(server: Server, plans: str) -> Answer:
    """Return a handler that serves and appends the room's records."""

    async def answer(request: web.Request) -> web.Response:
        if request.method == "GET":
            return server.records(room_log(plans), request)
        body = AppendRequest.model_validate_json(await request.read())
        sealed = {user: unb64u(key) for user, key in body.sealed.items()}
        head = server.world.take(Change(room_log(plans), body.record.encode(), sealed)).head
        return web.json_response(text=HeadView(sequence=head.sequence, hash=head.hash).model_dump_json())

    return answer


def during_the_first_key(server: Server, bus: Client, plans: str, change: str) -> Answer:
    """Return a keys handler that makes the client see `change` before the first response arrives."""
    left = [change]

    async def answer(request: web.Request) -> web.Response:
        page = server.keys(room_log(plans), request)
        while left:
            if left.pop() == "rotation":
                server.world.rotate(plans)
            else:
                server.world.revoke("mallory")
            await context_of(bus).replica.sync_directory()
            await context_of(bus).replica.sync_room(plans)
        return page

    return answer


@pytest.mark.parametrize("change", ["rotation", "revocation"])
async def test_what_changes_while_the_key_is_on_its_way_counts(
    server: Server, bus: Client, world: World, plans: str, change: str
) -> None:
    room = await bus.room("plans")
    epochs = len(world.rooms[plans].epochs)
    server.answers[f"/v1/rooms/{plans}/keys"] = during_the_first_key(server, bus, plans, change)
    server.answers[f"/v1/rooms/{plans}/records"] = taking(server, plans)
    frame = (await new_sealer(bus, room).ready(doubt=False))([b"after it"])
    state = server.world.rooms[plans]
    assert len(state.epochs) == epochs + 1
    envelope = read_envelope(frame)
    assert envelope.epoch == epochs + 1
    key = await context_of(bus).keyring.key(state, envelope.epoch)
    content = open_frame(frame, envelope, key, state.epoch_ref(envelope.epoch))
    assert content.messages == (b"after it",)
    assert (content.room_head, content.directory_head) == (state.head, server.world.directory.head)
    assert read_record(server.world.logs[room_log(plans)][-1]).type == "room.rotate"


async def test_a_new_key_that_the_server_only_claims_to_have_stored_ends_the_sending(
    server: Server, bus: Client, plans: str
) -> None:
    """Otherwise messages would continue with a key that the revoked user holds."""
    room = await bus.room("plans")
    server.world.revoke("mallory")
    await context_of(bus).replica.sync_directory()

    async def claim(request: web.Request) -> web.Response:
        if request.method == "GET":
            return server.records(room_log(plans), request)
        return web.json_response(text=HeadView(sequence=99, hash=server.world.bus).model_dump_json())

    server.answers[f"/v1/rooms/{plans}/records"] = claim
    with pytest.raises(VerificationError, match="not in its log"):
        await new_sealer(bus, room).ready(doubt=False)


async def test_a_room_that_is_gone_after_its_new_key_was_stored_ends_the_sending(
    server: Server, bus: Client, plans: str
) -> None:
    room = await bus.room("plans")
    server.world.revoke("mallory")
    await context_of(bus).replica.sync_directory()
    take = taking(server, plans)
    gone = always(404, b'{"type":"urn:unibus:problem:not-found"}')
    posted = []

    async def answer(request: web.Request) -> web.StreamResponse:
        if request.method == "POST":
            posted.append(request)
        return await (gone if posted and request.method == "GET" else take)(request)

    server.answers[f"/v1/rooms/{plans}/records"] = answer
    with pytest.raises(RoomMissingError):
        await new_sealer(bus, room).ready(doubt=False)
    assert len(posted) == 1


async def test_an_epoch_that_another_member_was_first_to_begin_is_not_begun_again(
    server: Server, bus: Client, plans: str
) -> None:
    """Otherwise every active sender would start an epoch after each departure."""
    room = await bus.room("plans")
    server.world.revoke("mallory")
    await context_of(bus).replica.sync_directory()
    posted = []

    async def answer(request: web.Request) -> web.StreamResponse:
        if request.method == "GET":
            return server.records(room_log(plans), request)
        posted.append(request)
        server.world.rotate(plans)
        return await always(409, b'{"type":"urn:unibus:problem:head-conflict"}')(request)

    server.answers[f"/v1/rooms/{plans}/records"] = answer
    frame = (await new_sealer(bus, room).ready(doubt=False))([b"after it"])
    assert len(posted) == 1
    assert read_envelope(frame).epoch == server.world.rooms[plans].epoch.number


async def test_news_that_could_not_be_had_is_asked_for_before_anything_is_sent(server: Server, plans: str) -> None:
    async with connect(server.url, identity("bob"), timeout=DEADLINE) as bus:
        room = await bus.room("plans")
        server.answers[f"/v1/rooms/{plans}/records"] = always(503)
        context_of(bus).following.announced({"log": room_log(plans)})  # normally called by the connection manager
        await asyncio.gather(*context_of(bus).following.tasks.values())  # wait without triggering a sync
        server.answers.clear()
        server.world.rotate(plans)
        frame = (await session_of(room).sealer.ready(doubt=False))([b"later"])
        assert read_envelope(frame).epoch == server.world.rooms[plans].epoch.number


@pytest.mark.parametrize("resource", ["records", "keys"])
async def test_marking_stale_during_a_fetch_forces_another_refresh(
    server: Server, bus: Client, plans: str, resource: str
) -> None:
    room = await bus.room("plans")
    sealer = new_sealer(bus, room)
    epoch = server.world.rooms[plans].epoch.number

    async def outdated_response(request: web.Request) -> web.Response:
        response = (server.records if resource == "records" else server.keys)(room_log(plans), request)
        server.answers.clear()
        server.world.rotate(plans)
        sealer.mark_stale()
        return response

    server.answers[f"/v1/rooms/{plans}/{resource}"] = outdated_response
    seal = await sealer.ready(doubt=True)
    assert read_envelope(seal([b"secret"])).epoch == epoch + 1
