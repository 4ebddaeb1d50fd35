"""The broker actions for each record type. Access is always revoked before the announcement."""

from collections.abc import Callable

import pytest

from tests.support.builders import DirectoryBuilder, RoomBuilder, SignedChange, user
from unibus.model.bodies import RoomArchive, RoomLeave, RoomRetention, RoomRole, RoomSetRole, UserRole
from unibus.server.services.records.effects import (
    Announce,
    ApplyRetention,
    Disconnect,
    RevokeRoom,
    directory_actions,
    revoked_access,
    room_actions,
)


@pytest.fixture
def room() -> RoomBuilder:
    """Ada's room with bob (member), rex (reader) and eve, who was revoked; cyd is on the bus."""
    dir_builder = DirectoryBuilder()
    dir_builder.admit("bob", "cyd", "eve", "rex")
    room = RoomBuilder(dir_builder)
    room.add("bob", "eve")
    room.add("rex", role="reader")
    dir_builder.revoke("eve")
    return room


def role(name: str, new: RoomRole) -> Callable[[RoomBuilder], SignedChange]:
    return lambda room: room.sign("ada", RoomSetRole(user=user(name), role=new))


@pytest.mark.parametrize(
    ("build", "restricted", "notified"),
    [
        (lambda r: r.sign_remove("bob"), ["bob"], ["ada", "bob", "rex"]),
        (lambda r: r.sign("bob", RoomLeave()), ["bob"], ["ada", "bob", "rex"]),
        (role("bob", "reader"), ["bob"], ["ada", "bob", "rex"]),
        (role("rex", "member"), [], ["ada", "bob", "rex"]),
        (lambda r: r.sign("ada", RoomArchive()), ["ada", "bob", "rex"], ["ada", "bob", "rex"]),
        (lambda r: r.sign_add("cyd"), [], ["ada", "bob", "cyd", "rex"]),
        (lambda r: r.sign_rotate(), [], ["ada", "bob", "rex"]),
    ],
    ids=["remove", "leave", "demote", "promote", "archive", "add", "rotate"],
)
def test_room_actions(
    room: RoomBuilder, build: Callable[[RoomBuilder], SignedChange], restricted: list[str], notified: list[str]
) -> None:
    change = build(room)
    record = room.apply(change)
    actions = room_actions(record, room.state, room.builder.directory, change.sealed)
    assert actions == (
        *(RevokeRoom(member, room.id) for member in sorted(map(user, restricted))),
        Announce(frozenset(map(user, notified)), record, change.sealed),
    )
    assert revoked_access(actions) == [(member, room.id) for member in sorted(map(user, restricted))]


def test_retention_record_triggers_deletion(room: RoomBuilder) -> None:
    record = room.apply(room.sign("ada", RoomRetention(seconds=60, bytes=2**20)))
    *_, last = room_actions(record, room.state, room.builder.directory, {})
    assert last == ApplyRetention(room.id, 60, 2**20)


def test_directory_actions(room: RoomBuilder) -> None:
    dir_builder = room.builder
    record = dir_builder.apply(dir_builder.sign_revoke("bob"))
    actions = directory_actions(record, dir_builder.directory)
    remaining = frozenset(map(user, ("ada", "cyd", "rex")))
    assert actions == (Disconnect(user("bob")), Announce(remaining, record, {}))
    assert revoked_access(actions) == [(user("bob"), None)]
    record = dir_builder.apply(dir_builder.sign("ada", UserRole(user=user("cyd"), role="admin")))
    assert directory_actions(record, dir_builder.directory) == (Announce(remaining, record, {}),)
