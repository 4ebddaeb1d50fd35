"""JWS compact serialization (RFC 7515 section 7.1) with EdDSA (RFC 8037), restricted to what unibus needs.

The protected header has exactly `alg` ("EdDSA"), `kid` (a user's nkey) and `typ`. Anything else is rejected, including
`crit` and `jwk`. Verification uses the bytes as they were signed, never a new serialization. Any JOSE library can read
these tokens; this module exists because the strict profile adds almost nothing to the cost of the signature check.
"""

from functools import lru_cache
from typing import NamedTuple

from unibus.crypto.encoding import b64u, dump_json, load_json, unb64u
from unibus.crypto.nkeys import SigningKey, verify
from unibus.errors import InvalidInputError, MalformedRecordError

MAX_BYTES = 65_536
_REMEMBERED = 256  # a normal header has 140 characters, but whitespace could inflate it


class Compact(NamedTuple):
    """A verified JWS: the signer's public nkey and the payload."""

    signer: str
    payload: bytes


def sign(key: SigningKey, typ: str, payload: bytes) -> bytes:
    """Sign `payload` and return the compact JWS."""
    header = dump_json({"alg": "EdDSA", "kid": key.public, "typ": typ})
    signed = f"{b64u(header)}.{b64u(payload)}".encode("ascii")
    return signed + b"." + b64u(key.sign(signed)).encode("ascii")


def verify_compact(token: bytes, typ: str) -> Compact:
    """Verify `token` with the key named in its header. The caller must authorize that key.

    Raises:
        MalformedRecordError: The token is malformed or its signature is invalid.
    """
    if len(token) > MAX_BYTES:
        raise MalformedRecordError(f"a signed record may be at most {MAX_BYTES} bytes")
    signed, _, tail = token.rpartition(b".")
    head, dot, body = signed.partition(b".")
    if not dot:
        raise MalformedRecordError("a compact JWS must have three parts")
    try:
        signer = (_known_signer if len(head) <= _REMEMBERED else _signer)(head, typ)
        payload, signature = unb64u(body), unb64u(tail, size=64)
    except InvalidInputError as error:
        raise MalformedRecordError(f"not a compact JWS: {error}") from error
    if not verify(signer, signed, signature):
        raise MalformedRecordError("invalid signature")
    return Compact(signer, payload)


def _signer(head: bytes, typ: str) -> str:
    raw = unb64u(head)
    header = load_json(raw) if raw.count(b",") == 2 else None  # avoid parsing huge headers
    if not isinstance(header, dict) or set(header) != {"alg", "kid", "typ"}:
        raise MalformedRecordError("the JWS header must have exactly alg, kid and typ")
    signer = header["kid"]
    if header["alg"] != "EdDSA" or header["typ"] != typ or not isinstance(signer, str):
        raise MalformedRecordError(f"the JWS header must have alg EdDSA and typ {typ}")
    return signer


_known_signer = lru_cache(maxsize=4096)(_signer)  # each signer always uses the same header
