"""JWS compact serialization (RFC 7515 section 7.1) with EdDSA (RFC 8037), restricted to what unibus needs.

The protected header has exactly `alg` ("EdDSA"), `kid` (a device's nkey) and `typ`. Anything else is rejected, even
`crit` and `jwk`. Verification uses the bytes as they were signed, never a new serialization. Any JOSE library can read
these tokens. This module exists because the hash chain needs each record to have only one encoding, and because the
strict profile adds almost nothing to the cost of the signature check.
"""

from typing import NamedTuple

from unibus._errors import MalformedRecordError
from unibus.crypto.encoding import b64u, dump_json, load_signed_json, unb64u
from unibus.crypto.nkeys import SigningKey, verify
from unibus.errors import InvalidInputError

MAX_BYTES = 65_536


class VerifiedJws(NamedTuple):
    """A verified JWS: the signer's public nkey and the payload."""

    signer: str
    payload: bytes


def sign(key: SigningKey, typ: str, payload: bytes) -> bytes:
    """Sign `payload` and return the compact JWS."""
    header = dump_json({"alg": "EdDSA", "kid": key.public, "typ": typ})
    signing_input = f"{b64u(header)}.{b64u(payload)}".encode("ascii")
    return signing_input + b"." + b64u(key.sign(signing_input)).encode("ascii")


def verify_compact(token: bytes, typ: str) -> VerifiedJws:
    """Verify `token` with the key named in its header. The caller must authorize that key.

    Raises:
        MalformedRecordError: The token is malformed or its signature is invalid.
    """
    if len(token) > MAX_BYTES:
        raise MalformedRecordError(f"a signed record may be at most {MAX_BYTES} bytes")
    signing_input, _, encoded_signature = token.rpartition(b".")
    encoded_header, dot, encoded_payload = signing_input.partition(b".")
    if not dot:
        raise MalformedRecordError("a compact JWS must have three parts")
    try:
        signer = _parse_signer(encoded_header, typ)
        payload = unb64u(encoded_payload)
        signature = unb64u(encoded_signature, size=64)
    except InvalidInputError as error:
        raise MalformedRecordError(f"not a compact JWS: {error}") from error
    if not verify(signer, signing_input, signature):
        raise MalformedRecordError(f"invalid signature: this {typ} was altered, or not signed by the key in its header")
    return VerifiedJws(signer, payload)


def _parse_signer(encoded_header: bytes, typ: str) -> str:
    raw = unb64u(encoded_header)
    header = load_signed_json(raw) if raw.count(b",") == 2 else None  # avoid parsing huge headers
    if not isinstance(header, dict) or set(header) != {"alg", "kid", "typ"}:
        raise MalformedRecordError("the JWS header must have exactly alg, kid and typ")
    signer = header["kid"]
    if header["alg"] != "EdDSA" or header["typ"] != typ or not isinstance(signer, str):
        raise MalformedRecordError(f"the JWS header must have alg EdDSA and typ {typ}")
    return signer
