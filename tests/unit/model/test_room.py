"""The room reducer and its rules."""

from collections.abc import Callable

import pytest

from tests.support.builders import ANY_DIGEST, AT, Change, RoomStory, Story, identity, reduce_room, salt, user
from unibus.crypto.heads import EMPTY, Head
from unibus.errors import (
    ConstraintError,
    ForbiddenError,
    HeadConflictError,
    LogForkedError,
    MalformedRecordError,
    UnibusError,
    UnknownUserError,
    WrongBusError,
)
from unibus.model.bodies import (
    MOST_MEMBERS,
    Epoch,
    RoomAdd,
    RoomArchive,
    RoomCreate,
    RoomLeave,
    RoomRemove,
    RoomRename,
    RoomRetention,
    RoomRole,
    RoomRotate,
    RoomSetRole,
    Strict,
)
from unibus.model.records import read_record, room_log, write_record
from unibus.model.room import Room, check_sealed

Forge = Callable[[RoomStory], Change]


@pytest.fixture
def room() -> RoomStory:
    """Ada's room with Bob (member) and Rex (reader); Cyd and Dan are on the bus; Dan was removed; Eve was revoked."""
    story = Story()
    story.admit("bob", "cyd", "dan", "eve", "rex")
    room = RoomStory(story)
    room.add("bob", "dan", "eve")
    room.add("rex", role="reader")
    room.take(room.removal("dan"))
    story.revoke("eve")
    room.take(room.rotation())
    return room


def named(*names: str) -> set[str]:
    return {user(name) for name in names}


def forged(room: RoomStory, by: str, body: Strict, **changes: Head | str | None) -> Change:
    """Sign `body`, optionally overriding its bus, log, predecessor or directory head."""
    directory, after, bus, log = (
        changes.get("directory", room.story.directory.head),
        changes.get("after", room.state.head),
        changes.get("bus", room.story.bus),
        changes.get("log", room_log(room.id)),
    )
    assert isinstance(directory, Head | None)
    assert isinstance(after, Head)
    assert isinstance(bus, str)
    assert isinstance(log, str)
    return Change(write_record(identity(by).signing, bus, log, after, body, at=AT, directory=directory))


def rotate(room: RoomStory) -> RoomRotate:
    return RoomRotate(epoch=room.epoch(), sealed=ANY_DIGEST)


def epoch_with(room: RoomStory, **changes: object) -> Epoch:
    return Epoch.model_validate(room.epoch().model_dump() | changes)


def rotate_with(room: RoomStory, **changes: object) -> RoomRotate:
    return RoomRotate(epoch=epoch_with(room, **changes), sealed=ANY_DIGEST)


def test_roles_members_and_turns(room: RoomStory) -> None:
    state, directory = room.state, room.story.directory
    assert set(state.members(directory)) == named("ada", "bob", "rex")
    assert [state.may_write(user(name), directory) for name in ("ada", "bob", "rex", "cyd", "dan", "eve")] == [
        True,
        True,
        False,
        False,
        False,
        False,
    ]
    assert [state.role_at(user("dan"), n) for n in (0, 2, 3, 5, 6, 99)] == [None, None, "member", "member", None, None]
    assert state.role_at(user("rex"), 5) == "reader"
    assert [state.departure(user(name)) for name in ("bob", "cyd", "dan", "zoe")] == [0, 0, 6, 0]
    assert state.role(user("eve"), directory) is None
    assert [state.epoch_at(n) for n in (0, 1, 5, 6, 7, 8)] == [0, 1, 1, 2, 3, 3]


def test_each_epochs_key_goes_to_exactly_those_who_are_in(room: RoomStory) -> None:
    assert room.state.holders(1) == named("ada", "bob", "dan", "eve", "rex")
    assert room.state.holders(2) == named("ada", "bob", "eve", "rex")
    assert room.state.holders(3) == named("ada", "bob", "rex")
    assert room.state.holders() == room.state.holders(3)
    assert room.state.holders(0) == room.state.holders(4) == set()
    assert list(room.state.epochs) == [1, 2, 3]


def test_name_and_retention_are_the_last_that_were_given(room: RoomStory) -> None:
    kept = [RoomRetention(seconds=3600), RoomRetention(bytes=2**20)]
    for body in (RoomRename(name="first"), kept[0], RoomRename(name="last"), kept[1]):
        room.take(room.sign("ada", body))
    state = room.state
    assert (state.name, state.retention, state.retentions) == ("last", kept[1], kept)


def test_nobody_can_write_once_the_room_is_archived(room: RoomStory) -> None:
    assert room.state.may_write(user("bob"), room.story.directory)
    room.take(room.sign("ada", RoomArchive()))
    assert not room.state.may_write(user("bob"), room.story.directory)
    assert [room.state.could_write(user("bob"), n) for n in (1, 2, 7, 8, 9)] == [False, True, True, False, False]


def test_it_is_known_when_who_had_left_still_had_the_key(room: RoomStory) -> None:
    for _ in range(2):  # records 8 to 10, and 11 to 13
        room.add("cyd")
        room.take(room.sign("cyd", RoomLeave()))
        room.take(room.rotation())
    room.add("cyd")
    room.take(room.sign("cyd", RoomLeave()))
    room.add("cyd")  # rejoins within the same epoch
    assert not room.state.rotation_due(room.story.directory)
    assert [n for n in range(18) if room.state.left_with_key(n)] == [9, 12, 15]


def test_whose_revocation_came_first_is_known_of_each_time_at_which_they_had_the_key() -> None:
    story = Story()
    story.admit("bob", "cyd")
    room = RoomStory(story)
    room.add("bob", "cyd")
    for _ in range(2):
        room.take(room.removal("cyd"))
        room.add("cyd")
    story.revoke("cyd")
    story.revoke("bob")
    room.take(room.rotation())
    assert [user("cyd") in room.state.holders(epoch) for epoch in (1, 2, 3, 4)] == [True, True, True, False]
    cyds, bobs = (story.directory.users[user(name)].revoked for name in ("cyd", "bob"))
    assert room.state.revocations(story.directory) == [
        *((2, bobs), (3, cyds)),
        *((4, bobs), (5, cyds)),
        *((6, bobs), (7, cyds)),
        (8, None),
    ]


REFUSED: list[tuple[str, Forge, type[UnibusError]]] = [
    ("a member adds", lambda r: r.addition("cyd", by="bob"), ForbiddenError),
    ("a reader adds", lambda r: r.addition("cyd", by="rex"), ForbiddenError),
    ("a user adds themselves", lambda r: r.addition("cyd", by="cyd"), ForbiddenError),
    ("a removed member adds themselves", lambda r: r.addition("dan", by="dan"), ForbiddenError),
    ("a member removes another", lambda r: r.removal("rex", by="bob"), ForbiddenError),
    ("a member removes the owner", lambda r: r.removal("ada", by="bob"), ForbiddenError),
    ("a reader starts an epoch", lambda r: r.rotation(by="rex"), ForbiddenError),
    ("a removed member starts an epoch", lambda r: r.rotation(by="dan"), ForbiddenError),
    ("an unknown user starts an epoch", lambda r: r.rotation(by="zoe"), UnknownUserError),
    ("a revoked member starts an epoch", lambda r: r.rotation(by="eve"), UnknownUserError),
    (
        "a revoked member goes back before the revocation",
        lambda r: r.rotation(by="eve", knows=r.story.directory.head_at(6)),
        ConstraintError,
    ),
    ("a member twice", lambda r: r.addition("bob"), ConstraintError),
    ("an unknown user is added", lambda r: r.addition("zoe"), ConstraintError),
    ("a non-member is removed", lambda r: r.removal("cyd"), ConstraintError),
    ("a removed member is removed again", lambda r: r.removal("dan"), ConstraintError),
    ("an owner removes themselves", lambda r: r.removal("ada"), ConstraintError),
    ("the creation again", lambda r: r.created, HeadConflictError),
    (
        "a second creation",
        lambda r: r.sign(
            "ada", RoomCreate(name="plans", salt=salt("plans"), history="shared", epoch=r.epoch(), sealed=ANY_DIGEST)
        ),
        ConstraintError,
    ),
    ("no directory head", lambda r: forged(r, "bob", rotate(r), directory=None), MalformedRecordError),
    ("a made-up directory head", lambda r: forged(r, "bob", rotate(r), directory=Head(7, bytes(32))), LogForkedError),
    ("a future directory head", lambda r: forged(r, "bob", rotate(r), directory=Head(8, bytes(32))), LogForkedError),
    ("an older directory head", lambda r: r.rotation(by="bob", knows=r.story.directory.head_at(6)), ConstraintError),
    ("another bus", lambda r: forged(r, "bob", rotate(r), bus=ANY_DIGEST), WrongBusError),
    ("another room", lambda r: forged(r, "bob", rotate(r), log=room_log("a" * 26)), MalformedRecordError),
    ("another predecessor", lambda r: forged(r, "bob", rotate(r), after=Head(7, bytes(32))), HeadConflictError),
    ("a gap", lambda r: forged(r, "bob", rotate(r), after=Head(8, bytes(32))), HeadConflictError),
    ("a second first record", lambda r: forged(r, "bob", rotate(r), after=EMPTY), HeadConflictError),
    ("the same epoch again", lambda r: forged(r, "bob", rotate_with(r, number=3)), ConstraintError),
    ("a skipped epoch", lambda r: forged(r, "bob", rotate_with(r, number=5)), ConstraintError),
    (
        "a skipped epoch for a newcomer",
        lambda r: forged(
            r, "ada", RoomAdd(user=user("cyd"), role="member", epoch=epoch_with(r, number=5), sealed=ANY_DIGEST)
        ),
        ConstraintError,
    ),
    (
        "a skipped epoch at a removal",
        lambda r: forged(r, "ada", RoomRemove(user=user("bob"), epoch=epoch_with(r, number=5), sealed=ANY_DIGEST)),
        ConstraintError,
    ),
    (
        "a role that is held already",
        lambda r: r.sign("ada", RoomSetRole(user=user("bob"), role="member")),
        ConstraintError,
    ),
    (
        "a role for a non-member",
        lambda r: r.sign("ada", RoomSetRole(user=user("cyd"), role="member")),
        ConstraintError,
    ),
    ("oneself as successor", lambda r: r.sign("ada", RoomLeave(successor=user("ada"))), ConstraintError),
    ("a successor who was revoked", lambda r: r.sign("ada", RoomLeave(successor=user("eve"))), ConstraintError),
    (
        "no link in a room with shared history",
        lambda r: forged(r, "bob", rotate_with(r, previous=None)),
        ConstraintError,
    ),
    ("a directory record", lambda r: Change(r.story.revocation("bob")), MalformedRecordError),
]


@pytest.mark.parametrize(("forge", "error"), [row[1:] for row in REFUSED], ids=[row[0] for row in REFUSED])
def test_refused_and_nothing_changed(room: RoomStory, forge: Forge, error: type[UnibusError]) -> None:
    record = read_record(forge(room).raw)
    directory = room.story.directory
    before = vars(reduce_room(room.story.bus, room.id, map(read_record, room.records), directory))
    with pytest.raises(UnibusError) as caught:
        room.state.check(record, directory)
    assert type(caught.value) is error
    assert vars(room.state) == before


def test_nobody_can_make_another_room_of_the_same_id(room: RoomStory) -> None:
    body = RoomCreate(
        name="plans",
        salt=salt("plans"),
        history="shared",
        epoch=Epoch(number=1, commitment=ANY_DIGEST),
        sealed=ANY_DIGEST,
    )
    record = read_record(forged(room, "bob", body, after=EMPTY).raw)
    with pytest.raises(ConstraintError, match="id does not match its creator"):
        Room(room.story.bus, room.id).check(record, room.story.directory)


def test_who_goes_makes_no_key_for_those_who_stay(room: RoomStory) -> None:
    room.take(room.sign("ada", RoomSetRole(user=user("bob"), role="owner")))
    for name in ("ada", "bob"):
        record = read_record(room.removal(name, by=name).raw)
        with pytest.raises(ConstraintError, match="cannot remove yourself"):
            room.state.check(record, room.story.directory)
    room.take(room.sign("ada", RoomLeave()))
    assert room.state.rotation_due(room.story.directory)


def test_a_room_begins_with_its_first_epoch(room: RoomStory) -> None:
    body = read_record(room.created.raw).body
    assert isinstance(body, RoomCreate)
    for changes in ({"number": 2}, {"previous": "A" * 64}):
        epoch = Epoch.model_validate(body.epoch.model_dump() | changes)
        record = read_record(forged(room, "ada", body.model_copy(update={"epoch": epoch}), after=EMPTY).raw)
        with pytest.raises(ConstraintError, match="epoch"):
            Room(room.story.bus, room.id).check(record, room.story.directory)


def test_a_room_whose_name_would_mislead_is_not_made(room: RoomStory) -> None:
    with pytest.raises(ConstraintError, match="room name"):
        RoomStory(room.story, name="pay\u202eslooc")


def test_a_room_begins_with_its_creation(room: RoomStory) -> None:
    with pytest.raises(ConstraintError, match="must start with"):
        Room(room.story.bus, room.id).check(
            read_record(forged(room, "ada", rotate(room), after=EMPTY).raw), room.story.directory
        )


def test_history_since_join_rekeys_for_each_newcomer_and_links_nothing() -> None:
    story = Story()
    story.admit("bob")
    room = RoomStory(story, history="since-join")
    with pytest.raises(ConstraintError, match="must start a new epoch"):
        room.take(room.sign("ada", RoomAdd(user=user("bob"), role="member", sealed=ANY_DIGEST)))
    with pytest.raises(ConstraintError, match="must link"):
        room.take(forged(room, "ada", rotate_with(room, previous="A" * 64)))
    room.add("bob")
    assert room.state.holders(1) == named("ada")
    assert room.state.holders(2) == named("ada", "bob")
    assert room.state.epochs[2].previous is None


def test_a_revocation_makes_a_rotation_due_until_it_is_done(room: RoomStory) -> None:
    story, state = room.story, room.state
    assert not state.rotation_due(story.directory)
    story.revoke("bob")
    assert state.rotation_due(story.directory)
    assert not state.may_write(user("bob"), story.directory)
    room.add("cyd")
    assert state.rotation_due(story.directory)
    room.take(room.rotation(by="cyd"))
    assert not state.rotation_due(story.directory)
    assert state.holders() == named("ada", "cyd", "rex")


def test_a_revoked_owner_is_shut_out_by_the_first_record_that_knows() -> None:
    # Eve owned the room and was revoked. With the server's help, she signs against the earlier directory head.
    story = Story()
    story.admit("bob", "eve", "mal")
    room = RoomStory(story, "eve")
    room.take(room.addition("bob", by="eve", role="owner"))
    before = story.directory.head
    story.revoke("eve")
    backdated = room.addition("mal", by="eve", knows=before)
    room.state.check(read_record(backdated.raw), story.directory)
    assert room.state.rotation_due(story.directory)

    room.take(room.rotation(by="bob"))
    for late in (room.addition("mal", by="eve", knows=before), room.rotation(by="eve", knows=before), backdated):
        with pytest.raises((ConstraintError, HeadConflictError)):
            room.state.check(read_record(late.raw), story.directory)
    assert room.state.holders() == named("bob")


def test_an_epoch_made_before_a_revocation_was_known_is_due_again() -> None:
    story = Story()
    story.admit("bob", "eve")
    room = RoomStory(story)
    room.add("bob", "eve")
    before = story.directory.head
    story.revoke("eve")
    room.take(room.rotation(by="bob", knows=before))
    assert user("eve") in room.state.holders()
    assert room.state.rotation_due(story.directory)


def test_who_was_revoked_can_be_taken_out_but_not_let_in(room: RoomStory) -> None:
    room.story.revoke("cyd")
    with pytest.raises(ConstraintError, match="not on the bus"):
        room.take(room.addition("cyd"))
    room.take(room.removal("eve"))
    assert user("eve") not in room.state.roles


def test_a_room_keeps_an_owner_who_is_on_the_bus() -> None:
    story = Story()
    story.admit("bob", "cyd")
    room = RoomStory(story)
    room.take(room.addition("bob", role="owner"))
    story.admit("eve", role="admin")
    story.revoke("bob")
    for body, why in ((RoomLeave(), "name a successor"), (RoomSetRole(user=user("ada"), role="member"), "one owner")):
        with pytest.raises(ConstraintError, match=why):
            room.take(room.sign("ada", body))


@pytest.mark.parametrize("role", ["reader", "member"])
def test_who_is_no_owner_may_leave_a_room_that_has_none(role: RoomRole) -> None:
    story = Story()
    story.admit("bob", "eve")
    room = RoomStory(story, "eve")
    room.take(room.addition("bob", by="eve", role=role))
    story.revoke("eve")
    room.take(room.sign("bob", RoomLeave()))
    assert user("bob") not in room.state.roles


def test_a_member_may_take_over_a_room_that_has_no_owner_and_do_nothing_else() -> None:
    story = Story()
    story.admit("bob", "cyd", "eve", "rex")
    room = RoomStory(story, "eve")
    for name in ("bob", "cyd"):
        room.take(room.addition(name, by="eve"))
    room.take(room.addition("rex", by="eve", role="reader"))

    def role(of: str, new: RoomRole, by: str) -> Change:
        return room.sign(by, RoomSetRole(user=user(of), role=new))

    with pytest.raises(ForbiddenError, match="only an owner"):
        room.take(role("bob", "owner", "bob"))
    story.revoke("eve")
    for change in (
        role("cyd", "owner", "bob"),
        role("bob", "reader", "bob"),
        role("rex", "owner", "rex"),
        role("ada", "owner", "ada"),
    ):
        with pytest.raises(ForbiddenError):
            room.take(change)
    room.take(role("bob", "owner", "bob"))
    with pytest.raises(ForbiddenError, match="only an owner"):
        room.take(role("cyd", "owner", "cyd"))


def test_a_removed_member_may_come_back_and_reads_under_the_new_key(room: RoomStory) -> None:
    room.add("dan")
    assert room.state.role_at(user("dan"), 8) == "member"
    assert room.state.role_at(user("dan"), 7) is None
    assert user("dan") in room.state.holders()
    assert user("dan") not in room.state.holders(2)


def test_sealed_keys_are_exactly_the_recipients(room: RoomStory) -> None:
    directory = room.story.directory
    change = room.removal("rex")
    record = read_record(change.raw)
    assert room.state.recipients(record, directory) == named("ada", "bob")
    check_sealed(room.state, record, change.sealed, directory)
    for sealed, amiss in (
        ({**change.sealed, user("rex"): b""}, "rex"),
        ({**change.sealed, user("dan"): b""}, "dan"),
        ({user("ada"): b""}, "bob"),
        ({}, "ada"),
    ):
        with pytest.raises(ConstraintError, match=amiss):
            check_sealed(room.state, record, sealed, directory)
    assert room.state.recipients(read_record(room.addition("cyd").raw), directory) == named("cyd")
    with_epoch = room.addition("cyd", rekey=True)
    assert room.state.recipients(read_record(with_epoch.raw), directory) == named("ada", "bob", "rex", "cyd")


@pytest.mark.parametrize("lost", range(6))
def test_a_log_with_a_record_left_out_does_not_reduce(room: RoomStory, lost: int) -> None:
    kept = [raw for place, raw in enumerate(room.records) if place != lost]
    with pytest.raises((HeadConflictError, ConstraintError)):
        reduce_room(room.story.bus, room.id, map(read_record, kept), room.story.directory)


def test_a_room_takes_no_more_members_than_a_key_can_be_sealed_to(room: RoomStory) -> None:
    roles = room.state.roles
    roles |= dict.fromkeys(map(str, range(MOST_MEMBERS - 1 - len(roles))), "reader")
    room.add("cyd")
    with pytest.raises(ConstraintError, match="at most 10,000 members"):
        room.add("dan")
