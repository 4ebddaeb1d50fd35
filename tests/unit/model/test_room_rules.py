"""Room rules, tested with records that no honest client would sign, and the state that valid records leave."""

import pytest

from tests.support.builders import ANY_DIGEST, SIGNED_AT, DirectoryBuilder, RoomBuilder, user
from unibus.crypto.roomkey import link
from unibus.errors import ConstraintError, ForbiddenError, UnknownUserError, UpgradeRequiredError
from unibus.model.bodies import (
    LogUpgrade,
    RoomAccept,
    RoomArchive,
    RoomLeave,
    RoomRemove,
    RoomRetention,
    RoomRole,
    RoomSetRole,
    RoomTopic,
)
from unibus.model.levels import MAX_LEVEL
from unibus.model.room import rules
from unibus.model.room.state import PendingMember


@pytest.fixture
def users() -> DirectoryBuilder:
    users = DirectoryBuilder(single_device=True)
    users.admit("bob", "cyd", "dan")
    return users


@pytest.fixture
def room(users: DirectoryBuilder) -> RoomBuilder:
    """A room of the admin ada and of bob, who has invited cyd."""
    room = RoomBuilder(users)
    room.add("bob", role="owner")
    room.apply(room.sign_add("cyd", by="bob"))
    return room


def test_invitation_is_void_once_its_inviter_is_revoked(users: DirectoryBuilder, room: RoomBuilder) -> None:
    users.revoke("bob")
    with pytest.raises(ForbiddenError, match="its inviter was revoked"):
        room.accept("cyd")
    with pytest.raises(ConstraintError, match="cyd is not in the room"):
        room.apply(room.sign_remove("cyd"))
    room.add("cyd")
    assert room.state.roles[user("cyd")] == "member"


def test_invitation_is_judged_at_the_records_directory_head(users: DirectoryBuilder, room: RoomBuilder) -> None:
    users.admit("eve")
    head = users.directory.head
    users.revoke("bob")
    room.apply(room.sign("cyd", RoomAccept(), directory_head=head))
    assert room.state.roles[user("cyd")] == "member"


def test_member_limit_counts_invitations_until_they_are_void(
    users: DirectoryBuilder, room: RoomBuilder, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(rules, "MAX_ROOM_MEMBERS", 3)
    head = users.directory.head
    users.revoke("bob")
    with pytest.raises(ConstraintError, match="at most 3 members"):
        room.apply(room.sign_add("dan", directory_head=head))
    room.add("dan")


@pytest.mark.parametrize("change", [{"number": 1}, {"number": 3}, {"previous": None}], ids=str)
def test_removal_must_start_the_next_epoch(room: RoomBuilder, change: dict[str, object]) -> None:
    removal = RoomRemove(user=user("bob"), epoch=room.epoch().model_copy(update=change), sealed=ANY_DIGEST)
    with pytest.raises(ConstraintError, match="epoch must"):
        room.apply(room.sign("ada", removal))


def test_topic_is_judged_at_the_records_directory_head(users: DirectoryBuilder, room: RoomBuilder) -> None:
    head, topic = users.directory.head, RoomTopic(key_epoch=1, ciphertext="A" * 40)
    users.revoke("cyd")
    with pytest.raises(ConstraintError, match="a former member has the room's key"):
        room.apply(room.sign("ada", topic))
    room.apply(room.sign("ada", topic, directory_head=head))
    assert room.state.encrypted_topic == topic


def test_archived_room_can_be_accepted_and_left_by_its_last_owner(room: RoomBuilder) -> None:
    room.apply(room.sign("bob", RoomLeave()))
    with pytest.raises(ConstraintError, match="the last owner"):
        room.apply(room.sign("ada", RoomLeave()))
    room.apply(room.sign("ada", RoomArchive()))
    room.accept("cyd")
    room.apply(room.sign("ada", RoomLeave()))
    assert room.state.roles == {user("cyd"): "member"}


@pytest.mark.parametrize("name", ["@bob,cyd", "@ada,eve", "@ada,dan"], ids=["others", "unknown", "revoked"])
def test_direct_room_names_its_creator_and_an_active_user(users: DirectoryBuilder, name: str) -> None:
    users.revoke("dan")
    with pytest.raises(ConstraintError, match="direct room"):
        RoomBuilder(users, name=name)


@pytest.mark.parametrize("name", ["@bob,ada", "@ada,ada", "@ada"])
def test_direct_room_names_two_handles_in_order(users: DirectoryBuilder, name: str) -> None:
    with pytest.raises(ConstraintError, match="not a valid direct room's"):
        RoomBuilder(users, name=name)


def test_direct_room_can_only_be_left(users: DirectoryBuilder) -> None:
    room = RoomBuilder(users, name="@ada,bob")
    demotion = RoomSetRole(user=user("bob"), role="reader")
    for change in (room.sign_remove("bob"), room.sign("ada", demotion), room.sign("ada", RoomArchive())):
        with pytest.raises(ConstraintError, match="members and roles are fixed"):
            room.apply(change)
    for member in list(room.state.roles):
        room.apply(room.sign(users.directory.handle_of(member), RoomLeave()))
    assert not room.state.roles


def test_signer_must_have_been_added_at_the_directory_head(users: DirectoryBuilder, room: RoomBuilder) -> None:
    head = users.directory.head
    users.admit("eve")
    with pytest.raises(UnknownUserError):
        room.apply(room.sign("eve", RoomLeave(), directory_head=head))


def test_nothing_follows_an_unknown_level(room: RoomBuilder) -> None:
    room.apply(room.sign("bob", LogUpgrade(level=MAX_LEVEL + 1)))
    with pytest.raises(UpgradeRequiredError, match="bob has raised the room 'plans'") as caught:
        room.accept("cyd")
    assert caught.value.extra == {"room": room.id, "name": "plans"}


def test_void_invitation_makes_a_rotation_due(users: DirectoryBuilder, room: RoomBuilder) -> None:
    state, directory = room.state, users.directory
    room.apply(room.sign("bob", RoomLeave()))
    room.apply(room.sign_rotate())
    head = directory.head
    assert state.open_invitations(directory) == {user("cyd"): PendingMember("member", user("bob"), 3)}
    assert state.key_recipients(directory) == {user("ada"), user("cyd")}
    assert not state.rotation_due(directory)
    users.revoke("bob")
    assert state.key_recipients(directory, head.sequence) == {user("ada"), user("cyd")}
    assert state.key_recipients(directory) == {user("ada")}
    assert state.rotation_due(directory)
    room.apply(room.sign("ada", RoomRetention()))
    assert not state.invitations
    assert state.rotation_due(directory)
    room.apply(room.sign_rotate())
    assert not state.rotation_due(directory)


def test_void_invitation_keeps_an_earlier_rotation_due(users: DirectoryBuilder, room: RoomBuilder) -> None:
    room.add("dan")
    room.apply(room.sign("bob", RoomLeave()))
    users.revoke("cyd")
    room.apply(room.sign_rotate())
    room.apply(room.sign("dan", RoomLeave()))
    users.revoke("bob")
    room.apply(room.sign("ada", RoomRetention()))
    assert room.state.rotation_due(users.directory)


def test_invitation_outlasts_a_record_from_before_the_revocation(users: DirectoryBuilder, room: RoomBuilder) -> None:
    users.admit("eve")
    head = users.directory.head
    users.revoke("bob")
    room.apply(room.sign("ada", RoomRetention(), directory_head=head))
    assert user("cyd") in room.state.invitations


def test_only_an_addition_needs_consent(users: DirectoryBuilder, room: RoomBuilder) -> None:
    assert not room.state.needs_consent(room.apply(room.sign_rotate(by="bob")), users.directory)


def test_changed_roles_and_former_members(room: RoomBuilder) -> None:
    state, (bob, cyd, dan) = room.state, map(user, ("bob", "cyd", "dan"))
    assert (state.changed_roles, state.departure_sequence(cyd)) == ({}, 3)
    assert [state.is_former_member(name) for name in (bob, cyd, dan)] == [False, True, False]
    assert state.role_at(dan, 3) is None
    room.add("dan")
    room.apply(room.sign_remove("dan"))
    assert state.changed_roles == {dan: None}
    room.apply(room.sign_add("dan", by="bob", role="reader"))
    for role in ("reader", "member"):
        room.apply(room.sign("ada", RoomSetRole(user=bob, role=role)))
    assert state.changed_roles == {bob: "member", dan: "reader"}


def test_who_sealed_the_current_key(room: RoomBuilder) -> None:
    names = ("ada", "bob", "dan")
    assert [room.state.sealed_by(user(name)) for name in names] == [user("ada"), None, None]
    room.apply(room.sign_rotate(by="bob"))
    assert [room.state.sealed_by(user(name)) for name in names] == [user("bob"), user("bob"), None]
    assert room.state.epoch.previous == link(room.key(2), room.state.epoch_ref(2), room.key(1))


def test_times_of_joining_and_of_losing_write_access(users: DirectoryBuilder, room: RoomBuilder) -> None:
    state, bob, cyd = room.state, user("bob"), user("cyd")
    changes: list[tuple[RoomRole, int | None]] = [("reader", 1), ("member", None), ("reader", 3)]
    for role, ended in changes:
        users.at += 1
        room.apply(room.sign("ada", RoomSetRole(user=bob, role=role)))
        assert state.write_access_ended_at(bob) == (ended and SIGNED_AT + ended)
    assert state.added_at == {user("ada"): SIGNED_AT, bob: SIGNED_AT}
    users.at += 1
    room.apply(room.sign("bob", RoomLeave()))
    room.apply(room.sign_add("bob", role="reader"))
    assert (state.added_at[bob], state.write_access_ended_at(bob)) == (SIGNED_AT + 4, SIGNED_AT + 3)
    assert state.write_access_ended_at(cyd) is None


def test_accepting_in_an_archived_room_restores_no_write_access(users: DirectoryBuilder, room: RoomBuilder) -> None:
    room.accept("cyd")
    room.apply(room.sign("cyd", RoomLeave()))
    room.apply(room.sign_add("cyd", by="bob"))
    users.at += 1
    room.apply(room.sign("ada", RoomArchive()))
    room.accept("cyd")
    assert room.state.write_access_ended_at(user("cyd")) == SIGNED_AT


def test_rekeyed_stranger_exposes_no_key() -> None:
    users = DirectoryBuilder()
    users.admit("bob")
    assert RoomBuilder(users).state.holder_revocations(users.directory) == []
