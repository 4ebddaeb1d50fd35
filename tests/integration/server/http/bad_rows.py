"""A table of invalid requests with their expected status and problem type.

Each request has exactly one defect. Signature defects are covered in more depth in `attacks`.
"""

import time
from collections.abc import Callable
from dataclasses import dataclass

from tests.integration.server.http.attacks import INPUT, Edit, instead, plus, put, same, without
from tests.integration.server.http.bad_input import DIRECTORY_PATH, QUICK, Stage
from tests.integration.server.http.serving import raw
from tests.support.builders import ANY_DIGEST, Change, Story, identity, user
from tests.support.forging import REMOVED, altered, header, payload_of, token
from unibus.crypto.blobs import sealed_size
from unibus.crypto.encoding import b64u, dump_json
from unibus.model.bodies import RoomRename, UserRevoke
from unibus.model.records import DIRECTORY, write_record

BLOB = b64u(bytes(32))
DAY = 86_400
"""A clock offset large enough to remain invalid however late the test runs."""


@dataclass(frozen=True)
class Row:
    """A request builder and the expected response."""

    name: str
    status: int
    problem: str
    send: Callable[[Stage], bytes]


def body(text: bytes, edit: Edit = same) -> Callable[[Stage], bytes]:
    """Send `text` as the body of a directory append."""
    return lambda stage: stage.signed("POST", DIRECTORY_PATH, text, edit=edit)


def handle(text: str) -> Callable[[Stage], bytes]:
    """Add zoe with the handle `text`."""
    return lambda stage: stage.change_directory(altered(stage.story.admission("zoe"), "body.handle", text))


def room_change(path: str, value: object) -> Callable[[Stage], bytes]:
    """Rotate the room key with one record field changed."""

    def made(stage: Stage) -> bytes:
        change = stage.room.rotation()
        return stage.change_room(Change(altered(change.raw, path, value), change.sealed))

    return made


def room_name(text: str) -> Callable[[Stage], bytes]:
    """Rename the room to `text`."""

    def made(stage: Stage) -> bytes:
        change = stage.room.sign("ada", RoomRename(name="x"))
        return stage.change_room(Change(altered(change.raw, "body.name", text)))

    return made


def sealed(spoil: Callable[[dict[str, str]], dict[str, str]]) -> Callable[[Stage], bytes]:
    """Rotate the room key with sealed keys that differ from the signed ones."""

    def made(stage: Stage) -> bytes:
        change = stage.room.rotation()
        return stage.change_room(change, sealed=spoil({name: b64u(key) for name, key in change.sealed.items()}))

    return made


def reads(target: str) -> Callable[[Stage], bytes]:
    """Send a signed GET. ROOM in `target` is replaced with the room id."""
    return lambda stage: stage.read(target.replace("ROOM", stage.room.id))


def unsigned(target: str, *headers: tuple[str, str]) -> Callable[[Stage], bytes]:
    return lambda stage: raw("GET", target, [("Host", stage.server.host), *headers])


def begins(size: int, by: str = "ada") -> Callable[[Stage], bytes]:
    return lambda stage: stage.signed("PUT", stage.at_room(f"blobs/{BLOB}/upload"), dump_json({"size": size}), by=by)


def part(stage: Stage) -> bytes:
    """Upload a part without starting the upload."""
    return stage.signed("PATCH", stage.at_room(f"blobs/{BLOB}/upload?offset=0"), b"x" * 16)


def members_without_end(stage: Stage) -> bytes:
    """Send a scaled-down version of a body that would take gigabytes and a minute to validate."""
    text = b",".join(b'"%x":0' % number for number in range(100_000))
    return stage.signed("POST", stage.at_room("records"), b"{%b}" % text, by="rex")


def admission_by(name: str) -> Callable[[Stage], bytes]:
    """Have `name` add zoe to the bus."""
    return lambda stage: stage.change_directory(stage.story.admission("zoe", by=name), by=name)


def keys_too_many(stage: Stage) -> bytes:
    """Attach a sealed key to a directory record."""
    record = stage.story.admission("zoe").decode()
    return stage.signed("POST", DIRECTORY_PATH, dump_json({"record": record, "sealed": {user("ada"): "AAAA"}}))


def other_bus(stage: Stage) -> bytes:
    """A revocation signed for another bus."""
    stranger = Story("bob", at=stage.story.at)
    return stage.change_directory(
        write_record(
            identity("ada").signing,
            stranger.bus,
            DIRECTORY,
            stage.story.directory.head,
            UserRevoke(user=user("bob")),
            at=stage.story.at,
        )
    )


def by(name: str, brought_by: str | None = None) -> Callable[[Stage], bytes]:
    """Have `name` add cyd to the room."""
    return lambda stage: stage.change_room(stage.room.addition("cyd", by=name), by=brought_by or name)


def without_signature(stage: Stage) -> bytes:
    """Send a record with an all-zero signature."""
    signed = stage.story.admission("zoe")
    return stage.change_directory(signed.rpartition(b".")[0] + b"." + b64u(bytes(64)).encode())


def algorithm(name: str) -> Callable[[Stage], bytes]:
    """Send a record with another JWS algorithm."""
    return lambda stage: stage.change_directory(token(header(alg=name), payload_of(stage.story.admission("zoe"))))


def founding(stage: Stage) -> bytes:
    """Try to create the bus again with a guessed token."""
    text = dump_json({"record": stage.story.records[0].decode()})
    headers = [("Host", stage.server.host), ("Authorization", "Bearer guessed"), ("Content-Length", str(len(text)))]
    return raw("POST", "/v1/bus", headers, text)


# fmt: off
HANDLES = [
    "", "Bob", "bo b", ".bob", "-bob", "b" * 33, "bob\n", "bob\0", "../bob", "bob/x",
    # Homoglyphs: other scripts, fullwidth, bold, dotless, combining and invisible characters.
    "b\u00f6b", "b\u043eb", "\uff42ob", "bo\U0001d41b", "b\u0131b", "bo\u0301b", "\u0432\u043e\u0432", "bob\u200b",
    "\u202ebob",
]
ROOM_NAMES = [
    "", " x", "x ", "a\nb", "a\x1b[31mb", "a\u202eb", "a\u200bb", "\ufeffa", "a\u2028b", "a\u00adb",
]
ROOMS = [
    "a", "a" * 25, "a" * 27, "A" * 26, "0" * 26, "..%2f..%2fdirectory", "%2e%2e", "%00", "a" * 25 + "%0a", "directory",
    "a" * 25 + "%D0%B0", "%EF%BD%81" + "a" * 25, "a" * 26 + "%20", "*", "_",
]
BLOBS = [
    "x", "A" * 42, "A" * 44, "A" * 42 + "B", "A" * 42 + "=", "%00" + "A" * 42, "%2e%2e", "..%2f..%2funibus.sqlite3",
]
PAGES = [
    "after=-1", "after=1.0", "after=1e3", "after=", "after=x", "after=2147483649", "after=%D9%A3", "after=%201",
    "limit=-1", "limit=1_0", "limit=0x10", "after=" + "9" * 400,
]
PATHS = [
    "/etc/passwd", "/../etc/passwd", "/v1/../../etc/passwd", "/%2e%2e/%2e%2e/etc/passwd",
    "/docs/..%2f..%2fetc%2fpasswd", "/v1/bus/", "//v1/bus",
    "/v1/bus%00", "/v1%2fbus", "/V1/BUS", "/v1/rooms/", "/docs/docs.css",
    "/.git/config",
]
# fmt: on

ROWS = [
    # Signatures: see also `attacks`.
    Row("unsigned", 401, "signature-missing", lambda s: s.read(edit=without("Signature", INPUT))),
    Row("mis-signed", 401, "signature-invalid", lambda s: s.read(send={"target": DIRECTORY_PATH + "?after=1"})),
    Row("in another's name", 401, "signature-invalid", lambda s: s.read(edit=put(INPUT, user("ada"), user("bob")))),
    Row("stale", 401, "signature-stale", lambda s: s.read(sign={"created": int(time.time()) - 63})),
    Row("future", 401, "signature-stale", lambda s: s.read(sign={"created": int(time.time()) + 63})),
    Row("signed for another bus", 403, "wrong-bus", lambda s: s.read(sign={"bus": ANY_DIGEST})),
    Row("unknown signer", 403, "unknown-user", lambda s: s.read(by="zoe")),
    Row("unknown invite", 404, "invite-unknown", lambda s: s.read("/v1/join", by="zoe")),
    Row("creating a second bus", 403, "bootstrap-token-invalid", founding),
    # Bodies.
    Row("body over the limit", 413, "too-large", body(b"x" * (QUICK.record_body + 1))),
    Row("Content-Length over the limit", 413, "too-large", body(b"{}", instead("Content-Length", "999999999"))),
    Row("body that is slow", 408, "request-timeout", body(b"{}", instead("Content-Length", "9"))),
    Row("compressed body", 400, "invalid-input", body(b"{}", plus("Content-Encoding", "gzip"))),
    Row("not JSON", 400, "invalid-input", body(b"record=x")),
    Row("invalid UTF-8", 400, "invalid-input", body(b'{"record": "\xff\xfe"}')),
    Row("half a surrogate pair", 400, "invalid-input", body(b'{"record": "\\ud800"}')),
    Row("JSON of another kind", 400, "invalid-input", body(b'["record"]')),
    Row("JSON too deep", 400, "invalid-input", body(b'{"record": ' + b"[" * 60_000 + b"]" * 60_000 + b"}")),
    Row(
        "JSON too deep in an unknown member",
        400,
        "invalid-input",
        body(b'{"x": ' + b"[" * 60_000 + b"]" * 60_000 + b"}"),
    ),
    Row("extra field", 400, "invalid-input", body(b'{"record": "x", "admin": true}')),
    Row("too many fields", 400, "list-too-long", members_without_end),
    Row("missing field", 400, "invalid-input", body(b"{}")),
    Row("wrong field type", 400, "invalid-input", body(b'{"record": 5}')),
    Row("an endless number", 400, "invalid-input", body(b'{"record": ' + b"9" * 50_000 + b"}")),
    Row("an empty record", 400, "invalid-input", body(b'{"record": ""}')),
    Row("no record at all", 400, "malformed-record", body(b'{"record": "a.b.c"}')),
    Row("a record over the limit", 400, "invalid-input", body(dump_json({"record": "x" * 65_537}))),
    # Records.
    Row("another bus", 403, "wrong-bus", other_bus),
    Row("wrong previous hash", 409, "head-conflict", room_change("prev", ANY_DIGEST)),
    Row("skipped sequence", 409, "head-conflict", room_change("seq", 5)),
    Row("old sequence", 409, "head-conflict", room_change("seq", 2)),
    Row("an unknown type", 400, "malformed-record", room_change("type", "room.explode")),
    Row("a type of the other log", 400, "malformed-record", room_change("type", "user.revoke")),
    Row("another room's log", 400, "malformed-record", room_change("log", "room/" + "a" * 26)),
    Row("the directory's log", 400, "malformed-record", room_change("log", "directory")),
    Row("extra record field", 400, "malformed-record", room_change("body.also", 1)),
    Row("missing record field", 400, "malformed-record", room_change("body.sealed", REMOVED)),
    Row("another version", 400, "malformed-record", room_change("v", 2)),
    Row("a clock that is slow", 400, "invalid-input", room_change("at", int(time.time()) - DAY)),
    Row("a clock that is fast", 400, "invalid-input", room_change("at", int(time.time()) + DAY)),
    Row("unknown directory head", 409, "head-conflict", room_change("dir.hash", ANY_DIGEST)),
    Row("future directory head", 409, "head-conflict", room_change("dir.seq", 99)),
    Row("an epoch left out", 422, "constraint-violated", room_change("body.epoch.number", 3)),
    Row("a signature of zeros", 400, "malformed-record", without_signature),
    Row("no algorithm", 400, "malformed-record", algorithm("none")),
    Row("a hashing algorithm", 400, "malformed-record", algorithm("HS256")),
    Row("a member adds", 403, "forbidden", by("bob")),
    Row("a reader adds", 403, "forbidden", by("rex")),
    Row("an outsider adds", 404, "not-found", by("cyd")),
    Row("an unknown user adds", 403, "unknown-user", by("zoe")),
    Row("record and request signers differ", 403, "forbidden", by("ada", "bob")),
    Row("a member admits", 403, "forbidden", admission_by("bob")),
    Row("a handle that is taken", 422, "constraint-violated", handle("bob")),
    Row(
        "a user twice",
        422,
        "constraint-violated",
        lambda s: s.change_directory(s.story.admission("bob", handle="bob2")),
    ),
    Row(
        "the last admin is revoked", 422, "constraint-violated", lambda s: s.change_directory(s.story.revocation("ada"))
    ),
    Row("keys with a directory record", 400, "invalid-input", keys_too_many),
    # Sealed keys.
    Row("no sealed keys", 422, "constraint-violated", sealed(lambda _: {})),
    Row(
        "a sealed key missing",
        422,
        "constraint-violated",
        sealed(lambda k: {n: v for n, v in k.items() if n != user("bob")}),
    ),
    Row("a sealed key too many", 422, "constraint-violated", sealed(lambda k: k | {user("cyd"): k[user("bob")]})),
    Row("a sealed key exchanged", 422, "constraint-violated", sealed(lambda k: k | {user("bob"): k[user("ada")]})),
    Row("a sealed key cut short", 400, "invalid-input", sealed(lambda k: k | {user("bob"): k[user("bob")][:-4]})),
    Row("a sealed key with invalid base64", 400, "invalid-input", sealed(lambda k: k | {user("bob"): "+/=="})),
    Row("a sealed key for nobody", 400, "invalid-input", sealed(lambda k: k | {"bob": k[user("bob")]})),
    # Names, including homoglyphs.
    *(Row(f"the handle {text!a}", 400, "name-invalid", handle(text)) for text in HANDLES),
    Row("a room name too long", 400, "name-invalid", room_name("x" * 65)),
    *(Row(f"the room name {text!a}", 422, "constraint-violated", room_name(text)) for text in ROOM_NAMES),
    # URLs.
    *(Row(f"the room {text}", 400, "invalid-input", reads(f"/v1/rooms/{text}/records")) for text in ROOMS),
    Row("unknown room", 404, "not-found", reads(f"/v1/rooms/{'a' * 26}/records")),
    Row("a foreign room", 404, "not-found", lambda s: s.read(s.at_room("records"), by="cyd")),
    Row("foreign keys", 404, "not-found", lambda s: s.read(s.at_room("keys"), by="cyd")),
    Row("foreign blobs", 404, "not-found", lambda s: s.read(s.at_room("blobs"), by="cyd")),
    Row("audit log without admin role", 403, "forbidden", lambda s: s.read("/v1/audit", by="bob")),
    *(Row(f"the page {text}", 400, "invalid-input", reads(f"{DIRECTORY_PATH}?{text}")) for text in PAGES),
    Row("more than a page", 400, "list-too-long", reads(f"{DIRECTORY_PATH}?limit=501")),
    Row("invalid room cursor", 400, "invalid-input", reads("/v1/rooms?after=../x")),
    *(Row(f"the blob {text}", 400, "invalid-input", reads(f"/v1/rooms/ROOM/blobs/{text}/info")) for text in BLOBS),
    Row("unknown blob", 404, "not-found", reads(f"/v1/rooms/ROOM/blobs/{BLOB}")),
    Row("a blob smaller than an empty one", 400, "invalid-input", begins(sealed_size(0) - 1)),
    Row("a blob too large", 413, "too-large", begins(9007199254740991)),
    Row("a reader's blob", 403, "forbidden", begins(sealed_size(0), by="rex")),
    Row("part without an upload", 404, "not-found", part),
    *(Row(f"the path {text}", 404, "not-found", unsigned(text)) for text in PATHS),
    Row("an address too long", 414, "uri-too-long", unsigned("/v1/bus?" + "x" * 5000)),
    Row("headers too large", 431, "headers-too-large", unsigned("/v1/bus", ("X", "x" * 9000))),
]
