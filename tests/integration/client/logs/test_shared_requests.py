"""Requests are shared to save round trips, but never at the cost of freshness."""

import asyncio

import pytest
from aiohttp import web

from tests.integration.client.fake_control_plane import FakeControlPlane
from tests.support.builders import identity
from tests.support.internals import context_of, state_of
from unibus import connect
from unibus.model.records import room_log

BOB = identity("bob")


async def test_bus_description_is_reused_once(server: FakeControlPlane, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("unibus.client._http.api.MAX_VIEW_AGE", 600)
    async with connect(server.url, BOB) as client:
        for expected in (1, 2):
            await context_of(client).api.locate()
            assert server.requests.count("GET /v1/bus") == expected


async def test_catch_up_shares_a_later_sync(server: FakeControlPlane, room_id: str) -> None:
    async with connect(server.url, BOB) as client:
        replica = context_of(client).replica
        await asyncio.gather(replica.catch_up(room_id), replica.sync_room(room_id))
        assert server.requests.count(f"GET /v1/rooms/{room_id}/records") == 1


async def test_catch_up_does_not_share_an_earlier_sync(server: FakeControlPlane, room_id: str) -> None:
    received, release = asyncio.Event(), asyncio.Event()

    async def respond_late(request: web.Request) -> web.Response:
        response = server.records(room_log(room_id), request)
        received.set()
        await release.wait()
        return response

    async with connect(server.url, BOB) as client:
        replica, state = context_of(client).replica, state_of(await client.room(room_id))
        epoch = state.epoch.number
        server.handlers[f"/v1/rooms/{room_id}/records"] = respond_late
        earlier = asyncio.create_task(replica.sync_room(room_id))
        await received.wait()
        server.world.rotate(room_id)
        release.set()
        await replica.catch_up(room_id)
        await earlier
        assert state.epoch.number == epoch + 1
