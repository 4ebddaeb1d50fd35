"""`Directory` and its rules."""

from collections.abc import Callable

import pytest

from tests.support.builders import (
    ANY_DIGEST,
    SIGNED_AT,
    DirectoryBuilder,
    RoomBuilder,
    first_identity,
    salt,
    user,
)
from unibus._errors import HeadConflictError, MalformedRecordError, WrongBusError
from unibus.crypto.encoding import b64u
from unibus.crypto.heads import EMPTY_HEAD, Head
from unibus.errors import ConstraintError, ForbiddenError, UnibusError, UnknownUserError
from unibus.model.bodies import BusCreate, UserAdmit, UserRevoke
from unibus.model.directory import Directory, reduce_directory
from unibus.model.records import DIRECTORY, read_record, write_record


def genesis(by: str, card_of: str) -> bytes:
    body = BusCreate(handle="ada", card=first_identity(card_of).card(), salt=salt("x"))
    return write_record(first_identity(by).signing, None, DIRECTORY, EMPTY_HEAD, body, at=SIGNED_AT)


@pytest.fixture
def dir_builder() -> DirectoryBuilder:
    """A bus of Ada (admin), Bob and Cyd, from which Dan was revoked by record 5."""
    dir_builder = DirectoryBuilder(single_device=True)
    dir_builder.admit("bob", "cyd", "dan")
    dir_builder.revoke("dan")
    return dir_builder


def test_genesis_creates_bus_and_admin() -> None:
    dir_builder = DirectoryBuilder(single_device=True)
    assert dir_builder.bus == dir_builder.directory.head.hash
    assert dir_builder.directory.is_admin(user("ada"))
    assert dir_builder.directory.by_handle("ada") == dir_builder.directory.users[user("ada")]
    assert dir_builder.directory.users[user("ada")].card_key == first_identity("ada").sealing.public


def test_genesis_must_be_signed_by_card_owner() -> None:
    with pytest.raises(ForbiddenError, match="whose keys it contains"):
        Directory().check(read_record(genesis("eve", "ada")))


def test_user_history(dir_builder: DirectoryBuilder) -> None:
    directory = dir_builder.directory
    assert [directory.handle_of(name) for name in directory.users if directory.is_active(name)] == ["ada", "bob", "cyd"]
    assert directory.last_revocation == 5
    assert [directory.active_at(user("dan"), sequence) for sequence in range(7)] == [False] * 4 + [True] + [False] * 2
    assert directory.users[user("dan")].revoked == directory.devices[first_identity("dan").device].revoked == 5
    assert not directory.active_at(user("eve"), 5)
    assert directory.active_user_of(first_identity("eve").device) is None
    assert directory.handle_of(user("eve")) == user("eve")[:12] + "…"
    assert directory.by_handle("dan") is None


def test_head_history(dir_builder: DirectoryBuilder) -> None:
    assert [dir_builder.directory.head_at(n) is None for n in (-1, 0, 1, 5, 6)] == [True, True, False, False, True]
    assert dir_builder.directory.head_at(5) == dir_builder.directory.head


REJECTED: list[tuple[str, Callable[[DirectoryBuilder], bytes], type[UnibusError]]] = [
    ("a member admits", lambda s: s.sign_admit("eve", by="bob"), ForbiddenError),
    ("an unknown user admits themselves", lambda s: s.sign_admit("eve", by="eve"), UnknownUserError),
    ("a revoked user admits", lambda s: s.sign_admit("eve", by="dan"), UnknownUserError),
    ("a revoked identity comes back", lambda s: s.sign_admit("dan"), ConstraintError),
    ("a revoked identity comes back under another name", lambda s: s.sign_admit("dan", handle="new"), ConstraintError),
    ("an identity under two handles", lambda s: s.sign_admit("bob", handle="bobby"), ConstraintError),
    ("a member promotes themselves", lambda s: s.sign_admit("bob", by="bob", role="admin"), ForbiddenError),
    ("a handle that is taken", lambda s: s.sign_admit("eve", handle="bob"), ConstraintError),
    ("a member revokes another", lambda s: s.sign_revoke("cyd", by="bob"), ForbiddenError),
    ("a member revokes the admin", lambda s: s.sign_revoke("ada", by="bob"), ForbiddenError),
    ("an unknown user revokes", lambda s: s.sign_revoke("bob", by="eve"), UnknownUserError),
    ("a revoked user takes revenge", lambda s: s.sign_revoke("ada", by="dan"), UnknownUserError),
    ("an unknown user is revoked", lambda s: s.sign_revoke("eve"), ConstraintError),
    ("a revoked user is revoked again", lambda s: s.sign_revoke("dan"), ConstraintError),
    ("the last admin leaves", lambda s: s.sign_revoke("ada"), ConstraintError),
    (
        "a second genesis record",
        lambda s: s.sign("ada", BusCreate(handle="x", card=first_identity("ada").card(), salt=salt("x"))),
        ConstraintError,
    ),
    ("the genesis record again", lambda s: s.records[0], WrongBusError),
    ("the last record again", lambda s: s.records[-1], HeadConflictError),
    ("a record of another bus", lambda _: DirectoryBuilder("eve").sign_admit("bob", by="eve"), WrongBusError),
    (
        "another bus's admin with this bus's id",
        lambda s: write_record(
            first_identity("eve").signing,
            s.bus,
            DIRECTORY,
            s.directory.head,
            UserRevoke(user=user("ada")),
            at=SIGNED_AT,
        ),
        UnknownUserError,
    ),
    (
        "a directory record that names a directory head",
        lambda s: write_record(
            first_identity("ada").signing,
            s.bus,
            DIRECTORY,
            s.directory.head,
            UserRevoke(user=user("bob")),
            at=SIGNED_AT,
            directory=s.directory.head,
        ),
        MalformedRecordError,
    ),
    (
        "a card of nobody",
        lambda s: s.sign("ada", UserAdmit(handle="eve", role="member", card="a.b.c")),
        MalformedRecordError,
    ),
    (
        "a card with a changed key",
        lambda s: s.sign("ada", UserAdmit(handle="eve", role="member", card=first_identity("eve").card()[:-3] + "AAA")),
        MalformedRecordError,
    ),
    ("a room's record", lambda s: RoomBuilder(s).records[0], MalformedRecordError),
    (
        "a gap",
        lambda s: write_record(
            first_identity("ada").signing,
            s.bus,
            DIRECTORY,
            Head(6, bytes(32)),
            UserRevoke(user=user("bob")),
            at=SIGNED_AT,
        ),
        HeadConflictError,
    ),
]


@pytest.mark.parametrize(("forge", "error"), [row[1:] for row in REJECTED], ids=[row[0] for row in REJECTED])
def test_rejected_record_changes_nothing(
    dir_builder: DirectoryBuilder, forge: Callable[[DirectoryBuilder], bytes], error: type[UnibusError]
) -> None:
    raw = forge(dir_builder)
    before = vars(reduce_directory(map(read_record, dir_builder.records)))
    with pytest.raises(UnibusError) as caught:
        dir_builder.directory.check(read_record(raw))
    assert type(caught.value) is error
    assert vars(dir_builder.directory) == before


def test_handle_is_not_reassigned_after_self_revocation(dir_builder: DirectoryBuilder) -> None:
    dir_builder.apply(dir_builder.sign_revoke("bob", by="bob"))
    with pytest.raises(ConstraintError, match="never reused"):
        dir_builder.apply(dir_builder.sign_admit("eve", handle="bob"))


def test_admin_can_leave_unless_last(dir_builder: DirectoryBuilder) -> None:
    dir_builder.admit("eve", role="admin")
    dir_builder.apply(dir_builder.sign_revoke("ada", by="ada"))
    dir_builder.apply(dir_builder.sign_revoke("bob", by="eve"))
    with pytest.raises(ConstraintError, match="last admin"):
        dir_builder.directory.check(read_record(dir_builder.sign_revoke("eve", by="eve")))


def test_fork_is_rejected(dir_builder: DirectoryBuilder) -> None:
    first, second = dir_builder.sign_admit("eve"), dir_builder.sign_admit("fay")
    dir_builder.apply(first)
    with pytest.raises(HeadConflictError) as caught:
        dir_builder.directory.check(read_record(second))
    assert caught.value.extra == {"sequence": 6, "hash": dir_builder.directory.head.hash}


@pytest.mark.parametrize("omitted", range(5))
def test_missing_record_is_detected(dir_builder: DirectoryBuilder, omitted: int) -> None:
    records = [raw for index, raw in enumerate(dir_builder.records) if index != omitted]
    if omitted == 4:  # a truncated log is still valid; only a pinned head detects that
        assert reduce_directory(map(read_record, records)).head.sequence == 4
        return
    with pytest.raises((HeadConflictError, WrongBusError)):
        reduce_directory(map(read_record, records))


def test_bus_id_is_genesis_hash() -> None:
    assert DirectoryBuilder("ada").bus != DirectoryBuilder("eve").bus
    assert (
        b64u(read_record(DirectoryBuilder("ada").records[0]).head.digest) == DirectoryBuilder("ada").bus != ANY_DIGEST
    )
