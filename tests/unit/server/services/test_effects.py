"""The broker actions for each record type. Access is always revoked before the announcement."""

from collections.abc import Callable

import pytest

from tests.support.builders import Change, RoomStory, Story, user
from unibus.model.bodies import RoomArchive, RoomLeave, RoomRename, RoomRetention, RoomRole, RoomSetRole, UserRole
from unibus.server.services.effects import Announce, Cut, Retain, Withdraw, after_directory, after_room, taken_by


@pytest.fixture
def room() -> RoomStory:
    """Ada's room with bob (member), rex (reader) and eve, who was revoked; cyd is on the bus."""
    story = Story()
    story.admit("bob", "cyd", "eve", "rex")
    room = RoomStory(story)
    room.add("bob", "eve")
    room.add("rex", role="reader")
    story.revoke("eve")
    return room


def role(name: str, new: RoomRole) -> Callable[[RoomStory], Change]:
    return lambda room: room.sign("ada", RoomSetRole(user=user(name), role=new))


@pytest.mark.parametrize(
    ("change", "poorer", "told"),
    [
        (lambda r: r.removal("bob"), ["bob"], ["ada", "bob", "rex"]),
        (lambda r: r.sign("bob", RoomLeave()), ["bob"], ["ada", "bob", "rex"]),
        (role("bob", "reader"), ["bob"], ["ada", "bob", "rex"]),
        (role("rex", "member"), [], ["ada", "bob", "rex"]),
        (lambda r: r.sign("ada", RoomArchive()), ["ada", "bob", "rex"], ["ada", "bob", "rex"]),
        (lambda r: r.addition("cyd"), [], ["ada", "bob", "cyd", "rex"]),
        (lambda r: r.rotation(), [], ["ada", "bob", "rex"]),
        (lambda r: r.sign("ada", RoomRename(name="new")), [], ["ada", "bob", "rex"]),
    ],
    ids=["remove", "leave", "demote", "promote", "archive", "add", "rotate", "rename"],
)
def test_after_a_record_of_a_room(
    room: RoomStory, change: Callable[[RoomStory], Change], poorer: list[str], told: list[str]
) -> None:
    made = change(room)
    record = room.take(made)
    actions = after_room(record, room.state, room.story.directory, made.sealed)
    assert actions == (
        *(Withdraw(one, room.id) for one in sorted(map(user, poorer))),
        Announce(frozenset(map(user, told)), record, made.sealed),
    )
    assert taken_by(actions) == [(one, room.id) for one in sorted(map(user, poorer))]


def test_what_a_room_keeps_no_longer_is_deleted(room: RoomStory) -> None:
    record = room.take(room.sign("ada", RoomRetention(seconds=60, bytes=2**20)))
    *_, last = after_room(record, room.state, room.story.directory, {})
    assert last == Retain(room.id, 60, 2**20)


def test_after_a_record_of_the_directory(room: RoomStory) -> None:
    story = room.story
    record = story.take(story.revocation("bob"))
    actions = after_directory(record, story.directory)
    left = frozenset(map(user, ("ada", "cyd", "rex")))
    assert actions == (Cut(user("bob")), Announce(left, record, {}))
    assert taken_by(actions) == [(user("bob"), None)]
    record = story.take(story.sign("ada", UserRole(user=user("cyd"), role="admin")))
    assert after_directory(record, story.directory) == (Announce(left, record, {}),)
