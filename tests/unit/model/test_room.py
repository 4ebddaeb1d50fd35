"""`VerifiedRoom` and its rules."""

from collections.abc import Callable

import pytest

from tests.support.builders import (
    ANY_DIGEST,
    SIGNED_AT,
    DirectoryBuilder,
    RoomBuilder,
    SignedChange,
    first_identity,
    identity,
    move_to_device,
    reduce_room,
    salt,
    user,
)
from tests.support.caching import build_once
from unibus._errors import HeadConflictError, LogForkedError, MalformedRecordError, WrongBusError
from unibus.crypto.heads import EMPTY_HEAD, Head
from unibus.errors import ConstraintError, ForbiddenError, UnibusError, UnknownUserError
from unibus.model.bodies import (
    MAX_ROOM_MEMBERS,
    Epoch,
    RoomAdd,
    RoomArchive,
    RoomCreate,
    RoomLeave,
    RoomRemove,
    RoomRetention,
    RoomRole,
    RoomRotate,
    RoomSetRole,
    StrictModel,
)
from unibus.model.records import read_record, room_log, write_record
from unibus.model.room import VerifiedRoom, check_recipients

Forge = Callable[[RoomBuilder], SignedChange]


@pytest.fixture
@build_once
def room() -> RoomBuilder:
    """Ada's room with Bob (member) and Rex (reader); Cyd and Dan are on the bus; Dan was removed; Eve was revoked."""
    dir_builder = DirectoryBuilder()
    dir_builder.admit("bob", "cyd", "dan", "eve", "rex")
    room = RoomBuilder(dir_builder)
    room.add("bob", "dan", "eve")
    room.add("rex", role="reader")
    room.apply(room.sign_remove("dan"))
    dir_builder.revoke("eve")
    room.apply(room.sign_rotate())
    return room


def user_ids(*names: str) -> set[str]:
    return {user(name) for name in names}


def forged(room: RoomBuilder, by: str, body: StrictModel, **changes: Head | str | None) -> SignedChange:
    """Sign `body`, optionally overriding its bus, log, predecessor or directory head."""
    directory, after, bus, log = (
        changes.get("directory", room.builder.directory.head),
        changes.get("after", room.state.head),
        changes.get("bus", room.builder.bus),
        changes.get("log", room_log(room.id)),
    )
    assert isinstance(directory, Head | None)
    assert isinstance(after, Head)
    assert isinstance(bus, str)
    assert isinstance(log, str)
    return SignedChange(write_record(identity(by).signing, bus, log, after, body, at=SIGNED_AT, directory=directory))


def rotate(room: RoomBuilder) -> RoomRotate:
    return RoomRotate(epoch=room.epoch(), sealed=ANY_DIGEST)


def epoch_with(room: RoomBuilder, **changes: object) -> Epoch:
    return Epoch.model_validate(room.epoch().model_dump() | changes)


def rotate_with(room: RoomBuilder, **changes: object) -> RoomRotate:
    return RoomRotate(epoch=epoch_with(room, **changes), sealed=ANY_DIGEST)


def test_roles_and_history(room: RoomBuilder) -> None:
    state, directory = room.state, room.builder.directory
    assert set(state.members(directory)) == user_ids("ada", "bob", "rex")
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
    assert [state.departure_sequence(user(name)) for name in ("bob", "cyd", "dan", "zoe")] == [0, 0, 6, 0]
    assert state.role(user("eve"), directory) is None
    assert [state.epoch_at(n) for n in (0, 1, 5, 6, 7, 8)] == [0, 1, 1, 2, 3, 3]


def test_key_holders_per_epoch(room: RoomBuilder) -> None:
    assert room.state.holders(1) == user_ids("ada", "bob", "dan", "eve", "rex")
    assert room.state.holders(2) == user_ids("ada", "bob", "eve", "rex")
    assert room.state.holders(3) == user_ids("ada", "bob", "rex")
    assert room.state.holders() == room.state.holders(3)
    assert room.state.holders(0) == room.state.holders(4) == set()
    assert list(room.state.epochs) == [1, 2, 3]


def test_latest_retention_applies(room: RoomBuilder) -> None:
    policies = [RoomRetention(seconds=3600), RoomRetention(bytes=2**20)]
    for body in policies:
        room.apply(room.sign("ada", body))
    state = room.state
    assert (state.retention, state.retentions) == (policies[1], policies)


def test_archived_room_is_read_only(room: RoomBuilder) -> None:
    assert room.state.may_write(user("bob"), room.builder.directory)
    room.apply(room.sign("ada", RoomArchive()))
    assert not room.state.may_write(user("bob"), room.builder.directory)
    assert [room.state.could_write(user("bob"), n) for n in (1, 2, 7, 8, 9)] == [False, True, True, False, False]


def test_left_with_key(room: RoomBuilder) -> None:
    for _ in range(2):  # records 8 to 10, and 11 to 13
        room.add("cyd")
        room.apply(room.sign("cyd", RoomLeave()))
        room.apply(room.sign_rotate())
    room.add("cyd")
    room.apply(room.sign("cyd", RoomLeave()))
    room.add("cyd")  # rejoins within the same epoch
    assert not room.state.rotation_due(room.builder.directory)
    assert [n for n in range(18) if room.state.leaver_held_key(n)] == [9, 12, 15]


def test_revocations_of_key_holders() -> None:
    dir_builder = DirectoryBuilder()
    dir_builder.admit("bob", "cyd")
    room = RoomBuilder(dir_builder)
    room.add("bob", "cyd")
    for _ in range(2):
        room.apply(room.sign_remove("cyd"))
        room.add("cyd")
    dir_builder.revoke("cyd")
    dir_builder.revoke("bob")
    room.apply(room.sign_rotate())
    assert [user("cyd") in room.state.holders(epoch) for epoch in (1, 2, 3, 4)] == [True, True, True, False]
    cyd_revocation, bob_revocation = (dir_builder.directory.users[user(name)].revoked for name in ("cyd", "bob"))
    assert room.state.holder_revocations(dir_builder.directory) == [
        *((2, bob_revocation), (3, cyd_revocation)),
        *((4, bob_revocation), (5, cyd_revocation)),
        *((6, bob_revocation), (7, cyd_revocation)),
        (8, None),
    ]


REJECTED: list[tuple[str, Forge, type[UnibusError]]] = [
    ("a member adds", lambda r: r.sign_add("cyd", by="bob"), ForbiddenError),
    ("a reader adds", lambda r: r.sign_add("cyd", by="rex"), ForbiddenError),
    ("a user adds themselves", lambda r: r.sign_add("cyd", by="cyd"), ForbiddenError),
    ("a removed member adds themselves", lambda r: r.sign_add("dan", by="dan"), ForbiddenError),
    ("a member removes another", lambda r: r.sign_remove("rex", by="bob"), ForbiddenError),
    ("a member removes the owner", lambda r: r.sign_remove("ada", by="bob"), ForbiddenError),
    ("a reader starts an epoch", lambda r: r.sign_rotate(by="rex"), ForbiddenError),
    ("a removed member starts an epoch", lambda r: r.sign_rotate(by="dan"), ForbiddenError),
    ("an unknown user starts an epoch", lambda r: r.sign_rotate(by="zoe"), UnknownUserError),
    ("a revoked member starts an epoch", lambda r: r.sign_rotate(by="eve"), UnknownUserError),
    (
        "a revoked member goes back before the revocation",
        lambda r: r.sign_rotate(by="eve", directory_head=r.builder.directory.head_at(6)),
        ConstraintError,
    ),
    ("a member twice", lambda r: r.sign_add("bob"), ConstraintError),
    ("an unknown user is added", lambda r: r.sign_add("zoe"), ConstraintError),
    ("a non-member is removed", lambda r: r.sign_remove("cyd"), ConstraintError),
    ("a removed member is removed again", lambda r: r.sign_remove("dan"), ConstraintError),
    ("an owner removes themselves", lambda r: r.sign_remove("ada"), ConstraintError),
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
    (
        "an older directory head",
        lambda r: r.sign_rotate(by="bob", directory_head=r.builder.directory.head_at(6)),
        ConstraintError,
    ),
    ("another bus", lambda r: forged(r, "bob", rotate(r), bus=ANY_DIGEST), WrongBusError),
    ("another room", lambda r: forged(r, "bob", rotate(r), log=room_log("a" * 26)), MalformedRecordError),
    ("another predecessor", lambda r: forged(r, "bob", rotate(r), after=Head(7, bytes(32))), HeadConflictError),
    ("a gap", lambda r: forged(r, "bob", rotate(r), after=Head(8, bytes(32))), HeadConflictError),
    ("a second first record", lambda r: forged(r, "bob", rotate(r), after=EMPTY_HEAD), HeadConflictError),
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
    ("a directory record", lambda r: SignedChange(r.builder.sign_revoke("bob")), MalformedRecordError),
]


@pytest.mark.parametrize(("forge", "error"), [row[1:] for row in REJECTED], ids=[row[0] for row in REJECTED])
def test_rejected_record_changes_nothing(room: RoomBuilder, forge: Forge, error: type[UnibusError]) -> None:
    record = read_record(forge(room).raw)
    directory = room.builder.directory
    before = vars(reduce_room(room.builder.bus, room.id, map(read_record, room.records), directory))
    with pytest.raises(UnibusError) as caught:
        room.state.check(record, directory)
    assert type(caught.value) is error
    assert vars(room.state) == before


def test_room_id_cannot_be_hijacked(room: RoomBuilder) -> None:
    body = RoomCreate(
        name="plans",
        salt=salt("plans"),
        history="shared",
        epoch=Epoch(number=1, commitment=ANY_DIGEST),
        sealed=ANY_DIGEST,
    )
    record = read_record(forged(room, "bob", body, after=EMPTY_HEAD).raw)
    with pytest.raises(ConstraintError, match="id does not match its creator"):
        VerifiedRoom(room.builder.bus, room.id).check(record, room.builder.directory)


def test_self_removal_is_rejected(room: RoomBuilder) -> None:
    room.apply(room.sign("ada", RoomSetRole(user=user("bob"), role="owner")))
    for name in ("ada", "bob"):
        record = read_record(room.sign_remove(name, by=name).raw)
        with pytest.raises(ConstraintError, match="cannot remove yourself"):
            room.state.check(record, room.builder.directory)
    room.apply(room.sign("ada", RoomLeave()))
    assert room.state.rotation_due(room.builder.directory)


def test_first_epoch_must_be_one_and_unlinked(room: RoomBuilder) -> None:
    body = read_record(room.created.raw).body
    assert isinstance(body, RoomCreate)
    for changes in ({"number": 2}, {"previous": "A" * 64}):
        epoch = Epoch.model_validate(body.epoch.model_dump() | changes)
        record = read_record(forged(room, "ada", body.model_copy(update={"epoch": epoch}), after=EMPTY_HEAD).raw)
        with pytest.raises(ConstraintError, match="epoch"):
            VerifiedRoom(room.builder.bus, room.id).check(record, room.builder.directory)


def test_misleading_name_is_rejected(room: RoomBuilder) -> None:
    with pytest.raises(ConstraintError, match="room name"):
        RoomBuilder(room.builder, name="pay\u202eslooc")


def test_log_must_start_with_create(room: RoomBuilder) -> None:
    with pytest.raises(ConstraintError, match="must start with"):
        VerifiedRoom(room.builder.bus, room.id).check(
            read_record(forged(room, "ada", rotate(room), after=EMPTY_HEAD).raw), room.builder.directory
        )


def test_since_join_rotates_without_links() -> None:
    dir_builder = DirectoryBuilder()
    dir_builder.admit("bob")
    room = RoomBuilder(dir_builder, history="since-join")
    with pytest.raises(ConstraintError, match="must start a new epoch"):
        room.apply(room.sign("ada", RoomAdd(user=user("bob"), role="member", sealed=ANY_DIGEST)))
    with pytest.raises(ConstraintError, match="must link"):
        room.apply(forged(room, "ada", rotate_with(room, previous="A" * 64)))
    room.add("bob")
    assert room.state.holders(1) == user_ids("ada")
    assert room.state.holders(2) == user_ids("ada", "bob")
    assert room.state.epochs[2].previous is None


def test_revocation_requires_rotation(room: RoomBuilder) -> None:
    dir_builder, state = room.builder, room.state
    assert not state.rotation_due(dir_builder.directory)
    dir_builder.revoke("bob")
    assert state.rotation_due(dir_builder.directory)
    assert not state.may_write(user("bob"), dir_builder.directory)
    room.add("cyd")
    assert state.rotation_due(dir_builder.directory)
    room.apply(room.sign_rotate(by="cyd"))
    assert not state.rotation_due(dir_builder.directory)
    assert state.holders() == user_ids("ada", "cyd", "rex")


def test_revoked_owner_is_locked_out_by_next_record() -> None:
    # Eve owned the room and was revoked. With the server's help, she signs against the earlier directory head.
    dir_builder = DirectoryBuilder()
    dir_builder.admit("bob", "eve", "mal")
    room = RoomBuilder(dir_builder, "eve")
    room.apply(room.sign_add("bob", by="eve", role="owner"))
    room.accept("bob")
    before = dir_builder.directory.head
    dir_builder.revoke("eve")
    backdated = room.sign_add("mal", by="eve", directory_head=before)
    room.state.check(read_record(backdated.raw), dir_builder.directory)
    assert room.state.rotation_due(dir_builder.directory)

    room.apply(room.sign_rotate(by="bob"))
    for late in (
        room.sign_add("mal", by="eve", directory_head=before),
        room.sign_rotate(by="eve", directory_head=before),
        backdated,
    ):
        with pytest.raises((ConstraintError, HeadConflictError)):
            room.state.check(read_record(late.raw), dir_builder.directory)
    assert room.state.holders() == user_ids("bob")


def test_rotation_with_stale_directory_is_insufficient() -> None:
    dir_builder = DirectoryBuilder()
    dir_builder.admit("bob", "eve")
    room = RoomBuilder(dir_builder)
    room.add("bob", "eve")
    before = dir_builder.directory.head
    dir_builder.revoke("eve")
    room.apply(room.sign_rotate(by="bob", directory_head=before))
    assert user("eve") in room.state.holders()
    assert room.state.rotation_due(dir_builder.directory)


def test_revoked_user_can_be_removed_but_not_added(room: RoomBuilder) -> None:
    room.builder.revoke("cyd")
    with pytest.raises(ConstraintError, match="not on the bus"):
        room.apply(room.sign_add("cyd"))
    room.apply(room.sign_remove("eve"))
    assert user("eve") not in room.state.roles


def test_last_active_owner_must_remain() -> None:
    dir_builder = DirectoryBuilder()
    dir_builder.admit("bob", "cyd")
    room = RoomBuilder(dir_builder)
    room.apply(room.sign_add("bob", role="owner"))
    dir_builder.admit("eve", role="admin")
    dir_builder.revoke("bob")
    for body, message in (
        (RoomLeave(), "name a successor"),
        (RoomSetRole(user=user("ada"), role="member"), "one owner"),
    ):
        with pytest.raises(ConstraintError, match=message):
            room.apply(room.sign("ada", body))


@pytest.mark.parametrize("role", ["reader", "member"])
def test_can_leave_ownerless_room(role: RoomRole) -> None:
    dir_builder = DirectoryBuilder()
    dir_builder.admit("bob", "eve")
    room = RoomBuilder(dir_builder, "eve")
    room.apply(room.sign_add("bob", by="eve", role=role))
    room.accept("bob")
    dir_builder.revoke("eve")
    room.apply(room.sign("bob", RoomLeave()))
    assert user("bob") not in room.state.roles


def test_member_can_take_over_ownerless_room() -> None:
    dir_builder = DirectoryBuilder()
    dir_builder.admit("bob", "cyd", "eve", "rex")
    room = RoomBuilder(dir_builder, "eve")
    for name in ("bob", "cyd"):
        room.apply(room.sign_add(name, by="eve"))
    room.apply(room.sign_add("rex", by="eve", role="reader"))
    room.accept("bob", "cyd", "rex")

    def role(target: str, new: RoomRole, by: str) -> SignedChange:
        return room.sign(by, RoomSetRole(user=user(target), role=new))

    with pytest.raises(ForbiddenError, match="only an owner"):
        room.apply(role("bob", "owner", "bob"))
    dir_builder.revoke("eve")
    for change in (
        role("cyd", "owner", "bob"),
        role("bob", "reader", "bob"),
        role("rex", "owner", "rex"),
        role("ada", "owner", "ada"),
    ):
        with pytest.raises(ForbiddenError):
            room.apply(change)
    room.apply(role("bob", "owner", "bob"))
    with pytest.raises(ForbiddenError, match="only an owner"):
        room.apply(role("cyd", "owner", "cyd"))


def test_removed_member_can_be_added_again(room: RoomBuilder) -> None:
    room.add("dan")
    assert room.state.role_at(user("dan"), 8) == "member"
    assert room.state.role_at(user("dan"), 7) is None
    assert user("dan") in room.state.holders()
    assert user("dan") not in room.state.holders(2)


def test_sealed_keys_must_match_recipients(room: RoomBuilder) -> None:
    directory = room.builder.directory
    change = room.sign_remove("rex")
    record = read_record(change.raw)
    assert room.state.recipients(record, directory) == user_ids("ada", "bob")
    check_recipients(room.state, record, change.sealed, directory)
    for sealed, handle in (
        ({**change.sealed, user("rex"): b""}, "rex"),
        ({**change.sealed, user("dan"): b""}, "dan"),
        ({user("ada"): b""}, "bob"),
        ({}, "ada"),
    ):
        with pytest.raises(ConstraintError, match=handle):
            check_recipients(room.state, record, sealed, directory)
    assert room.state.recipients(read_record(room.sign_add("cyd").raw), directory) == user_ids("cyd")
    with_epoch = room.sign_add("cyd", rekey=True)
    assert room.state.recipients(read_record(with_epoch.raw), directory) == user_ids("ada", "bob", "rex", "cyd")


@pytest.mark.parametrize("omitted", range(6))
def test_missing_record_is_detected(room: RoomBuilder, omitted: int) -> None:
    records = [raw for index, raw in enumerate(room.records) if index != omitted]
    with pytest.raises((HeadConflictError, ConstraintError)):
        reduce_room(room.builder.bus, room.id, map(read_record, records), room.builder.directory)


def test_member_limit(room: RoomBuilder) -> None:
    roles = room.state.roles
    roles |= dict.fromkeys(map(str, range(MAX_ROOM_MEMBERS - 1 - len(roles))), "reader")
    room.add("cyd")
    with pytest.raises(ConstraintError, match="at most 500 members"):
        room.add("dan")


def test_holder_revocations_include_replaced_user_keys() -> None:
    builder = DirectoryBuilder(single_device=True)
    builder.admit("bob", "cyd", "dan", "eve")
    room = RoomBuilder(builder)
    room.add("bob", "cyd")
    for names, added in ((("bob", "dan", "cyd"), "dan"), (("eve", "ada"), "eve")):
        for name in names:
            for signer, body in move_to_device(builder.bus, first_identity(name), identity(name)):
                builder.apply(builder.sign_with(signer, body))
        room.apply(room.sign_rotate())
        room.add(added)

    directory, revocations = builder.directory, room.state.holder_revocations(builder.directory)
    assert {revoked for _, revoked in revocations} == {8, 20, None}  # bob's new key, then ada's
    for sequence in range(1, room.state.head.sequence + 1):
        first = [None, *(revoked for start, revoked in revocations if start <= sequence)][-1]
        for through in range(directory.head.sequence + 1):
            assert (first is not None and first <= through) == room.state.holder_has_rekeyed(
                directory, sequence, through
            )
