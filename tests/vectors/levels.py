"""Vectors for `log.note` and `log.upgrade`, in the form of `records.json`."""

from collections.abc import Callable

from tests.support.builders import ANY_DIGEST
from tests.support.forging import payload_of
from tests.vectors.device_builder import DeviceBus, DeviceRoom
from tests.vectors.logs import Json, Rejection, describe_room, invalid_cases, valid_cases
from unibus._errors import MalformedRecordError, NameInvalidError, RecoveryCodeRequiredError
from unibus.crypto import jws
from unibus.crypto.encoding import dump_json
from unibus.errors import ConstraintError, ForbiddenError, UnknownUserError, UpgradeRequiredError
from unibus.model.bodies import MAX_NOTE_LENGTH, LogNote, LogUpgrade, RoomAdd, RoomArchive, RoomLeave, StrictModel
from unibus.model.records import TYP

NOTE = LogNote(name="example.pin-1", data="aGVsbG8")
UPGRADE = LogUpgrade(level=2)


def level_vectors() -> Json:
    """Build `levels.json`."""
    bus = _bus()
    bus.append("bob", NOTE)
    bus.append("ada", LogNote(name="a" * 64, data="A" * MAX_NOTE_LENGTH))
    bus.append("ada/code", LogNote(name="0", data=""))
    rejections: list[Rejection] = [
        *_malformed(lambda body: bus.sign("ada/code", body)),
        ("a backup user's note", bus.sign("cron", NOTE), ForbiddenError),
        ("an unknown user's note", bus.sign("zoe", NOTE), UnknownUserError),
        ("a member's upgrade", bus.sign("bob", UPGRADE), ForbiddenError),
        ("an upgrade by an admin's device, not the recovery key", bus.sign("ada", UPGRADE), RecoveryCodeRequiredError),
        ("a skipped level", bus.sign("ada/code", LogUpgrade(level=3)), ConstraintError),
        ("an unknown type without an upgrade", _unknown_type(bus, bus.sign("ada", NOTE)), MalformedRecordError),
    ]
    return _document(bus, rejections, [_open_room(bus), _archived_room(bus), *_upgraded_rooms(bus)])


def upgraded_vectors() -> Json:
    """Build `upgraded.json`."""
    bus = _bus()
    bus.append("ada/code", UPGRADE)
    return _document(bus, _after_upgrade(bus, lambda body: bus.sign("ada", body)), [])


def _document(bus: DeviceBus, rejections: list[Rejection], rooms: list[Json]) -> Json:
    return {
        "comment": "Same format as records.json, for a client that implements level 1 only.",
        "directory": {"bus": bus.id, "records": valid_cases(bus.records), "invalid": invalid_cases(rejections)},
        "rooms": rooms,
    }


def _bus() -> DeviceBus:
    bus = DeviceBus({})
    for name in ("bob", "cyd", "rex"):
        bus.append("ada", bus.admit(name))
    bus.append("ada", bus.admit("cron", "backup"))
    for name in ("ada", "ada/code"):
        bus.append("ada", bus.add(name, garbage=True))
    return bus


def _malformed(sign: Callable[[StrictModel], bytes]) -> list[Rejection]:
    def note(**changes: str) -> bytes:
        return sign(NOTE.model_copy(update=changes))

    return [
        ("a note's name in upper case", note(name="Pin"), NameInvalidError),
        ("a note's name is too long", note(name="a" * 65), NameInvalidError),
        ("a note's data has unused bits set", note(data="AB"), MalformedRecordError),
        ("a note's data is too long", note(data="A" * (MAX_NOTE_LENGTH + 2)), MalformedRecordError),
        ("level 1", sign(LogUpgrade.model_construct(level=1)), MalformedRecordError),
    ]


def _unknown_type(bus: DeviceBus, raw: bytes) -> bytes:
    return jws.sign(bus.identity("ada").signing, TYP, dump_json(payload_of(raw) | {"type": "log.future"}))


def _after_upgrade(bus: DeviceBus, sign: Callable[[StrictModel], bytes]) -> list[Rejection]:
    records = {
        "a note": sign(NOTE),
        "another upgrade": sign(LogUpgrade(level=3)),
        "an unknown type": _unknown_type(bus, sign(NOTE)),
        "an unknown format": b"anything",
    }
    return [(f"{comment} after an upgrade", raw, UpgradeRequiredError) for comment, raw in records.items()]


def _open_room(bus: DeviceBus) -> Json:
    room = DeviceRoom(bus, "ada", "with notes")
    room.append("ada", room.add("bob"))
    room.append("ada", RoomAdd(user=bus.user("rex"), role="reader", sealed=ANY_DIGEST))
    room.append("bob", NOTE)
    rejections: list[Rejection] = [
        *_malformed(lambda body: room.sign("ada", body)),
        ("a reader's note", room.sign("rex", NOTE), ForbiddenError),
        ("a non-member's note", room.sign("cyd", NOTE), ForbiddenError),
        ("a member's upgrade", room.sign("bob", UPGRADE), ForbiddenError),
        ("a skipped level", room.sign("ada", LogUpgrade(level=3)), ConstraintError),
    ]
    return describe_room(room.state, room.records, rejections)


def _archived_room(bus: DeviceBus) -> Json:
    room = DeviceRoom(bus, "ada", "archived")
    room.append("ada", RoomArchive())
    rejections: list[Rejection] = [
        ("a note in an archived room", room.sign("ada", NOTE), ConstraintError),
        ("an upgrade of an archived room", room.sign("ada", UPGRADE), ConstraintError),
    ]
    return describe_room(room.state, room.records, rejections)


def _upgraded_rooms(bus: DeviceBus) -> list[Json]:
    room, direct = DeviceRoom(bus, "ada", "upgraded"), DeviceRoom(bus, "bob", "@bob,cyd")
    room.append("ada", UPGRADE)
    direct.append("bob", UPGRADE)
    leaving = ("leaving after an upgrade", direct.sign("bob", RoomLeave()), UpgradeRequiredError)
    return [
        describe_room(room.state, room.records, _after_upgrade(bus, lambda body: room.sign("ada", body))),
        describe_room(direct.state, direct.records, [leaving]),
    ]
