"""Directory rules, tested with records that no honest client would sign, and the state that valid records leave."""

import pytest

from tests.support.builders import ANY_DIGEST, SIGNED_AT, DirectoryBuilder, first_identity, user
from tests.support.forging import alter_record, payload_of
from tests.vectors.device_builder import DeviceBus
from unibus._errors import InviteUnknownError, MalformedRecordError, WrongBusError
from unibus.crypto.encoding import unb64u
from unibus.crypto.fingerprint import fingerprint
from unibus.crypto.invites import DecodedToken
from unibus.crypto.nkeys import DeviceId
from unibus.errors import ConstraintError, ForbiddenError, UpgradeRequiredError
from unibus.model.bodies import (
    DeviceRevoke,
    InviteCreate,
    InviteWithdraw,
    LogUpgrade,
    Role,
    StrictModel,
    UserJoin,
    UserLock,
    UserRevoke,
    UserRole,
)
from unibus.model.directory import DeviceEntry
from unibus.model.directory.state import UserKey
from unibus.model.levels import MAX_LEVEL
from unibus.model.records import DIRECTORY, is_unsupported_upgrade, read_record, write_record

EXPIRES = SIGNED_AT + 60


@pytest.fixture
def users() -> DirectoryBuilder:
    users = DirectoryBuilder(single_device=True)
    users.admit("bob", role="admin")
    return users


@pytest.fixture
def bus() -> DeviceBus:
    """The admin ada, and the member bob with a phone and a recovery code."""
    bus = DeviceBus({})
    bus.append("ada", bus.admit("bob"))
    for name in ("bob", "bob/phone", "bob/code"):
        bus.append("bob", bus.add(name))
    return bus


def invite(users: DirectoryBuilder, role: Role = "member") -> UserJoin:
    """Let ada invite cyd, and return the body with which cyd joins."""
    token, cyd = DecodedToken(users.bus, first_identity("an invite").signing, ""), first_identity("cyd")
    users.apply(users.sign("ada", InviteCreate(invite=token.key.public, role=role, expires=EXPIRES, handle="cyd")))
    return UserJoin(invite=token.key.public, handle="cyd", card=cyd.card(), proof=token.prove(cyd.device))


@pytest.mark.parametrize("victim", ["bob", "dan"], ids=["user", "stranger"])
def test_invitee_cannot_join_with_another_card(users: DirectoryBuilder, victim: str) -> None:
    join = invite(users).model_copy(update={"card": first_identity(victim).card()})
    with pytest.raises(ForbiddenError, match="must be signed by the joining user"):
        users.apply(users.sign("cyd", join))


@pytest.mark.parametrize(
    ("bus_id", "key", "device"),
    [(ANY_DIGEST, "an invite", "cyd"), (None, "another invite", "cyd"), (None, "an invite", "dan")],
    ids=["bus", "invite", "device"],
)
def test_proof_is_bound_to_bus_invite_and_device(
    users: DirectoryBuilder, bus_id: str | None, key: str, device: str
) -> None:
    proof = DecodedToken(bus_id or users.bus, first_identity(key).signing, "").prove(first_identity(device).device)
    join = invite(users).model_copy(update={"proof": proof})
    with pytest.raises(ForbiddenError, match="proof is not valid"):
        users.apply(users.sign("cyd", join))


def test_join_without_a_bus_is_refused(users: DirectoryBuilder) -> None:
    join = invite(users)
    raw = write_record(first_identity("cyd").signing, None, DIRECTORY, users.directory.head, join, at=SIGNED_AT)
    with pytest.raises(WrongBusError):
        users.apply(raw)


def test_device_request_needs_its_own_proof(bus: DeviceBus) -> None:
    bus.append("bob", bus.invite("link"))
    request = bus.request("link", "bob/tablet").model_copy(update={"proof": bus.request("link", "bob/other").proof})
    with pytest.raises(ForbiddenError, match="proof is not valid"):
        bus.append("bob/tablet", request)


def test_invalid_card_is_refused_before_any_rule(users: DirectoryBuilder) -> None:
    with pytest.raises(MalformedRecordError, match="cannot verify the record's card"):
        read_record(alter_record(users.sign_admit("cyd"), "body.card", "not a card"))


def test_record_without_a_card_adds_nobody(users: DirectoryBuilder) -> None:
    record = read_record(users.sign_revoke("bob"))
    for attribute in ("new_user", "new_device"):
        with pytest.raises(MalformedRecordError, match="does not add"):
            getattr(record, attribute)


def test_absent_field_is_not_written(bus: DeviceBus) -> None:
    assert "handle" not in payload_of(bus.sign("bob", bus.invite("link")))["body"]


@pytest.mark.parametrize("role", ["admin", "member", "backup"])
def test_invitee_gets_the_role_of_the_invite(users: DirectoryBuilder, role: Role) -> None:
    join = invite(users, role)
    users.apply(users.sign("cyd", join))
    assert users.directory.users[user("cyd")].role == role
    assert users.directory.devices_of(user("cyd"))[0].added_by == DeviceId(user("ada"))
    assert users.directory.invites[join.invite].created_at == SIGNED_AT


def test_handle_is_reserved_through_the_last_second(users: DirectoryBuilder) -> None:
    invite(users)
    users.at = EXPIRES
    with pytest.raises(ConstraintError, match="reserved by an invite from ada"):
        users.apply(users.sign_admit("cyd", by="bob"))
    users.at += 1
    users.apply(users.sign_admit("cyd", by="bob"))


def test_unknown_invite_cannot_be_withdrawn(users: DirectoryBuilder) -> None:
    with pytest.raises(InviteUnknownError):
        users.apply(users.sign("ada", InviteWithdraw(invite=user("an invite"))))


def test_clock_of_a_member_expires_no_invite(users: DirectoryBuilder) -> None:
    users.admit("dan")
    join = invite(users)
    users.at += 3600
    users.apply(users.sign("dan", InviteCreate(invite=user("a link"), role="device", expires=users.at + 1)))
    users.at = SIGNED_AT
    users.apply(users.sign("cyd", join))
    assert users.directory.is_active(user("cyd"))


def test_nothing_follows_an_unknown_level(users: DirectoryBuilder) -> None:
    assert not is_unsupported_upgrade(read_record(users.records[0]))
    assert not is_unsupported_upgrade(MalformedRecordError("unreadable"))
    assert is_unsupported_upgrade(users.apply(users.sign("ada", LogUpgrade(level=MAX_LEVEL + 1))))
    with pytest.raises(UpgradeRequiredError, match="ada has raised the bus"):
        users.admit("cyd")


def test_known_level_is_supported(users: DirectoryBuilder, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("unibus.model.levels.MAX_LEVEL", 2)
    assert not is_unsupported_upgrade(users.apply(users.sign("ada", LogUpgrade(level=2))))


def test_member_is_not_asked_for_a_recovery_code_that_would_not_help(bus: DeviceBus) -> None:
    bodies: list[StrictModel] = [UserRevoke(user=bus.user("ada")), bus.admit("cyd", "backup"), LogUpgrade(level=2)]
    for body in bodies:
        with pytest.raises(ForbiddenError, match="only an admin"):
            bus.append("bob", body)


def test_role_changes(users: DirectoryBuilder) -> None:
    directory, bob = users.directory, user("bob")
    assert (directory.last_demotion, directory.last_revocation) == (0, 0)
    demotion = users.apply(users.sign("ada", UserRole(user=bob, role="member"))).sequence
    assert (directory.last_demotion, directory.changed_roles) == (demotion, {bob: "member"})
    promotion = users.apply(users.sign("ada", UserRole(user=bob, role="admin"))).sequence
    assert (directory.last_demotion, directory.changed_roles) == (demotion, {bob: "admin"})
    users.revoke("bob")
    assert [directory.admin_at(bob, n) for n in range(1, promotion + 2)] == [False, True, False, True, False]


@pytest.mark.parametrize(("role", "allowed"), [("admin", True), ("backup", True), ("member", False)])
def test_who_may_back_up(users: DirectoryBuilder, role: Role, allowed: bool) -> None:
    users.admit("cyd", role=role)
    assert users.directory.may_back_up(user("cyd")) == allowed
    users.revoke("cyd")
    assert not users.directory.may_back_up(user("cyd"))


def test_request_publishes_the_card(bus: DeviceBus) -> None:
    bus.append("bob", bus.invite("link"))
    request = bus.request("link", "bob/tablet")
    bus.append("bob/tablet", request)
    card = bus.directory.invites[request.invite].request
    assert card is not None
    assert card.text == request.card


def test_devices_remember_who_added_and_revoked_them(bus: DeviceBus) -> None:
    directory, bob = bus.directory, bus.user("bob")
    ada, first, phone = (DeviceId(bus.nkey(name)) for name in ("ada", "bob", "bob/phone"))
    for device in (first, phone):
        bus.append("ada", UserLock(user=bob, devices=[device.nkey]))
    assert (directory.exposed, directory.revoked_devices) == ({bob}, {first, phone})
    bus.append("ada", UserRevoke(user=bob))
    assert (directory.exposed, directory.revoked_devices) == (set(), {first, phone})
    first_key, phone_key = (bus.identity(name).device_key().public for name in ("bob", "bob/phone"))
    assert directory.devices_of(bob)[:2] == [
        DeviceEntry(first, bob, "first", 2, SIGNED_AT, ada, first_key, 6, SIGNED_AT, ada),
        DeviceEntry(phone, bob, "phone", 4, SIGNED_AT, first, phone_key, 7, SIGNED_AT, ada),
    ]
    assert directory.devices[ada].added_by == ada


def test_user_keys_keep_what_the_records_sealed(bus: DeviceBus) -> None:
    addition, bob = bus.add("bob/tablet"), bus.user("bob")
    bus.append("bob", addition)
    new_key = bus.new_key(["bob", "bob/phone", "bob/code"], [1])
    body = DeviceRevoke.model_validate({"devices": [bus.nkey("bob/tablet")], **new_key})
    bus.append("bob", body)
    old, new = bus.directory.user_keys[bob]
    assert (old.generation, old.public, old.sequence, old.previous) == (1, bus.identity("bob").sealing.public, 2, b"")
    assert old.sealed[DeviceId(bus.nkey("bob/tablet"))] == unb64u(addition.key)
    sealed = {DeviceId(key): unb64u(text) for key, text in body.sealed.items()}
    assert new == UserKey(2, unb64u(body.sealing), 7, sealed, unb64u(body.previous))
    assert [bus.directory.user_key(bob, sequence) for sequence in (1, 6, 7)] == [old, old, new]


def test_withdrawn_invite_frees_its_handle(users: DirectoryBuilder) -> None:
    users.apply(users.sign("ada", InviteWithdraw(invite=invite(users).invite)))
    users.apply(users.sign_admit("cyd", by="bob"))
    assert users.directory.by_handle("cyd") == users.directory.users[user("cyd")]


def test_used_invite_reserves_nothing(users: DirectoryBuilder) -> None:
    users.apply(users.sign("cyd", invite(users)))
    assert users.directory.reservation("cyd") is None


def test_queries_about_a_stranger(users: DirectoryBuilder) -> None:
    directory, stranger = users.directory, user("eve")
    assert directory.by_handle("eve") is None
    assert directory.devices_of(stranger) == []
    assert not directory.is_backup_user(stranger)
    assert directory.handle_of(stranger) == stranger[:12] + "…"


def test_fingerprint_covers_both_keys_of_the_card(users: DirectoryBuilder) -> None:
    groups = fingerprint(user("bob"), first_identity("bob").sealing.public)
    assert users.directory.users[user("bob")].fingerprint.split(" ") == list(groups)
