"""Creating the bus and appending to the directory."""

import asyncio
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.integration.server.services.harness import TOKEN, ServiceHarness, open_services
from tests.support.builders import RECORDS_PER_USER, SIGNED_AT, DirectoryBuilder, RoomBuilder, device, identity, user
from unibus._errors import (
    BootstrapTokenError,
    HeadConflictError,
    InviteExpiredError,
    MalformedRecordError,
    WrongBusError,
)
from unibus.crypto.invites import DecodedToken
from unibus.errors import ConstraintError, ForbiddenError, InvalidInputError, UnibusError, UnknownUserError
from unibus.model.bodies import InviteCreate, StrictModel, UserJoin, UserRevoke
from unibus.model.records import DIRECTORY, write_record

NEXT_SEQUENCE = 5 * RECORDS_PER_USER + 1


@pytest.mark.parametrize(
    "token", ["", "bootstrap", TOKEN + " ", TOKEN.upper(), "bootstrap-token\0", "t\xf6ken", "\udcff"]
)
async def test_create_requires_token(tmp_path: Path, token: str) -> None:
    async with open_services(tmp_path / "db") as node:
        with pytest.raises(BootstrapTokenError):
            await node.membership.create_bus(token, DirectoryBuilder().records[0])
        assert await node.stored_logs() == {}
        await node.membership.create_bus(TOKEN, DirectoryBuilder().records[0])
        assert node.cache.bus_id() == DirectoryBuilder().bus


async def test_create_fails_without_configured_token(tmp_path: Path) -> None:
    async with open_services(tmp_path / "db", bootstrap=None) as node:
        for token in ("", "None", TOKEN):
            with pytest.raises(BootstrapTokenError):
                await node.membership.create_bus(token, DirectoryBuilder().records[0])


async def test_token_is_single_use(tmp_path: Path) -> None:
    async with open_services(tmp_path / "db") as node:
        await node.membership.create_bus(TOKEN, DirectoryBuilder().records[0])
        for dir_builder in (DirectoryBuilder(), DirectoryBuilder("eve")):
            with pytest.raises(BootstrapTokenError):
                await node.membership.create_bus(TOKEN, dir_builder.records[0])
        assert await node.stored_logs() == {DIRECTORY: DirectoryBuilder().records[:1]}
    async with open_services(tmp_path / "db") as node:
        # A restart does not make the token valid again.
        with pytest.raises(BootstrapTokenError):
            await node.membership.create_bus(TOKEN, DirectoryBuilder("eve").records[0])


async def test_concurrent_creates_have_one_winner(tmp_path: Path) -> None:
    async with open_services(tmp_path / "db") as node:
        outcomes = await asyncio.gather(
            *(node.membership.create_bus(TOKEN, DirectoryBuilder(name).records[0]) for name in ("ada", "eve")),
            return_exceptions=True,
        )
        assert sorted(isinstance(outcome, UnibusError) for outcome in outcomes) == [False, True]
        assert len((await node.stored_logs())[DIRECTORY]) == 1


async def test_token_is_consumed_if_request_is_cancelled(tmp_path: Path) -> None:
    async with open_services(tmp_path / "db") as node:
        node.effects.pause()
        request = asyncio.create_task(node.membership.create_bus(TOKEN, DirectoryBuilder().records[0]))
        await node.effects.reached.wait()
        request.cancel()
        with pytest.raises(asyncio.CancelledError):
            await request
        node.effects.resume.set()
        await node.membership.close()
        assert node.effects.calls[-1] == ("created",)
        with pytest.raises(BootstrapTokenError):
            await node.membership.create_bus(TOKEN, DirectoryBuilder().records[0])


async def test_create_requires_genesis_record(tmp_path: Path) -> None:
    dir_builder = DirectoryBuilder()
    for raw, error in (
        (dir_builder.sign_admit("bob"), WrongBusError),
        (RoomBuilder(dir_builder).records[0], MalformedRecordError),
        (b"junk", MalformedRecordError),
    ):
        async with open_services(tmp_path / "db") as node:
            with pytest.raises(error):
                await node.membership.create_bus(TOKEN, raw)
            assert await node.stored_logs() == {}


REJECTED: list[tuple[str, str, Callable[[DirectoryBuilder], bytes], type[UnibusError]]] = [
    ("a member admits", "bob", lambda s: s.sign_admit("zoe", by="bob"), ForbiddenError),
    ("a member submits the admin's record", "bob", lambda s: s.sign_admit("zoe"), ForbiddenError),
    ("an admin submits a member's record", "ada", lambda s: s.sign_admit("zoe", by="bob"), ForbiddenError),
    ("an unknown user", "zoe", lambda s: s.sign_admit("zoe", by="zoe"), ForbiddenError),
    ("a handle that is taken", "ada", lambda s: s.sign_admit("zoe", handle="bob"), ConstraintError),
    ("the last admin", "ada", lambda s: s.sign_revoke("ada"), ConstraintError),
    ("a genesis record", "eve", lambda _: DirectoryBuilder("eve").records[0], ConstraintError),
    ("another bus", "eve", lambda _: DirectoryBuilder("eve").sign_admit("zoe", by="eve"), WrongBusError),
    ("a room's record", "ada", lambda s: RoomBuilder(s).records[0], MalformedRecordError),
    ("no record", "ada", lambda _: b"a.b.c", MalformedRecordError),
    ("nothing", "ada", lambda _: b"", MalformedRecordError),
    (
        "a clock that is slow",
        "ada",
        lambda s: write_record(
            identity("ada").signing,
            s.bus,
            DIRECTORY,
            s.directory.head,
            UserRevoke(user=user("bob")),
            at=SIGNED_AT - 301,
        ),
        InvalidInputError,
    ),
    (
        "a clock that is fast",
        "ada",
        lambda s: write_record(
            identity("ada").signing,
            s.bus,
            DIRECTORY,
            s.directory.head,
            UserRevoke(user=user("bob")),
            at=SIGNED_AT + 301,
        ),
        InvalidInputError,
    ),
]


@pytest.mark.parametrize(("actor", "forge", "error"), [row[1:] for row in REJECTED], ids=[row[0] for row in REJECTED])
async def test_rejected_record_changes_nothing(
    node: ServiceHarness,
    dir_builder: DirectoryBuilder,
    actor: str,
    forge: Callable[[DirectoryBuilder], bytes],
    error: type[UnibusError],
) -> None:
    before = await node.stored_logs()
    with pytest.raises(UnibusError) as caught:
        await node.membership.append_directory(user(actor), forge(dir_builder))
    assert type(caught.value) is error
    assert await node.stored_logs() == before
    assert node.cache.directory.head == dir_builder.directory.head
    assert node.effects.calls == []


async def test_new_user_is_announced(node: ServiceHarness, dir_builder: DirectoryBuilder) -> None:
    raw = dir_builder.sign_admit("zoe")
    head, _ = await node.membership.append_directory(user("ada"), raw)
    dir_builder.apply(raw)
    assert head == dir_builder.directory.head == node.cache.directory.head
    all_users = frozenset(user(name) for name in ("ada", "bob", "cyd", "eve", "rex", "zoe"))
    assert node.effects.calls == [("announce", all_users, DIRECTORY, NEXT_SEQUENCE, head.hash)]


async def test_revocation_disconnects_before_announcing(node: ServiceHarness, dir_builder: DirectoryBuilder) -> None:
    head, _ = await node.membership.append_directory(user("ada"), dir_builder.sign_revoke("eve"))
    remaining = frozenset(user(name) for name in ("ada", "bob", "cyd", "rex"))
    assert node.effects.calls == [
        ("truncated", user("eve")),
        ("announce", remaining, DIRECTORY, NEXT_SEQUENCE, head.hash),
    ]
    with pytest.raises(UnknownUserError):
        node.authorizer.require_user(user("eve"))


async def test_concurrent_appends_have_one_winner(node: ServiceHarness, dir_builder: DirectoryBuilder) -> None:
    drafts = [dir_builder.sign_admit(f"new{n}") for n in range(8)]
    outcomes = await asyncio.gather(
        *(node.membership.append_directory(user("ada"), raw) for raw in drafts), return_exceptions=True
    )
    conflicts = [outcome for outcome in outcomes if isinstance(outcome, HeadConflictError)]
    assert len(conflicts) == 7
    head = node.cache.directory.head
    assert head.sequence == NEXT_SEQUENCE
    assert all(error.extra == {"sequence": NEXT_SEQUENCE, "hash": head.hash} for error in conflicts)


async def test_conflict_with_peer_catches_up(
    node: ServiceHarness, dir_builder: DirectoryBuilder, tmp_path: Path
) -> None:
    async with open_services(tmp_path / "unibus.db") as other:
        first = dir_builder.sign_admit("zoe")
        head, _ = await other.membership.append_directory(user("ada"), first)
        late = dir_builder.sign_admit("yan")
        with pytest.raises(HeadConflictError) as caught:
            await node.membership.append_directory(user("ada"), late)
        assert caught.value.extra == {"sequence": NEXT_SEQUENCE, "hash": head.hash}
        assert node.cache.directory.head == head
        dir_builder.apply(first)
        await node.membership.append_directory(user("ada"), dir_builder.sign_admit("yan"))


async def test_append_is_idempotent(node: ServiceHarness, dir_builder: DirectoryBuilder) -> None:
    raw = dir_builder.sign_admit("zoe")
    head, _ = await node.membership.append_directory(user("ada"), raw)
    dir_builder.apply(raw)
    await node.membership.append_directory(user("ada"), dir_builder.sign_admit("yan"))
    node.effects.calls.clear()
    audit_entries = await node.audit.read(0, 100)
    assert await node.membership.append_directory(user("ada"), raw) == (head, [])
    assert node.cache.directory.head.sequence == NEXT_SEQUENCE + 1
    assert node.effects.calls == []
    assert await node.audit.read(0, 100) == audit_entries  # or repeats could fill the disk


async def test_cancelled_request_completes_and_is_audited(node: ServiceHarness, dir_builder: DirectoryBuilder) -> None:
    node.effects.pause()
    request = asyncio.create_task(node.membership.append_directory(user("ada"), dir_builder.sign_revoke("eve")))
    await node.effects.reached.wait()
    request.cancel()
    with pytest.raises(asyncio.CancelledError):
        await request
    node.effects.resume.set()
    await node.membership.close()
    assert [call[0] for call in node.effects.calls] == ["truncated", "announce"]
    assert not node.cache.directory.is_active(user("eve"))
    last = (await node.audit.read(0, 100))[-1]
    assert (last.outcome, last.action, last.actor, last.target) == ("ok", "user.revoke", user("ada"), user("eve"))


async def test_early_cancellation_keeps_store_and_cache_consistent(
    node: ServiceHarness, dir_builder: DirectoryBuilder
) -> None:
    request = asyncio.create_task(node.membership.append_directory(user("ada"), dir_builder.sign_revoke("eve")))
    await asyncio.sleep(0)
    request.cancel()
    with pytest.raises(asyncio.CancelledError):
        await request
    await node.membership.close()
    assert len((await node.stored_logs())[DIRECTORY]) == node.cache.directory.head.sequence


async def test_rejection_is_audited(node: ServiceHarness, dir_builder: DirectoryBuilder) -> None:
    with pytest.raises(ForbiddenError):
        await node.membership.append_directory(user("bob"), dir_builder.sign_admit("zoe", by="bob"))
    await node.audit.close()
    last = (await node.audit.read(0, 100))[-1]
    assert (last.outcome, last.action, last.actor, last.target) == ("rejected", "user.admit", user("bob"), user("zoe"))
    assert last.details == {"code": "forbidden", "reason": "only an admin can add users", "log": DIRECTORY}


async def test_invite_expiry_uses_node_clock(node: ServiceHarness, dir_builder: DirectoryBuilder) -> None:
    invite = identity("an invite")

    def sign(by: str, body: StrictModel, at: int) -> bytes:
        return write_record(identity(by).signing, dir_builder.bus, DIRECTORY, dir_builder.directory.head, body, at=at)

    expired_invite = sign(
        "ada", InviteCreate(invite=invite.signing.public, role="member", expires=SIGNED_AT - 100), SIGNED_AT - 200
    )
    await node.membership.append_directory(user("ada"), expired_invite)
    dir_builder.apply(expired_invite)
    proof = DecodedToken(dir_builder.bus, invite.signing, "").prove(device("zoe"))
    body = UserJoin(invite=invite.signing.public, handle="zoe", card=identity("zoe").card(), proof=proof)
    with pytest.raises(InviteExpiredError):
        await node.membership.join(invite.signing.public, sign("zoe", body, SIGNED_AT - 150))
