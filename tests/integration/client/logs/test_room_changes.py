"""`Room.changes` accepts only the records that the client has verified."""

import json

import pytest
from aiohttp import web

from tests.integration.client.fake_control_plane import FakeControlPlane
from tests.support.builders import identity
from tests.support.forging import alter_record
from unibus import connect
from unibus._errors import LogForkedError


async def test_changes_are_listed_and_substitutes_rejected(server: FakeControlPlane, room_id: str) -> None:
    async def substitute(request: web.Request) -> web.StreamResponse:
        page = json.loads(server.records(f"room/{room_id}", request).text or "")
        page["records"][0] = alter_record(page["records"][0].encode(), "body.name", "other").decode()
        return web.json_response(page)

    async with connect(server.url, identity("ada")) as client:
        room = await client.room(room_id)
        first, second, *_ = changes = await room.changes()
        assert (first.kind, first.name) == ("create", room.name)
        assert (second.kind, second.actor, second.handle, second.role) == ("add", "ada", "cyd", "owner")
        assert await room.changes(1) == changes[1:]
        assert await room.changes(len(changes)) == []
        server.handlers[f"/v1/rooms/{room_id}/records"] = substitute
        with pytest.raises(LogForkedError):
            await room.changes()
