"""Vectors for the logs of users with several devices, and for frames that are validated against them."""

from tests.support.builders import ANY_DIGEST, SIGNED_AT
from tests.vectors.device_builder import GARBAGE, DeviceBus, DeviceRoom, secret
from tests.vectors.logs import Json, Rejection, describe_room, invalid_cases, valid_cases
from unibus._errors import (
    DeviceUnknownError,
    FrameInvalidError,
    InviteExpiredError,
    InviteRevokedError,
    InviteUsedError,
    MalformedRecordError,
    OldEpochError,
    RecoveryCodeRequiredError,
)
from unibus.crypto.encoding import b64u
from unibus.crypto.frames import FrameContent, seal_frame
from unibus.crypto.heads import Head
from unibus.crypto.invites import read_token
from unibus.errors import ConstraintError, ForbiddenError, UnibusError, UnknownUserError
from unibus.model.bodies import (
    MAX_DEVICES,
    DeviceRevoke,
    InviteWithdraw,
    RecoveryReplace,
    RoomAccept,
    RoomTopic,
    StrictModel,
    UserJoin,
    UserLock,
    UserRekey,
    UserRevoke,
    UserRole,
)
from unibus.model.subjects import room_messages

Row = tuple[str, str, StrictModel, type[UnibusError]]
"""A comment, the signing device, a body and its error."""


def log_vectors(bus: DeviceBus) -> Json:
    """Fill `bus`, and describe its directory, rooms and frames."""
    for name in ("bob", "cyd", "dan", "fay", "gus"):
        bus.append("ada", bus.admit(name))
    bus.append("ada", bus.admit("eve", "admin"))
    plans, idle, invited = (DeviceRoom(bus, *args) for args in (("ada", "plans"), ("ada", "idle"), ("bob", "invited")))
    for room, owner, name in ((plans, "ada", "bob"), (idle, "ada", "bob"), (invited, "bob", "gus")):
        room.append(owner, room.add(name))
    unlinked = bus.directory.head
    _link_bobs_devices(bus)
    linked = bus.directory.head
    frames = [
        _frame("a second device", plans, "bob/laptop"),
        _frame("a device that was revoked at most 600 s earlier, at older heads", plans, "bob", delay=600),
        _frame("the same, a second later", plans, "bob", FrameInvalidError, delay=601),
        _frame("a device at a head from before it was added", plans, "bob/laptop", FrameInvalidError, head=unlinked),
        _frame("a subject that names the device", plans, "bob/laptop", FrameInvalidError, publisher="bob/laptop"),
        _frame("a device that has only made a request", plans, "bob/rejected", DeviceUnknownError),
    ]
    bus.append("bob/laptop", _revoke(bus, ["bob"], bus.new_key(["bob/laptop", "bob/phone"], [1])))
    frames += [
        _frame("an epoch that a revoked device can open", plans, "ada", OldEpochError),
        _frame("the same from a sender who has not seen the revocation", plans, "ada", head=linked),
    ]
    plans.append("bob/phone", plans.rotate())
    frames += [
        _frame("a remaining device in the next epoch", plans, "bob/phone"),
        _frame("the revoked first device, whose key is the user's id", plans, "bob", FrameInvalidError),
    ]
    invited.append("gus", RoomAccept())  # the invitation outlives the device that signed it
    _recover_cyd(bus)
    _other_changes(bus)
    plans.append("ada", plans.add("cyd", new_epoch=True))
    plans.append("ada", plans.add("dan"))  # a lock does not replace the user key
    frames.append(_frame("a holder's key is exposed, but not yet replaced", plans, "cyd/recovered"))
    late = DeviceRoom(bus, "bob/laptop", "created by a second device")
    late.append("bob/phone", late.add("cyd"))  # she rekeyed before this epoch
    rows = [*_addition_rows(bus), *_invite_rows(bus), *_revocation_rows(bus), *_rank_rows(bus)]
    rejections: list[Rejection] = [(comment, bus.sign(by, body), error) for comment, by, body, error in rows]
    expired = bus.sign("bob/new", bus.request("open", "bob/new"), SIGNED_AT + 601)
    return {
        "directory": {
            "bus": bus.id,
            "records": valid_cases(bus.records),
            "invalid": invalid_cases([*rejections, ("a request with an expired invite", expired, InviteExpiredError)]),
        },
        "rooms": [
            describe_room(idle.state, idle.records, _idle_rejections(idle, unlinked)),
            *(describe_room(room.state, room.records, []) for room in (plans, invited, late)),
        ],
        "frames": frames,
    }


def _revoke(bus: DeviceBus, names: list[str], new_key: Json) -> DeviceRevoke:
    return DeviceRevoke.model_validate({"devices": [bus.nkey(name) for name in names], **new_key})


def _lock(bus: DeviceBus, user: str, *names: str) -> UserLock:
    return UserLock(user=bus.user(user), devices=[bus.nkey(name) for name in names])


def _withdraw(bus: DeviceBus, invite: str) -> InviteWithdraw:
    return InviteWithdraw(invite=read_token(bus.token(invite).text).key.public)


def _link_bobs_devices(bus: DeviceBus) -> None:
    for invite in ("used", "rejected", "of a revoked device"):
        bus.append("bob", bus.invite(invite))
    bus.append("bob/laptop", bus.request("used", "bob/laptop"))
    bus.append("bob", bus.add("bob"))
    bus.append("bob", bus.add("bob/laptop"))
    bus.append("bob/rejected", bus.request("rejected", "bob/rejected"))
    bus.append("bob/laptop", _withdraw(bus, "rejected"))
    bus.append("bob/laptop", bus.add("bob/phone"))
    bus.append("bob/laptop", bus.invite("open"))


def _recover_cyd(bus: DeviceBus) -> None:
    """After a lock, a thief publishes generation 3 without sharing it, so the recovery key links 4 to 2."""
    for name in ("cyd", "cyd/desktop", "cyd/code"):
        bus.append("cyd", bus.add(name))
    bus.append("eve", _lock(bus, "cyd", "cyd"))
    bus.append("cyd/desktop", UserRekey.model_validate(bus.new_key(["cyd/desktop", "cyd/code"], [1])))
    bus.append("cyd/desktop", bus.add("cyd/thief"))
    withheld = bus.new_key(["cyd/thief", "cyd/code"], garbage=True)
    bus.append("cyd/thief", _revoke(bus, ["cyd/desktop"], withheld | {"previous": ""}))
    bus.append("cyd/code", _revoke(bus, ["cyd/thief"], bus.new_key(["cyd/code"], [2])))
    bus.append("cyd/code", bus.add("cyd/recovered"))


def _other_changes(bus: DeviceBus) -> None:
    """Ada replaces her recovery code, dan stays locked, fay has no room for a device, and hal is revoked."""
    for name in ("ada", "ada/old-code"):
        bus.append("ada", bus.add(name))
    successor = {"card": bus.card("ada/code"), **bus.new_key(["ada", "ada/code"], [1])}
    bus.append("ada/old-code", RecoveryReplace.model_validate(successor))
    bus.append("gus", bus.invite("of a promoted user"))
    bus.append("ada/code", UserRole(user=bus.user("gus"), role="admin"))
    for name in ("gus", "gus/phone", "gus/code"):
        bus.append("gus", bus.add(name, garbage=True))
    bus.append("gus/code", bus.invite("of a recovery key", "admin"))
    bus.append("eve", _lock(bus, "gus", "gus/phone"))
    bus.append("ada", bus.invite("for a user", "member"))
    bus.append("ada", bus.admit("hal"))
    for name in ("dan", "dan/phone", "hal", "hal/phone", "fay", *(f"fay/{n}" for n in range(1, MAX_DEVICES))):
        bus.append(name.partition("/")[0], bus.add(name, garbage=True))
    bus.append("fay", bus.add("fay/code", garbage=True))  # it does not count as a device
    bus.append("ada", _lock(bus, "dan", "dan"))
    bus.append("ada", UserRevoke(user=bus.user("hal")))


def _addition_rows(bus: DeviceBus) -> list[Row]:
    def add(device: str, **changes: object) -> StrictModel:
        return bus.add(device, garbage=True).model_copy(update=changes)

    by = "bob/laptop"
    return [
        ("an admin adds a device to another user", "ada", add("bob/new"), ForbiddenError),
        ("a card for another bus", by, add("bob/new", card=bus.card("bob/new", bus=ANY_DIGEST)), ForbiddenError),
        ("a user's card as a device card", by, add("bob/new", card=bus.admit("bob/new").card), MalformedRecordError),
        ("a short sealed seed", by, add("bob/new", key=GARBAGE[4:]), MalformedRecordError),
        ("a device adds itself", "bob/new", add("bob/new"), UnknownUserError),
        ("a revoked first device adds another", "bob", add("bob/new"), UnknownUserError),
        ("a revoked user's second device adds another", "hal/phone", add("hal/new"), UnknownUserError),
        ("a revoked device is added again", by, add("bob", name="again"), ConstraintError),
        ("another user's device is added", by, add("bob/new", card=bus.card("eve", user="bob")), ConstraintError),
        ("a revoked device's name", by, add("bob/new", name="first"), ConstraintError),
        ("an eleventh device", "fay", add("fay/new"), ConstraintError),
        ("a device before the first has registered", "eve", add("eve/new"), ConstraintError),
        ("the first device registers under another name", "eve", add("eve", name="laptop"), ConstraintError),
        ("the first device registers twice", "ada", add("ada"), ConstraintError),
        ("a second recovery key", "ada", add("ada/new-code"), RecoveryCodeRequiredError),
        ("a device is admitted as a user", "ada", bus.admit("bob/phone"), ConstraintError),
    ]


def _invite_rows(bus: DeviceBus) -> list[Row]:
    def request(invite: str = "open", **changes: object) -> StrictModel:
        return bus.request(invite, "bob/new").model_copy(update=changes)

    def invite(**changes: object) -> StrictModel:
        return bus.invite("new").model_copy(update=changes)

    def join(invite: str) -> UserJoin:
        body = bus.request(invite, "zoe")
        return UserJoin(invite=body.invite, handle="zoe", card=bus.admit("zoe").card, proof=body.proof)

    by, other = "bob/new", bus.request("open", "zoe")
    return [
        ("a device invite for over ten minutes", "bob/phone", bus.invite("new", seconds=601), ConstraintError),
        ("a device invite with a handle", "bob/phone", invite(handle="zoe"), ConstraintError),
        ("an invite with a device's key", "bob/phone", invite(invite=bus.nkey("bob/laptop")), ConstraintError),
        ("a member withdraws another's device invite", "fay", _withdraw(bus, "open"), ForbiddenError),
        ("a device invite is withdrawn twice", "bob/phone", _withdraw(bus, "rejected"), ForbiddenError),
        ("a device invite admits a user", "zoe", join("open"), ForbiddenError),
        ("a recovery key's invite after a device was revoked", "zoe", join("of a recovery key"), InviteRevokedError),
        ("a user's invite links a device", "ada/new", bus.request("for a user", "ada/new"), ForbiddenError),
        ("a second request", by, request("used"), InviteUsedError),
        ("a request with a revoked device's invite", by, request("of a revoked device"), InviteRevokedError),
        ("a request after a role change", "gus/new", bus.request("of a promoted user", "gus/new"), InviteRevokedError),
        ("a request with another device's proof", by, request(proof=other.proof), ForbiddenError),
        ("a request with another device's card", by, request(card=bus.card("bob/other")), ForbiddenError),
        ("a request for another user", by, request(card=bus.card(by, user="ada")), ForbiddenError),
        ("a request by a revoked device", "bob", bus.request("open", "bob"), ConstraintError),
    ]


def _revocation_rows(bus: DeviceBus) -> list[Row]:
    def key(*names: str) -> Json:
        return bus.new_key(names, garbage=True)

    def revoke(*names: str, **changes: object) -> StrictModel:
        return _revoke(bus, list(names), key("bob/laptop")).model_copy(update=changes)

    def replace(card: str, *names: str) -> StrictModel:
        return RecoveryReplace.model_validate({"card": bus.card(card), **key(*names)})

    by, phone, new = "bob/laptop", "bob/phone", "ada/new-code"
    small_order = b64u(bus.identity("bob").sealing.public[:1184] + bytes(32))
    return [
        ("a device revokes itself", phone, revoke(phone), ConstraintError),
        ("a revoked device revokes another", "bob", revoke(phone), UnknownUserError),
        ("a device is listed twice", by, revoke(phone, phone), ConstraintError),
        ("a device is revoked again", by, _revoke(bus, ["bob"], key(by, phone)), ConstraintError),
        ("another user's device is revoked", by, _revoke(bus, ["eve"], key(by, phone)), ConstraintError),
        ("the recovery key is revoked", "ada", _revoke(bus, ["ada/code"], key("ada")), ConstraintError),
        ("no device is revoked", by, revoke(phone, devices=[]), MalformedRecordError),
        ("the new key is sealed to the revoked device", by, _revoke(bus, [phone], key(by, phone)), ConstraintError),
        ("the new key is sealed to nobody", by, revoke(phone, sealed={}), ConstraintError),
        ("a user key of small order", by, revoke(phone, sealing=small_order), MalformedRecordError),
        ("a seed link of 1169 bytes", by, revoke(phone, previous=b64u(bytes(1169))), MalformedRecordError),
        ("a key that is not exposed is replaced", by, UserRekey.model_validate(key(by, phone)), ConstraintError),
        ("a locked device rekeys", "dan", UserRekey.model_validate(key("dan/phone")), UnknownUserError),
        (
            "a rekey for a locked device",
            "dan/phone",
            UserRekey.model_validate(key("dan", "dan/phone")),
            ConstraintError,
        ),
        ("a device replaces the recovery key", "ada", replace(new, "ada", new), RecoveryCodeRequiredError),
        ("a replaced recovery key replaces another", "ada/old-code", replace(new, "ada", new), UnknownUserError),
        ("a successor for another user", "ada/code", replace("bob/code", "ada", "bob/code"), ForbiddenError),
        ("a recovery key is used again", "ada/code", replace("ada/old-code", "ada", "ada/old-code"), ConstraintError),
        ("the new key omits the new recovery key", "ada/code", replace(new, "ada"), ConstraintError),
        ("a member locks", "fay", _lock(bus, "bob", phone), ForbiddenError),
        ("an admin locks themselves", "ada", _lock(bus, "ada", "ada"), ConstraintError),
        ("a lock leaves no key", "ada", _lock(bus, "bob", by, phone), ConstraintError),
        ("a lock of the recovery key", "ada", _lock(bus, "cyd", "cyd/code"), ConstraintError),
        ("a lock of another user's device", "ada", _lock(bus, "cyd", phone), ConstraintError),
    ]


def _rank_rows(bus: DeviceBus) -> list[Row]:
    bodies: list[tuple[str, str, StrictModel]] = [
        ("admits an admin", "ada", bus.admit("zoe", "admin")),
        ("invites an admin", "ada", bus.invite("new", "admin")),
        ("admits a backup user", "ada", bus.admit("zoe", "backup")),
        ("invites a backup user", "ada", bus.invite("new", "backup")),
        ("appoints an admin", "ada", UserRole(user=bus.user("bob"), role="admin")),
        ("demotes an admin", "ada", UserRole(user=bus.user("eve"), role="member")),
        ("revokes an admin", "ada", UserRevoke(user=bus.user("eve"))),
        ("revokes its user", "cyd/recovered", UserRevoke(user=bus.user("cyd"))),
    ]
    return [
        *((f"a device {what} without the code", by, body, RecoveryCodeRequiredError) for what, by, body in bodies),
        ("a member with a code admits an admin", "cyd/recovered", bus.admit("zoe", "admin"), ForbiddenError),
    ]


def _idle_rejections(room: DeviceRoom, unlinked: Head) -> list[Rejection]:
    topic = RoomTopic(key_epoch=1, ciphertext="A" * 38)
    return [
        ("a revoked first device starts an epoch", room.sign("bob", room.rotate()), UnknownUserError),
        (
            "a device signs as if before it was added",
            room.sign("bob/laptop", room.rotate(), unlinked),
            UnknownUserError,
        ),
        ("a user who has rekeyed is added without an epoch", room.sign("ada", room.add("cyd")), ConstraintError),
        ("a device is added as a member", room.sign("ada", room.add("fay/1", new_epoch=True)), ConstraintError),
        ("a topic under a key that a revoked device has", room.sign("ada", topic), ConstraintError),
    ]


def _frame(
    comment: str,
    room: DeviceRoom,
    by: str,
    error: type[UnibusError] | None = None,
    *,
    head: Head | None = None,
    delay: int = 0,
    publisher: str | None = None,
) -> Json:
    """Seal a frame at the current heads, or at the directory head `head`, `delay` seconds after all records."""
    bus, state, number = room.bus, room.state, room.state.epoch.number
    content = FrameContent((SIGNED_AT + delay) * 1000, state.head, head or bus.directory.head, (b"hello",))
    key, session = room.key(number), secret(comment)[:16]
    return {
        "comment": comment,
        "room": state.id,
        "room_key_hex": key.hex(),
        "subject": room_messages(state.id, bus.nkey(publisher) if publisher else bus.user(by)),
        "frame_hex": seal_frame(bus.identity(by).signing, key, state.epoch_ref(number), session, 0, content).data.hex(),
        **({"error": error.code} if error else {"sender": bus.user(by)}),
    }
