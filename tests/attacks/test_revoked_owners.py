"""A revoked owner and the server cannot add a member to a room that the revoker can write to."""

from copy import deepcopy
from typing import Any

import pytest

from tests.integration.client.fake_control_plane import respond_with, serve_control_plane
from tests.support.builders import first_identity, identity, user
from tests.support.world import base_world
from unibus import connect
from unibus.client._logs.history import fetch_records
from unibus.client._membership import revocation
from unibus.errors import VerificationError
from unibus.model.bodies import UserRole
from unibus.model.records import room_log


async def test_revoked_owner_cannot_add_a_member_afterwards() -> None:
    world = base_world()
    (room_id,) = world.rooms
    world.append(world.signer("ada").sign_directory_record(world.directory, UserRole(user=user("cyd"), role="admin")))
    before = deepcopy(world.directory)
    async with serve_control_plane(world) as server, connect(server.url, identity("ada")) as ada:
        await ada.admin.revoke_user("cyd")
        late = world.signer("cyd").add(world.rooms[room_id], before, world.keys[room_id, 1], user("mallory"), "member")
        world.logs[late.log].append(late.record)
        with pytest.raises(VerificationError, match="older directory head"):
            await ada.room(room_id)


async def test_revocation_reports_what_remains_and_can_be_finished_by_a_member() -> None:
    world = base_world()
    (plans,) = world.rooms
    world.append(world.signer("ada").sign_directory_record(world.directory, UserRole(user=user("cyd"), role="admin")))
    world.add(plans, "mallory", by="cyd")
    news, ops = world.create_room("news", by="cyd"), world.create_room("ops", by="cyd")
    world.add(news, "ada", "reader", by="cyd")
    world.add(news, "bob", by="cyd")
    world.add(ops, "ada", by="cyd")
    world.create_room("unrelated")
    async with serve_control_plane(world) as server, connect(server.url, identity("ada")) as ada:
        server.handlers[f"/v1/rooms/{ops}/keys"] = respond_with(403, b'{"type":"urn:unibus:problem:forbidden"}')
        result = await ada.admin.revoke_user("cyd")
        assert not result.complete
        statuses = [(room.name, room.status) for room in result.rooms]
        assert statuses == [("news", "read-only"), ("ops", "failed"), ("plans", "rotated")]
        assert [(change.undo, change.needs_owner) for change in result.changes] == [
            ((f"unibus room remove {news} bob",), True),
            ((f"unibus room remove {plans} mallory",), False),
        ]
        server.handlers.clear()
        assert (await ada.admin.revoke_user("cyd")).complete
        server.rooms = sorted([news, plans])
        async with connect(server.url, identity("bob")) as bob:
            assert (await bob.admin.revoke_user("cyd")).complete
    assert [world.rooms[room].epoch.number for room in (news, ops, plans)] == [2, 2, 2]


async def test_one_invalid_log_does_not_keep_other_rooms_from_rotating() -> None:
    world = base_world()
    (plans,) = world.rooms
    broken = world.create_room("broken")
    world.logs[room_log(broken)].append(world.logs[room_log(plans)][-1])
    async with serve_control_plane(world) as server, connect(server.url, identity("ada")) as ada:
        result = await ada.admin.revoke_user("cyd")
    assert not result.complete
    assert [(room.name, room.status) for room in result.rooms] == [("plans", "rotated")]


@pytest.mark.parametrize("was_admin", [False, True])
async def test_directory_is_reviewed_only_for_a_former_admin(monkeypatch: pytest.MonkeyPatch, was_admin: bool) -> None:
    world = base_world()
    if was_admin:
        ada_signs = world.signer("ada").sign_directory_record
        world.append(ada_signs(world.directory, UserRole(user=user("cyd"), role="admin")))
        world.append(world.sign_add_user("accomplice", first_identity("accomplice"), by="cyd"))
        world.append(ada_signs(world.directory, UserRole(user=user("cyd"), role="member")))
    downloads = []

    async def record_download(api: Any, log: Any) -> Any:
        downloads.append(type(log))
        return await fetch_records(api, log)

    monkeypatch.setattr(revocation, "fetch_records", record_download)
    async with serve_control_plane(world) as server, connect(server.url, identity("ada")) as ada:
        result = await ada.admin.revoke_user("cyd")
    assert result.complete
    assert (type(world.directory) in downloads) == was_admin
    assert [change.undo for change in result.changes] == [("unibus user revoke accomplice",)] * was_admin
