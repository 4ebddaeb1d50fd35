"""Appending room records together with their sealed keys."""

import asyncio
from collections.abc import Callable

import pytest

from tests.integration.server.services.harness import ServiceHarness
from tests.support.builders import (
    ANY_DIGEST,
    SIGNED_AT,
    DirectoryBuilder,
    RoomBuilder,
    SignedChange,
    fake_sealed_keys,
    identity,
    user,
    user_key,
)
from unibus._errors import HeadConflictError, MalformedRecordError, WrongBusError
from unibus.crypto.encoding import b64u
from unibus.crypto.heads import Head
from unibus.crypto.roomkey import open_sealed, seal_to, sealed_digest
from unibus.errors import (
    ConstraintError,
    ForbiddenError,
    InvalidInputError,
    NotFoundError,
    RateLimitedError,
    UnibusError,
    UnknownUserError,
)
from unibus.model.bodies import Role, RoomAdd, RoomLeave, RoomRotate, RoomSetRole, UserRole
from unibus.model.records import DIRECTORY, room_log, write_record
from unibus.server.services.records.membership import UNPRIVILEGED_BURST
from unibus.server.services.state.room_index import member_index_key


async def test_record_keys_and_index_are_stored_together(node: ServiceHarness, room: RoomBuilder) -> None:
    assert (await node.stored_logs())[room_log(room.id)] == room.records
    assert (await node.cache.room(room.id)).head == room.state.head
    assert await node.authorizer.list_rooms(user("bob"), "", 10) == [room.id]
    for name, sequences in (("ada", [1]), ("bob", [2]), ("rex", [3])):
        assert [key.position for key in await node.queries.get_sealed_keys(user(name), room.id, 0, 10)] == sequences
    assert await node.store.index_entries("member/", "", 10) == sorted(
        (member_index_key(user(name), room.id), role)
        for name, role in (("ada", b"owner"), ("bob", b"member"), ("rex", b"reader"))
    )


async def test_served_sealed_key_decrypts(
    node: ServiceHarness, dir_builder: DirectoryBuilder, room: RoomBuilder
) -> None:
    ref = room.state.epoch_ref(1)
    sealed = {user("cyd"): seal_to(room.key(1), ref, user("cyd"), user_key("cyd").public)}
    body = RoomAdd(user=user("cyd"), role="member", sealed=b64u(sealed_digest(sealed)))
    log, head, directory = room_log(room.id), room.state.head, dir_builder.directory.head
    raw = write_record(identity("ada").signing, dir_builder.bus, log, head, body, at=SIGNED_AT, directory=directory)
    await node.membership.append_room(user("ada"), room.id, raw, sealed)
    (entry,) = await node.queries.get_sealed_keys(user("cyd"), room.id, 0, 10)
    assert open_sealed(user_key("cyd"), user("cyd"), entry.value, ref, room.state.epoch.commitment) == room.key(1)


Forge = Callable[[RoomBuilder], SignedChange]


def rotation(
    room: RoomBuilder, by: str, *, at: int = SIGNED_AT, bus: str | None = None, directory: Head | None = None
) -> SignedChange:
    body = RoomRotate(epoch=room.epoch(), sealed=ANY_DIGEST)
    log, head = room_log(room.id), room.state.head
    directory_head = directory or room.builder.directory.head
    return SignedChange(
        write_record(identity(by).signing, bus or room.builder.bus, log, head, body, at=at, directory=directory_head)
    )


REJECTED: list[tuple[str, str, Forge, type[UnibusError]]] = [
    ("a member adds", "bob", lambda r: r.sign_add("cyd", by="bob"), ForbiddenError),
    ("a reader rekeys", "rex", lambda r: r.sign_rotate(by="rex"), ForbiddenError),
    ("a member submits the owner's record", "bob", lambda r: r.sign_add("cyd"), ForbiddenError),
    ("an outsider rekeys", "cyd", lambda r: r.sign_rotate(by="cyd"), NotFoundError),
    ("an outsider adds themselves", "cyd", lambda r: r.sign_add("cyd", by="cyd"), NotFoundError),
    ("an unknown user adds themselves", "zoe", lambda r: r.sign_add("cyd", by="zoe"), ForbiddenError),
    ("an unknown user is added", "ada", lambda r: r.sign_add("zoe"), ConstraintError),
    ("the last owner leaves", "ada", lambda r: r.sign_remove("ada"), ConstraintError),
    ("another bus", "bob", lambda r: rotation(r, "bob", bus=ANY_DIGEST), WrongBusError),
    ("an unknown directory head", "bob", lambda r: rotation(r, "bob", directory=Head(3, bytes(32))), HeadConflictError),
    ("a future directory", "bob", lambda r: rotation(r, "bob", directory=Head(99, bytes(32))), HeadConflictError),
    ("a clock that is slow", "bob", lambda r: rotation(r, "bob", at=SIGNED_AT - 301), InvalidInputError),
    ("a clock that is fast", "bob", lambda r: rotation(r, "bob", at=SIGNED_AT + 301), InvalidInputError),
    ("a directory record", "ada", lambda r: SignedChange(r.builder.sign_revoke("bob")), MalformedRecordError),
    ("no record", "bob", lambda _: SignedChange(b"\xff\0"), MalformedRecordError),
    ("another room's record", "ada", lambda r: RoomBuilder(r.builder, name="other").created, MalformedRecordError),
]


@pytest.mark.parametrize(("actor", "forge", "error"), [row[1:] for row in REJECTED], ids=[row[0] for row in REJECTED])
async def test_rejected_record_changes_nothing(
    node: ServiceHarness, room: RoomBuilder, actor: str, forge: Forge, error: type[UnibusError]
) -> None:
    before, change = await node.stored_logs(), forge(room)
    with pytest.raises(UnibusError) as caught:
        await node.membership.append_room(user(actor), room.id, change.raw, change.sealed)
    assert type(caught.value) is error
    assert await node.stored_logs() == before
    assert (await node.cache.room(room.id)).head == room.state.head
    assert node.effects.calls == []


@pytest.mark.parametrize(
    ("tamper", "error"),
    [
        (lambda _: {}, ConstraintError),
        (lambda sealed: {name: key for name, key in sealed.items() if name != user("bob")}, ConstraintError),
        (lambda sealed: {**sealed, user("cyd"): sealed[user("bob")]}, ConstraintError),
        (lambda sealed: {**sealed, user("bob"): sealed[user("ada")]}, ConstraintError),
        (lambda sealed: {**sealed, user("bob"): bytes(len(sealed[user("bob")]))}, ConstraintError),
        (lambda sealed: {**sealed, user("bob"): sealed[user("bob")][:-1]}, InvalidInputError),
        (lambda sealed: {**sealed, user("bob"): sealed[user("bob")] + b"\0"}, InvalidInputError),
        (lambda sealed: {**sealed, user("bob"): b""}, InvalidInputError),
    ],
    ids=["none", "one missing", "one too many", "exchanged", "altered", "short", "long", "empty"],
)
async def test_tampered_sealed_keys_are_rejected(
    node: ServiceHarness,
    room: RoomBuilder,
    tamper: Callable[[dict[str, bytes]], dict[str, bytes]],
    error: type[UnibusError],
) -> None:
    change = room.sign_rotate()
    with pytest.raises(error):
        await node.submit("ada", room, SignedChange(change.raw, tamper(dict(change.sealed))))
    assert [key.position for key in await node.queries.get_sealed_keys(user("bob"), room.id, 0, 10)] == [2]
    await node.submit("ada", room, change)
    assert [key.position for key in await node.queries.get_sealed_keys(user("bob"), room.id, 0, 10)] == [2, 4]


@pytest.mark.parametrize("recipients", [(), ("ada",), ("ada", "bob", "rex", "cyd"), ("bob", "rex", "cyd")])
async def test_wrong_recipients_are_rejected(
    node: ServiceHarness, room: RoomBuilder, recipients: tuple[str, ...]
) -> None:
    # Bob signs for a set of keys that omits a member or includes an outsider.
    sealed = fake_sealed_keys(map(user, recipients))
    body = RoomRotate(epoch=room.epoch(), sealed=b64u(sealed_digest(sealed)))
    log, head, directory = room_log(room.id), room.state.head, room.builder.directory.head
    raw = write_record(identity("bob").signing, room.builder.bus, log, head, body, at=SIGNED_AT, directory=directory)
    with pytest.raises(ConstraintError, match="missing or unexpected"):
        await node.submit("bob", room, SignedChange(raw, sealed))
    assert (await node.cache.room(room.id)).head == head


async def test_record_predating_revocation_conflicts(
    node: ServiceHarness, dir_builder: DirectoryBuilder, room: RoomBuilder
) -> None:
    stale = room.sign_add("cyd")
    raw = dir_builder.sign_revoke("eve")
    head, _ = await node.membership.append_directory(user("ada"), raw)
    dir_builder.apply(raw)
    with pytest.raises(HeadConflictError) as caught:
        await node.submit("ada", room, stale)
    assert caught.value.extra == {"log": DIRECTORY, "sequence": head.sequence, "hash": head.hash}
    await node.submit("ada", room, room.sign_add("cyd"))


async def test_record_predating_new_user_is_accepted(
    node: ServiceHarness, dir_builder: DirectoryBuilder, room: RoomBuilder
) -> None:
    change = room.sign_add("cyd")
    await node.membership.append_directory(user("ada"), dir_builder.sign_admit("zoe"))
    assert (await node.submit("ada", room, change)).sequence == 4


async def test_revoked_user_cannot_backdate(
    node: ServiceHarness, dir_builder: DirectoryBuilder, room: RoomBuilder
) -> None:
    await node.commit("ada", room, room.sign_add("eve", role="owner"))
    old_head = dir_builder.directory.head
    raw = dir_builder.sign_revoke("eve")
    await node.membership.append_directory(user("ada"), raw)
    dir_builder.apply(raw)
    for change in (
        room.sign_add("cyd", by="eve", directory_head=old_head),
        room.sign_rotate(by="eve"),
        room.sign_remove("bob", by="eve"),
    ):
        with pytest.raises(UnknownUserError):
            await node.submit("eve", room, change)
    assert (await node.cache.room(room.id)).head.sequence == 4
    assert (await node.cache.room(room.id)).rotation_due(node.cache.directory)


async def test_removed_member_cannot_learn_head(node: ServiceHarness, room: RoomBuilder) -> None:
    bobs_change = room.sign_rotate(by="bob")
    await node.commit("bob", room, bobs_change)
    await node.commit("ada", room, room.sign_remove("bob"))
    for attempt in (room.sign_rotate(by="bob"), room.sign_add("cyd", by="bob"), room.sign_remove("rex", by="bob")):
        with pytest.raises(NotFoundError) as caught:
            await node.submit("bob", room, attempt)
        assert not caught.value.extra
    # Repeating his own earlier record reveals nothing new.
    assert (await node.submit("bob", room, bobs_change)).sequence == 4


async def test_removal_revokes_before_announcing(node: ServiceHarness, room: RoomBuilder) -> None:
    head = await node.submit("ada", room, room.sign_remove("bob"))
    recipients = frozenset({user("ada"), user("bob"), user("rex")})
    assert node.effects.calls == [
        ("withdraw", user("bob"), room.id),
        ("announce", recipients, room_log(room.id), 4, head.hash),
    ]
    assert await node.authorizer.list_rooms(user("bob"), "", 10) == []


async def test_addition_is_announced_to_new_member(node: ServiceHarness, room: RoomBuilder) -> None:
    head = await node.submit("ada", room, room.sign_add("cyd"))
    recipients = frozenset(user(name) for name in ("ada", "bob", "rex", "cyd"))
    assert node.effects.calls == [("announce", recipients, room_log(room.id), 4, head.hash)]


async def test_concurrent_appends_have_one_winner(node: ServiceHarness, room: RoomBuilder) -> None:
    drafts = {"ada": room.sign_remove("rex"), "bob": room.sign_rotate(by="bob")}
    outcomes = await asyncio.gather(
        *(node.submit(by, room, change) for by, change in drafts.items()), return_exceptions=True
    )
    (conflict,) = [outcome for outcome in outcomes if isinstance(outcome, HeadConflictError)]
    (head,) = [outcome for outcome in outcomes if isinstance(outcome, Head)]
    assert conflict.extra == {"sequence": 4, "hash": head.hash}
    assert len((await node.stored_logs())[room_log(room.id)]) == 4


async def test_append_is_idempotent(node: ServiceHarness, room: RoomBuilder) -> None:
    change = room.sign_remove("rex")
    head = await node.submit("ada", room, change)
    node.effects.calls.clear()
    assert await node.submit("ada", room, change) == head
    # Repeating the creation must not reset the room.
    assert (await node.submit("ada", room, room.created)).sequence == 1
    assert node.effects.calls == []
    assert len((await node.stored_logs())[room_log(room.id)]) == 4


async def test_cancelled_request_completes(node: ServiceHarness, room: RoomBuilder) -> None:
    node.effects.pause()
    request = asyncio.create_task(node.submit("ada", room, room.sign_remove("bob")))
    await node.effects.reached.wait()
    request.cancel()
    with pytest.raises(asyncio.CancelledError):
        await request
    node.effects.resume.set()
    await node.membership.close()
    assert [call[0] for call in node.effects.calls] == ["withdraw", "announce"]
    assert (await node.cache.room(room.id)).role(user("bob"), node.cache.directory) is None


async def test_room_must_be_created_exactly_once(
    node: ServiceHarness, dir_builder: DirectoryBuilder, room: RoomBuilder
) -> None:
    other = RoomBuilder(dir_builder, name="other")
    with pytest.raises(NotFoundError):
        await node.submit("ada", other, other.sign_rotate())
    with pytest.raises(HeadConflictError):
        await node.submit("ada", room, RoomBuilder(dir_builder, history="since-join").created)


async def test_rotation_flood_cannot_block_removal(node: ServiceHarness, room: RoomBuilder) -> None:
    async def rotate(by: str, times: int) -> None:
        for _ in range(times):
            await node.commit(by, room, room.sign_rotate(by=by))

    with pytest.raises(RateLimitedError, match="too many changes"):
        await rotate("bob", 10 * UNPRIVILEGED_BURST)
    await rotate("ada", 2 * UNPRIVILEGED_BURST)  # owners are not limited
    await node.commit("ada", room, room.sign_remove("bob"))


async def test_only_an_owners_lost_removal_holds_back_others_and_never_their_repairs(
    node: ServiceHarness, room: RoomBuilder
) -> None:
    async def lose(by: str, change: SignedChange) -> None:
        with pytest.raises(HeadConflictError):
            await node.submit(by, room, change)

    by_member, by_owner = room.sign_remove("ada", by="bob"), room.sign_remove("bob")
    await node.commit("ada", room, room.sign_add("cyd"))
    await lose("bob", by_member)
    await node.commit("cyd", room, room.sign_rotate(by="cyd"))

    await lose("ada", by_owner)
    await node.commit("rex", room, room.sign("rex", RoomLeave(successor=None)))
    await node.commit("cyd", room, room.sign_rotate(by="cyd"))  # it is due, and nobody could send without it
    with pytest.raises(RateLimitedError, match="ada is changing who has access"):
        await node.submit("cyd", room, room.sign_rotate(by="cyd"))
    await node.commit("ada", room, room.sign("ada", RoomSetRole(user=user("bob"), role="owner")))
    await node.commit("cyd", room, room.sign_rotate(by="cyd"))

    await lose("ada", by_owner)
    await node.commit("bob", room, room.sign_remove("ada", by="bob"))


async def test_demoted_admin_cannot_add_at_an_earlier_directory_head(
    node: ServiceHarness, dir_builder: DirectoryBuilder, room: RoomBuilder
) -> None:
    async def set_role(by: str, name: str, role: Role) -> None:
        raw = dir_builder.sign(by, UserRole(user=user(name), role=role))
        await node.membership.append_directory(user(by), raw)
        dir_builder.apply(raw)

    await set_role("ada", "bob", "admin")
    as_admin = room.sign_add("cyd")
    await set_role("bob", "ada", "member")
    with pytest.raises(HeadConflictError):
        await node.membership.append_room(user("ada"), room.id, as_admin.raw, as_admin.sealed)
    as_member = room.sign_add("cyd")
    await node.membership.append_room(user("ada"), room.id, as_member.raw, as_member.sealed)
    assert await node.authorizer.list_rooms(user("cyd"), "", 10) == []
    assert len(await node.queries.get_invitations(user("cyd"))) == 1
