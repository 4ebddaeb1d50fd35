"""Strict base64url (RFC 4648 section 5, unpadded) and canonical JSON for data that is hashed or signed.

Padding, other alphabets and non-zero unused bits are rejected, so a signed value has exactly one encoding.
"""

import base64
import json
import math

from unibus.errors import InvalidInputError


def b64u(data: bytes) -> str:
    """Encode `data` as unpadded base64url."""
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode("ascii")


def unb64u(text: str | bytes, *, size: int | None = None) -> bytes:
    """Decode unpadded base64url.

    Raises:
        InvalidInputError: The encoding is not canonical, or `size` is set and differs from the decoded length.
    """
    try:
        encoded = text if isinstance(text, str) else text.decode("ascii")
        data = base64.urlsafe_b64decode(encoded + "=" * (-len(encoded) % 4))
    except ValueError as error:
        raise InvalidInputError("not base64url without padding") from error
    if b64u(data) != encoded:  # the decoder tolerates padding, foreign characters and non-zero unused bits
        raise InvalidInputError("not base64url without padding")
    if size is not None and len(data) != size:
        raise InvalidInputError(f"expected {size} bytes, got {len(data)}")
    return data


def _reject_duplicates(pairs: list[tuple[str, object]]) -> dict[str, object]:
    members = dict(pairs)
    if len(members) != len(pairs):
        raise InvalidInputError("duplicate key in JSON object")
    return members


def dump_json(value: object) -> bytes:
    """Serialize to compact UTF-8 JSON with sorted keys. Never use this to reconstruct signed bytes."""
    return _ENCODER.encode(value).encode()


def load_json(data: bytes | str) -> object:
    """Parse JSON, rejecting duplicate keys, non-finite numbers, invalid UTF-8 and excessive nesting."""
    try:
        # json.loads would also accept UTF-16, UTF-32 and encoded surrogates, which other parsers reject.
        text = data.decode("utf-8") if isinstance(data, bytes) else data
        return _DECODER.decode(text)
    except (ValueError, RecursionError) as error:
        raise InvalidInputError("not valid JSON") from error


def _reject_constant(name: str) -> object:
    raise InvalidInputError(f"{name} is not JSON")


def _finite_float(text: str) -> float:
    number = float(text)
    if not math.isfinite(number):
        raise InvalidInputError("JSON number is out of range")
    return number


_ENCODER = json.JSONEncoder(separators=(",", ":"), sort_keys=True, ensure_ascii=False, allow_nan=False)
_DECODER = json.JSONDecoder(
    object_pairs_hook=_reject_duplicates, parse_constant=_reject_constant, parse_float=_finite_float
)


def transcript(label: str, *parts: bytes | str | int) -> bytes:
    """Encode a label and values unambiguously, as input to a hash, signature, KDF or AEAD.

    The label and each part are prefixed with a four-byte big-endian length. Strings are UTF-8 and integers are eight
    bytes, big endian. The encoding is injective as long as each label is always used with the same part types.
    """
    encoded: list[bytes] = []
    for part in (label, *parts):
        data = part.encode() if isinstance(part, str) else part if isinstance(part, bytes) else part.to_bytes(8, "big")
        encoded += len(data).to_bytes(4, "big"), data
    return b"".join(encoded)
