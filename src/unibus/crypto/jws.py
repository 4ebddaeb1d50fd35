"""JWS compact serialization (RFC 7515 section 7.1) with EdDSA (RFC 8037), restricted to what unibus needs.

The protected header has exactly `alg` ("EdDSA"), `kid` (a user's nkey) and `typ`. Everything else is refused, including
`crit` and `jwk`. Verification uses the bytes as they were signed, never a new serialization. Any JOSE library can read
these tokens; this module exists because it takes little more time than the signature check itself.
"""

from functools import lru_cache
from typing import NamedTuple

from unibus.crypto.encoding import b64u, dump_json, load_json, unb64u
from unibus.crypto.nkeys import SigningKey, verify
from unibus.errors import InvalidInputError, MalformedRecordError

MAX_BYTES = 65_536
_REMEMBERED = 256  # characters of a header: one of ours has 140, and blanks could make it as long as a whole record


class Compact(NamedTuple):
    """A verified JWS: the signer's public nkey and the payload."""

    signer: str
    payload: bytes


def sign(key: SigningKey, typ: str, payload: bytes) -> bytes:
    """The compact JWS over `payload` under `key`."""
    header = dump_json({"alg": "EdDSA", "kid": key.public, "typ": typ})
    signed = f"{b64u(header)}.{b64u(payload)}".encode("ascii")
    return signed + b"." + b64u(key.sign(signed)).encode("ascii")


def verify_compact(token: bytes, typ: str) -> Compact:
    """Verify `token` with the key that its own header names. The caller decides whether that key may sign.

    Raises MalformedRecordError for an invalid signature or any deviation in form.
    """
    if len(token) > MAX_BYTES:
        raise MalformedRecordError(f"a signed record is at most {MAX_BYTES} bytes")
    signed, _, tail = token.rpartition(b".")
    head, dot, body = signed.partition(b".")
    if not dot:
        raise MalformedRecordError("a compact JWS has three parts")
    try:
        signer = (_known_signer if len(head) <= _REMEMBERED else _signer)(head, typ)
        payload, signature = unb64u(body), unb64u(tail, size=64)
    except InvalidInputError as error:
        raise MalformedRecordError(f"not a compact JWS: {error}") from error
    if not verify(signer, signed, signature):
        raise MalformedRecordError("the signature does not hold")
    return Compact(signer, payload)


def _signer(head: bytes, typ: str) -> str:
    """Whom the encoded header names. Raises InvalidInputError, MalformedRecordError."""
    raw = unb64u(head)
    header = load_json(raw) if raw.count(b",") == 2 else None  # thousands of members are not worth reading
    if not isinstance(header, dict) or set(header) != {"alg", "kid", "typ"}:
        raise MalformedRecordError("the JWS header must have exactly alg, kid and typ")
    signer = header["kid"]
    if header["alg"] != "EdDSA" or header["typ"] != typ or not isinstance(signer, str):
        raise MalformedRecordError(f"the JWS header must say alg EdDSA and typ {typ}")
    return signer


_known_signer = lru_cache(maxsize=4096)(_signer)  # a header is the same for all that somebody signs
