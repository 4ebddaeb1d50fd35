"""Vectors for records and log rules: complete logs, and invalid next records."""

from collections.abc import Sequence

from tests.support.builders import (
    ANY_DIGEST,
    SIGNED_AT,
    DirectoryBuilder,
    RoomBuilder,
    SignedChange,
    first_identity,
    salt,
    user,
)
from tests.support.forging import REMOVED, alter_record, header, pad_record, payload_of, token
from unibus._errors import HeadConflictError, LogForkedError, MalformedRecordError, NameInvalidError, WrongBusError
from unibus.crypto.encoding import dump_json
from unibus.crypto.heads import EMPTY_HEAD, Head
from unibus.errors import ConstraintError, ForbiddenError, UnibusError, UnknownUserError
from unibus.model.bodies import RoomAdd, RoomRotate, StrictModel, UserRevoke, UserRole
from unibus.model.records import DEFAULT_MAX_BYTES, DIRECTORY, MAX_BYTES, read_record, room_log, write_record
from unibus.model.room import VerifiedRoom

Json = dict[str, object]
Rejection = tuple[str, bytes, type[UnibusError]]


def log_vectors() -> Json:
    """Build `records.json`."""
    dir_builder = DirectoryBuilder(single_device=True)
    dir_builder.admit("bob", "cyd", "eve", "rex")
    before = dir_builder.directory.head
    shared = RoomBuilder(dir_builder)
    shared.add("bob", "eve")
    shared.add("rex", role="reader")
    shared.apply(shared.sign_remove("eve"))
    since_join = RoomBuilder(dir_builder, history="since-join", name="secrets")
    since_join.add("bob")
    dir_builder.revoke("eve")
    shared.apply(shared.sign_rotate(by="bob"))
    shared_rejections = _shared_rejections(shared, before)
    return {
        "comment": (
            "Complete logs, and invalid next records with their error codes. Room records are checked "
            "against the complete directory. `holders` are the recipients of the current epoch's key."
        ),
        "directory": {
            "bus": dir_builder.bus,
            "records": valid_cases(dir_builder.records),
            "invalid": invalid_cases(_directory_rejections(dir_builder)),
        },
        "rooms": [room_case(shared, shared_rejections), room_case(since_join, _since_join_rejections(since_join))],
    }


def valid_cases(records: Sequence[bytes]) -> list[Json]:
    parsed = map(read_record, records)
    return [
        {"comment": r.type, "record": r.raw.decode(), "head": {"sequence": r.sequence, "hash": r.head.hash}}
        for r in parsed
    ]


def invalid_cases(rejections: Sequence[Rejection]) -> list[Json]:
    return [{"comment": comment, "record": raw.decode(), "error": error.code} for comment, raw, error in rejections]


def room_case(room: RoomBuilder, rejections: Sequence[Rejection]) -> Json:
    return describe_room(room.state, room.records, rejections)


def describe_room(state: VerifiedRoom, records: Sequence[bytes], rejections: Sequence[Rejection]) -> Json:
    """Describe a room's log, its resulting state, and invalid next records."""
    return {
        "room": state.id,
        "history": state.history if records else None,
        "records": valid_cases(records),
        "roles": dict(sorted(state.roles.items())),
        "epoch": len(state.epochs),
        "holders": sorted(state.holders()),
        "invalid": invalid_cases(rejections),
    }


def _malformed_variants(raw: bytes) -> list[Rejection]:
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
        ("another user's kid", token(header(kid=user("bob")), payload)),
        ("a duplicate key in the header", token(dump_json(header())[:-1] + b',"alg":"EdDSA"}', payload)),
        ("a duplicate key in the payload", token(header(), json[:-1] + b',"v":1}')),
        ("a payload in UTF-16", token(header(), json.decode().encode("utf-16"))),
        ("a payload with a byte order mark", token(header(), b"\xef\xbb\xbf" + json)),
        ("padded base64url", b".".join((head, body, signature + b"=="))),
        ("a changed payload", b".".join((head, body[:-4] + b"AAAA", signature))),
        ("one byte more than its type allows", pad_record(raw, MAX_BYTES.get(payload["type"], DEFAULT_MAX_BYTES) + 1)),
        ("two parts", b".".join((head, body))),
        ("a future version", alter_record(raw, "v", 2)),
        ("a version of 1.0", alter_record(raw, "v", 1.0)),
        ("a time of -0", token(header(), json.replace(b'"at":%d' % payload["at"], b'"at":-0'))),
        ("an extra member called name", alter_record(raw, "body.name", "")),
        ("a version that is true", alter_record(raw, "v", True)),
        ("a number as text", alter_record(raw, "seq", str(payload["seq"]))),
        ("an extra member", alter_record(raw, "more", 1)),
        ("an extra member in the body", alter_record(raw, "body.more", 1)),
        ("a member missing in the body", alter_record(raw, "body." + min(payload["body"]), REMOVED)),
        ("an unknown type", alter_record(raw, "type", "user.promote")),
        (
            "a hash with unused bits set",
            alter_record(raw, "prev", payload["prev"][:-1] + _flip_unused_bit(payload["prev"][-1])),
        ),
    ]
    return [(comment, bad, MalformedRecordError) for comment, bad in forged]


def _flip_unused_bit(character: str) -> str:
    alphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"
    return alphabet[alphabet.index(character) ^ 1]


def _directory_rejections(dir_builder: DirectoryBuilder) -> list[Rejection]:
    bob = UserRevoke(user=user("bob"))

    def sign(bus: str | None, after: Head) -> bytes:
        return write_record(first_identity("ada").signing, bus, DIRECTORY, after, bob, at=SIGNED_AT)

    head = dir_builder.directory.head
    return [
        *_malformed_variants(dir_builder.sign_revoke("bob")),
        ("another bus", sign(ANY_DIGEST, head), WrongBusError),
        ("no bus", sign(None, head), WrongBusError),
        ("no predecessor", alter_record(dir_builder.sign_revoke("bob"), "prev", None), HeadConflictError),
        ("a handle in upper case", alter_record(dir_builder.sign_admit("zoe"), "body.handle", "Zoe"), NameInvalidError),
        ("another predecessor", sign(dir_builder.bus, Head(head.sequence, bytes(32))), HeadConflictError),
        ("a gap", sign(dir_builder.bus, Head(head.sequence + 1, head.digest)), HeadConflictError),
        ("a second genesis record", sign(dir_builder.bus, EMPTY_HEAD), HeadConflictError),
        ("a member admits", dir_builder.sign_admit("zoe", by="bob"), ForbiddenError),
        ("an unknown user admits", dir_builder.sign_admit("zoe", by="zoe"), UnknownUserError),
        ("a revoked user revokes", dir_builder.sign_revoke("ada", by="eve"), UnknownUserError),
        ("a revoked identity is added again", dir_builder.sign_admit("eve", handle="eva"), ConstraintError),
        ("an identity under a second handle", dir_builder.sign_admit("bob", handle="bobby"), ConstraintError),
        ("a handle that is taken", dir_builder.sign_admit("zoe", handle="bob"), ConstraintError),
        ("the last admin leaves", dir_builder.sign_revoke("ada"), ConstraintError),
        (
            "the last admin is demoted",
            dir_builder.sign("ada", UserRole(user=user("ada"), role="member")),
            ConstraintError,
        ),
        ("a room record", RoomBuilder(dir_builder, name="x").records[0], MalformedRecordError),
    ]


def _shared_rejections(room: RoomBuilder, before: Head) -> list[Rejection]:
    dir_builder = room.builder

    def sign(body: StrictModel, *, by: str = "bob", bus: str | None = None, directory: Head | None = None) -> bytes:
        directory_head = directory or dir_builder.directory.head
        head = room.state.head
        return write_record(
            first_identity(by).signing,
            bus or dir_builder.bus,
            room_log(room.id),
            head,
            body,
            at=SIGNED_AT,
            directory=directory_head,
        )

    def rotate(**changes: object) -> RoomRotate:
        return RoomRotate(epoch=room.epoch().model_copy(update=changes), sealed=ANY_DIGEST)

    def rejection(change: SignedChange, error: type[UnibusError], comment: str) -> Rejection:
        return (comment, change.raw, error)

    unknown = Head(dir_builder.directory.head.sequence, bytes(32))
    commitment = ANY_DIGEST[:-1] + "B"
    return [
        *_malformed_variants(room.sign_rotate().raw),
        (
            "a commitment with unused bits set",
            alter_record(room.sign_rotate().raw, "body.epoch.commitment", commitment),
            MalformedRecordError,
        ),
        ("no directory head", alter_record(room.sign_rotate().raw, "dir", None), MalformedRecordError),
        ("a directory head that is in no log", sign(rotate(), directory=unknown), LogForkedError),
        ("an older directory head than the room's last record", sign(rotate(), directory=before), ConstraintError),
        ("another bus", sign(rotate(), bus=ANY_DIGEST), WrongBusError),
        ("a skipped epoch", sign(rotate(number=room.state.epoch.number + 2)), ConstraintError),
        ("a repeated epoch", sign(rotate(number=room.state.epoch.number)), ConstraintError),
        ("no link to the previous key, where history is shared", sign(rotate(previous=None)), ConstraintError),
        rejection(room.sign_rotate(by="rex"), ForbiddenError, "a reader starts an epoch"),
        rejection(room.sign_rotate(by="cyd"), ForbiddenError, "a non-member starts an epoch"),
        rejection(room.sign_rotate(by="eve"), UnknownUserError, "a revoked user starts an epoch"),
        rejection(
            room.sign_rotate(by="eve", directory_head=before),
            ConstraintError,
            "a revoked user signs as if before the revocation",
        ),
        rejection(room.sign_add("cyd", by="bob"), ForbiddenError, "a member adds"),
        rejection(room.sign_add("bob"), ConstraintError, "a member is added twice"),
        rejection(room.sign_add("zoe"), ConstraintError, "an unknown user is added"),
        rejection(room.sign_remove("rex", by="bob"), ForbiddenError, "a member removes"),
        rejection(room.sign_remove("cyd"), ConstraintError, "a non-member is removed"),
        rejection(room.sign_remove("ada"), ConstraintError, "an owner removes themselves"),
        rejection(room.created, HeadConflictError, "a second room.create"),
    ]


def _since_join_rejections(room: RoomBuilder) -> list[Rejection]:
    linked = room.epoch().model_copy(update={"previous": "A" * 64})
    bare = RoomAdd(user=user("rex"), role="member", sealed=ANY_DIGEST)
    return [
        ("an addition without an epoch", room.sign("ada", bare).raw, ConstraintError),
        (
            "a link to the previous key",
            room.sign("ada", RoomRotate(epoch=linked, sealed=ANY_DIGEST)).raw,
            ConstraintError,
        ),
        ("another room's record", RoomBuilder(room.builder, name=salt("x")).records[0], MalformedRecordError),
    ]
