"""A table of attacks on signed requests, and a builder for tampered requests.

Each attack changes what is signed (`sign`), what is sent (`send`) or the headers (`edit`) of a valid request, and gives
the expected response. Requests are built by hand because no HTTP client would send them.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from tests.integration.server.http.raw_server import raw_request
from unibus.crypto import httpsig, nkeys
from unibus.crypto.encoding import b64u

NOW = 1_800_000_000
BUS, OTHER_BUS = b64u(bytes([7]) * 32), b64u(bytes([8]) * 32)
NONCE = b64u(bytes(16))
ALICE, BOB, OUTSIDER = (nkeys.SigningKey.from_seed(bytes([i]) * 32) for i in (1, 2, 3))
LIMIT = 1000
TARGET = "/v1/things/%7Ea?after=0"
POST = {"method": "POST", "body": b"hello"}

Headers = list[tuple[str, str]]
HeaderEdit = Callable[[Headers], Headers]


def build_request(host: str, sign: dict[str, Any], send: dict[str, Any], edit: HeaderEdit) -> bytes:
    """Build a valid request, with overrides for what is signed and what is sent."""
    to_sign: dict[str, Any] = {"method": "GET", "target": TARGET, "body": b"", "key": ALICE, "host": host} | sign
    signed = httpsig.sign(
        to_sign["key"],
        to_sign["method"],
        f"http://{to_sign['host']}{to_sign['target']}",
        to_sign["body"],
        bus=to_sign.get("bus", BUS),
        created=to_sign.get("created", NOW),
        nonce=to_sign.get("nonce", NONCE),
        server_nonce=to_sign.get("server_nonce"),
    )
    to_send: dict[str, Any] = {"host": host} | {name: to_sign[name] for name in ("method", "target", "body")} | send
    headers = [("Host", to_send["host"]), *signed.items()]
    if to_send["body"]:
        headers.append(("Content-Length", str(len(to_send["body"]))))
    return raw_request(
        to_send["method"], to_send["target"], edit(headers), to_send["body"], to_send.get("version", "1.1")
    )


def unchanged(headers: Headers) -> Headers:
    return headers


def remove_headers(*names: str) -> HeaderEdit:
    return lambda headers: [(name, value) for name, value in headers if name not in names]


def add_header(name: str, value: str) -> HeaderEdit:
    return lambda headers: [*headers, (name, value)]


def replace_in_header(name: str, old: str, new: str) -> HeaderEdit:
    return lambda headers: [(n, value.replace(old, new, 1) if n == name else value) for n, value in headers]


def set_header(name: str, new: str) -> HeaderEdit:
    return lambda headers: [(n, new if n == name else value) for n, value in headers]


def duplicate_header(name: str) -> HeaderEdit:
    return lambda headers: [*headers, *((n, value) for n, value in headers if n == name)]


@dataclass(frozen=True)
class Attack:
    name: str
    status: int
    problem: str | None
    sign: dict[str, Any] = field(default_factory=dict)
    send: dict[str, Any] = field(default_factory=dict)
    edit: HeaderEdit = unchanged


INVALID = (401, "signature-invalid")
INPUT = "Signature-Input"
STALE = {"created": NOW - 61}
OTHER_DIGEST = httpsig.content_digest(b"hallo")
OTHER_HOST = {"host": "bus.example"}
PATH_IN_HOST = {"host": "bus.example/v1", "target": TARGET.removeprefix("/v1")}

ATTACKS = [
    Attack("unsigned", 401, "signature-missing", edit=remove_headers("Signature", INPUT)),
    Attack("input without signature", 401, "signature-missing", edit=remove_headers("Signature")),
    Attack("signature without input", 401, "signature-missing", edit=remove_headers(INPUT)),
    Attack(
        "signed by Bob in Alice's name",
        *INVALID,
        sign={"key": BOB},
        edit=replace_in_header(INPUT, BOB.public, ALICE.public),
    ),
    Attack("signed by Alice in Bob's name", *INVALID, edit=replace_in_header(INPUT, ALICE.public, BOB.public)),
    Attack("a signature of zeros", *INVALID, edit=set_header("Signature", f"unibus=:{'A' * 86}==:")),
    Attack("stale", 401, "signature-stale", sign=STALE),
    Attack("from the future", 401, "signature-stale", sign={"created": NOW + 61}),
    Attack("timestamp rewritten", *INVALID, sign=STALE, edit=replace_in_header(INPUT, str(NOW - 61), str(NOW))),
    Attack("unknown signer", 403, "unknown-user", sign={"key": OUTSIDER}),
    Attack(
        "bad signature does not reveal that the signer is unknown",
        *INVALID,
        sign={"key": OUTSIDER},
        send={"method": "PUT"},
    ),
    Attack("signed for another bus", 403, "wrong-bus", sign={"bus": OTHER_BUS}),
    Attack("bus id rewritten", *INVALID, sign={"bus": OTHER_BUS}, edit=replace_in_header(INPUT, OTHER_BUS, BUS)),
    Attack("other method", *INVALID, send={"method": "DELETE"}),
    Attack("HEAD for GET", 401, None, send={"method": "HEAD"}),
    Attack("lowercase method", 400, "blank", send={"method": "get"}),
    Attack("other path", *INVALID, send={"target": "/v1/other/%7Ea?after=0"}),
    Attack("same path, decoded", *INVALID, send={"target": "/v1/things/~a?after=0"}),
    Attack("same path, other case of the encoding", *INVALID, send={"target": "/v1/things/%7ea?after=0"}),
    Attack("dot segments in the path", *INVALID, send={"target": "/v1/x/../things/%7Ea?after=0"}),
    Attack("other query", *INVALID, send={"target": "/v1/things/%7Ea?after=1"}),
    Attack("no query", *INVALID, send={"target": "/v1/things/%7Ea"}),
    Attack("query with a parameter more", *INVALID, send={"target": TARGET + "&limit=1"}),
    Attack("other host", *INVALID, send={"host": "elsewhere.example"}),
    Attack("path prefix in the host", 400, "invalid-input", sign=OTHER_HOST, send=PATH_IN_HOST),
    Attack("a host with a user", 400, "invalid-input", sign={"host": "a@bus.example"}, send={"host": "a@bus.example"}),
    Attack("no host", 400, "blank", edit=remove_headers("Host")),
    Attack("no host, as in HTTP/1.0", 400, "invalid-input", send={"version": "1.0"}, edit=remove_headers("Host")),
    Attack("two hosts", 400, "blank", edit=add_header("Host", "elsewhere.example")),
    Attack(
        "absolute-form target",
        400,
        "invalid-input",
        sign=OTHER_HOST,
        send={"target": f"http://bus.example{TARGET}"},
    ),
    Attack(
        "a forwarded host",
        *INVALID,
        sign=OTHER_HOST,
        send={"host": "b"},
        edit=add_header("X-Forwarded-Host", "bus.example"),
    ),
    Attack("other body", *INVALID, sign=POST, send={"body": b"hallo"}),
    Attack(
        "other body with its digest",
        *INVALID,
        sign=POST,
        send={"body": b"hallo"},
        edit=set_header("Content-Digest", OTHER_DIGEST),
    ),
    Attack("body taken out", *INVALID, sign=POST, send={"body": b""}),
    Attack("body put in", *INVALID, sign={"method": "POST"}, send={"body": b"hello"}),
    Attack(
        "body put in, its digest not signed",
        *INVALID,
        sign={"method": "POST"},
        send={"body": b"hello"},
        edit=add_header("Content-Digest", OTHER_DIGEST),
    ),
    Attack("digest taken out", *INVALID, sign=POST, edit=remove_headers("Content-Digest")),
    Attack("two digests", *INVALID, sign=POST, edit=duplicate_header("Content-Digest")),
    Attack("a weak digest", *INVALID, sign=POST, edit=set_header("Content-Digest", "md5=:XUFAKrxLKna5cZ2REBfFkg==:")),
    Attack("compressed body", 400, "invalid-input", sign=POST, edit=add_header("Content-Encoding", "gzip")),
    Attack("two signatures in two lines", *INVALID, edit=duplicate_header("Signature")),
    Attack("two inputs in two lines", *INVALID, edit=duplicate_header(INPUT)),
    Attack("an extra label", *INVALID, edit=replace_in_header(INPUT, "unibus=", "more=(), unibus=")),
    Attack("fewer components", *INVALID, edit=replace_in_header(INPUT, ' "@target-uri"', "")),
    Attack("an unknown component", *INVALID, edit=replace_in_header(INPUT, '")', '" "date")')),
    Attack("an unknown parameter", *INVALID, edit=replace_in_header(INPUT, ";alg", ";more=1;alg")),
    Attack("a parameter twice", *INVALID, edit=replace_in_header(INPUT, ";alg", f";created={NOW};alg")),
    Attack("unknown server nonce", 401, "nonce-unknown", sign={"server_nonce": "B" * 22}),
    Attack(
        "unknown server nonce does not reveal that the signer is unknown",
        401,
        "nonce-unknown",
        sign={"key": OUTSIDER, "server_nonce": "B" * 22},
    ),
    Attack(
        "unknown server nonce, badly signed",
        401,
        "nonce-unknown",
        edit=replace_in_header(INPUT, NONCE, f"{NONCE}.{'B' * 22}"),
    ),
    Attack(
        "server nonce removed",
        *INVALID,
        sign={"server_nonce": "B" * 22},
        edit=replace_in_header(INPUT, f".{'B' * 22}", ""),
    ),
    Attack("two server nonces", *INVALID, edit=replace_in_header(INPUT, NONCE, f"{NONCE}.{'B' * 22}.{'C' * 22}")),
    Attack("an unknown algorithm", *INVALID, edit=replace_in_header(INPUT, "ed25519", "none")),
    Attack("not ASCII in the signature", *INVALID, edit=replace_in_header(INPUT, "unibus:", "ünibus:")),
    Attack("not ASCII in the target", 400, "blank", send={"target": "/v1/ä"}),
    Attack("body over the limit", 413, "too-large", sign={"method": "POST", "body": b"x" * (LIMIT + 1)}),
    Attack("body that claims to be huge", 413, "too-large", sign=POST, edit=set_header("Content-Length", str(10**12))),
    Attack("body that never ends", 408, "request-timeout", sign=POST, edit=set_header("Content-Length", "6")),
    Attack("body with two lengths", 400, "blank", sign=POST, edit=add_header("Content-Length", "6")),
    Attack("body with a negative length", 400, "blank", sign=POST, edit=set_header("Content-Length", "-5")),
    Attack("length and chunks at once", 400, "blank", sign=POST, edit=add_header("Transfer-Encoding", "chunked")),
    Attack("a giant header", 431, "headers-too-large", edit=add_header("X-Padding", "x" * 10_000)),
    Attack("a giant signature", 431, "headers-too-large", edit=set_header("Signature", "x" * 10_000)),
    Attack(
        "very many headers",
        431,
        "headers-too-large",
        edit=lambda headers: headers + [(f"X-{i}", "") for i in range(1000)],
    ),
    Attack("a giant target", 414, "uri-too-long", send={"target": "/" + "x" * 10_000}),
]
