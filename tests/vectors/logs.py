"""Vectors for records and log rules: complete logs, and invalid next records."""

from collections.abc import Sequence

from tests.support.builders import ANY_DIGEST, AT, Change, RoomStory, Story, identity, salt, user
from tests.support.forging import REMOVED, altered, header, payload_of, token
from unibus.crypto.encoding import dump_json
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
from unibus.model.bodies import RoomAdd, RoomRotate, Strict, UserRevoke, UserRole
from unibus.model.records import DIRECTORY, read_record, room_log, write_record

Json = dict[str, object]
Refusal = tuple[str, bytes, type[UnibusError]]


def log_vectors() -> Json:
    """Build `records.json`."""
    story = Story()
    story.admit("bob", "cyd", "eve", "rex")
    before = story.directory.head
    shared = RoomStory(story)
    shared.add("bob", "eve")
    shared.add("rex", role="reader")
    shared.take(shared.removal("eve"))
    since = RoomStory(story, history="since-join", name="secrets")
    since.add("bob")
    story.revoke("eve")
    shared.take(shared.rotation(by="bob"))
    refused_shared = _shared_refusals(shared, before)
    return {
        "comment": (
            "Complete logs, and invalid next records with their error codes. Room records are checked "
            "against the complete directory. `holders` are the recipients of the current epoch's key."
        ),
        "directory": {
            "bus": story.bus,
            "records": good_cases(story.records),
            "refused": bad_cases(_directory_refusals(story)),
        },
        "rooms": [room_case(shared, refused_shared), room_case(since, _since_refusals(since))],
    }


def good_cases(records: Sequence[bytes]) -> list[Json]:
    read = map(read_record, records)
    return [
        {"comment": r.type, "record": r.raw.decode(), "head": {"sequence": r.sequence, "hash": r.head.hash}}
        for r in read
    ]


def bad_cases(refusals: Sequence[Refusal]) -> list[Json]:
    return [{"comment": why, "record": raw.decode(), "error": error.code} for why, raw, error in refusals]


def room_case(room: RoomStory, refused: Sequence[Refusal]) -> Json:
    """Describe a room's log, its resulting state, and invalid next records."""
    return {
        "room": room.id,
        "history": room.state.history,
        "records": good_cases(room.records),
        "roles": dict(sorted(room.state.roles.items())),
        "epoch": room.state.epoch.number,
        "holders": sorted(room.state.holders()),
        "refused": bad_cases(refused),
    }


def _form(raw: bytes) -> list[Refusal]:
    """Derive malformed variants of a valid record signed by Ada."""
    payload = payload_of(raw)
    json = dump_json(payload)
    head, body, signature = raw.split(b".")
    none = token(header(alg="none"), payload).rpartition(b".")[0] + b"."
    forged = [
        ("alg none, without a signature", none),
        ("alg none, with a signature", token(header(alg="none"), payload)),
        ("alg HS256", token(header(alg="HS256"), payload)),
        ("another typ", token(header(typ="unibus-card+jws"), payload)),
        ("crit", token(header(crit=["b64"]), payload)),
        ("an extra header member", token(header(jwk={}), payload)),
        ("no kid", token({"alg": "EdDSA", "typ": "unibus-record+jws"}, payload)),
        ("another's kid", token(header(kid=user("bob")), payload)),
        ("a duplicate key in the header", token(dump_json(header())[:-1] + b',"alg":"EdDSA"}', payload)),
        ("a duplicate key in the payload", token(header(), json[:-1] + b',"v":1}')),
        ("a payload in UTF-16", token(header(), json.decode().encode("utf-16"))),
        ("a payload with a byte order mark", token(header(), b"\xef\xbb\xbf" + json)),
        ("padded base64url", b".".join((head, body, signature + b"=="))),
        ("a changed payload", b".".join((head, body[:-4] + b"AAAA", signature))),
        ("two parts", b".".join((head, body))),
        ("a future version", altered(raw, "v", 2)),
        ("a version that is true", altered(raw, "v", True)),
        ("a number as text", altered(raw, "seq", str(payload["seq"]))),
        ("an extra member", altered(raw, "more", 1)),
        ("an extra member in the body", altered(raw, "body.more", 1)),
        ("a member missing in the body", altered(raw, "body." + min(payload["body"]), REMOVED)),
        ("an unknown type", altered(raw, "type", "user.promote")),
        ("a hash with unused bits set", altered(raw, "prev", payload["prev"][:-1] + _next(payload["prev"][-1]))),
    ]
    return [(why, bad, MalformedRecordError) for why, bad in forged]


def _next(character: str) -> str:
    alphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"
    return alphabet[alphabet.index(character) ^ 1]


def _directory_refusals(story: Story) -> list[Refusal]:
    bob = UserRevoke(user=user("bob"))

    def place(bus: str | None, after: Head) -> bytes:
        return write_record(identity("ada").signing, bus, DIRECTORY, after, bob, at=AT)

    head = story.directory.head
    return [
        *_form(story.revocation("bob")),
        ("another bus", place(ANY_DIGEST, head), WrongBusError),
        ("no bus", place(None, head), WrongBusError),
        ("another predecessor", place(story.bus, Head(head.sequence, bytes(32))), HeadConflictError),
        ("a gap", place(story.bus, Head(head.sequence + 1, head.digest)), HeadConflictError),
        ("a second first record", place(story.bus, EMPTY), HeadConflictError),
        ("a member admits", story.admission("zoe", by="bob"), ForbiddenError),
        ("an unknown user admits", story.admission("zoe", by="zoe"), UnknownUserError),
        ("a revoked user revokes", story.revocation("ada", by="eve"), UnknownUserError),
        ("a revoked identity comes back", story.admission("eve", handle="eva"), ConstraintError),
        ("an identity under a second handle", story.admission("bob", handle="bobby"), ConstraintError),
        ("a handle that is taken", story.admission("zoe", handle="bob"), ConstraintError),
        ("the last admin leaves", story.revocation("ada"), ConstraintError),
        ("the last admin steps down", story.sign("ada", UserRole(user=user("ada"), role="member")), ConstraintError),
        ("a room's record", RoomStory(story, name="x").records[0], MalformedRecordError),
    ]


def _shared_refusals(room: RoomStory, before: Head) -> list[Refusal]:
    story = room.story

    def place(body: Strict, *, by: str = "bob", bus: str | None = None, directory: Head | None = None) -> bytes:
        named = directory or story.directory.head
        head = room.state.head
        return write_record(
            identity(by).signing, bus or story.bus, room_log(room.id), head, body, at=AT, directory=named
        )

    def rotate(**changes: object) -> RoomRotate:
        return RoomRotate(epoch=room.epoch().model_copy(update=changes), sealed=ANY_DIGEST)

    def signed(change: Change, error: type[UnibusError], why: str) -> Refusal:
        return (why, change.raw, error)

    unknown = Head(story.directory.head.sequence, bytes(32))
    commitment = ANY_DIGEST[:-1] + "B"
    return [
        *_form(room.rotation().raw),
        (
            "a commitment with unused bits set",
            altered(room.rotation().raw, "body.epoch.commitment", commitment),
            MalformedRecordError,
        ),
        ("no directory head", altered(room.rotation().raw, "dir", None), MalformedRecordError),
        ("a directory head that is in no log", place(rotate(), directory=unknown), LogForkedError),
        ("an older directory head than the room's last record", place(rotate(), directory=before), ConstraintError),
        ("another bus", place(rotate(), bus=ANY_DIGEST), WrongBusError),
        ("a skipped epoch", place(rotate(number=room.state.epoch.number + 2)), ConstraintError),
        ("an epoch again", place(rotate(number=room.state.epoch.number)), ConstraintError),
        ("no link to the previous key, where history is shared", place(rotate(previous=None)), ConstraintError),
        signed(room.rotation(by="rex"), ForbiddenError, "a reader starts an epoch"),
        signed(room.rotation(by="cyd"), ForbiddenError, "a non-member starts an epoch"),
        signed(room.rotation(by="eve"), UnknownUserError, "a revoked user starts an epoch"),
        signed(
            room.rotation(by="eve", knows=before), ConstraintError, "a revoked user signs as if before the revocation"
        ),
        signed(room.addition("cyd", by="bob"), ForbiddenError, "a member adds"),
        signed(room.addition("bob"), ConstraintError, "a member twice"),
        signed(room.addition("zoe"), ConstraintError, "an unknown user is added"),
        signed(room.removal("rex", by="bob"), ForbiddenError, "a member removes"),
        signed(room.removal("cyd"), ConstraintError, "a non-member is removed"),
        signed(room.removal("ada"), ConstraintError, "an owner removes themselves"),
        signed(room.created, HeadConflictError, "the creation again"),
    ]


def _since_refusals(room: RoomStory) -> list[Refusal]:
    linked = room.epoch().model_copy(update={"previous": "A" * 64})
    bare = RoomAdd(user=user("rex"), role="member", sealed=ANY_DIGEST)
    return [
        ("an addition without an epoch", room.sign("ada", bare).raw, ConstraintError),
        (
            "a link to the previous key",
            room.sign("ada", RoomRotate(epoch=linked, sealed=ANY_DIGEST)).raw,
            ConstraintError,
        ),
        ("another room's record", RoomStory(room.story, name=salt("x")).records[0], MalformedRecordError),
    ]
