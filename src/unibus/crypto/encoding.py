"""Strict base64url (RFC 4648 section 5, unpadded), and canonical JSON for everything that is hashed or signed.

Strict means that each value has exactly one text. Padding, other alphabets and unused bits are refused, so that nobody
can write a signed value in two ways.
"""

import base64
import json
import math
import struct

from unibus.errors import InvalidInputError


def b64u(data: bytes) -> str:
    """`data` as unpadded base64url text."""
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode("ascii")


def unb64u(text: str | bytes, *, size: int | None = None) -> bytes:
    """The bytes behind unpadded base64url `text`; `size`, if given, is the exact number of bytes wanted.

    Raises InvalidInputError for anything but the one canonical text.
    """
    try:
        letters = text if isinstance(text, str) else text.decode("ascii")
        data = base64.urlsafe_b64decode(letters + "=" * (-len(letters) % 4))
    except ValueError as error:
        raise InvalidInputError("not base64url without padding") from error
    if b64u(data) != letters:  # the decoder tolerates padding, foreign characters and non-zero unused bits
        raise InvalidInputError("not base64url without padding")
    if size is not None and len(data) != size:
        raise InvalidInputError(f"expected {size} bytes, got {len(data)}")
    return data


def _no_duplicates(pairs: list[tuple[str, object]]) -> dict[str, object]:
    found = dict(pairs)
    if len(found) != len(pairs):
        raise InvalidInputError("an object names a member twice")
    return found


def dump_json(value: object) -> bytes:
    """Compact JSON with sorted members, as UTF-8. Signed bytes are kept as they are, never made again."""
    return _ENCODER.encode(value).encode()


def load_json(data: bytes | str) -> object:
    """Parse JSON, refusing duplicate members, NaN and infinities, anything but UTF-8, and absurd nesting."""
    try:
        # Decoded here: json.loads would also take UTF-16, UTF-32 and encoded surrogates, which other readers refuse.
        text = data.decode("utf-8") if isinstance(data, bytes) else data
        return _DECODER.decode(text)
    except (ValueError, RecursionError) as error:
        raise InvalidInputError("not valid JSON") from error


def _refuse_constant(name: str) -> object:
    raise InvalidInputError(f"{name} is not JSON")


def _finite_float(text: str) -> float:
    number = float(text)
    if not math.isfinite(number):
        raise InvalidInputError("a number is beyond what can be represented")
    return number


_ENCODER = json.JSONEncoder(separators=(",", ":"), sort_keys=True, ensure_ascii=False, allow_nan=False)
_DECODER = json.JSONDecoder(
    object_pairs_hook=_no_duplicates, parse_constant=_refuse_constant, parse_float=_finite_float
)


_length = struct.Struct(">I").pack


def transcript(label: str, *parts: bytes | str | int) -> bytes:
    """One unambiguous byte string of a label and parts, for hashing, signing, deriving and as associated data.

    Each part, the label first, is preceded by its length as four bytes, big endian; text is UTF-8 and a
    number is eight bytes, big endian. Under one label, whose parts have fixed kinds, no two lists give the same bytes.
    """
    encoded: list[bytes] = []
    for part in (label, *parts):
        data = part.encode() if isinstance(part, str) else part if isinstance(part, bytes) else part.to_bytes(8, "big")
        encoded += _length(len(data)), data
    return b"".join(encoded)


def further(data: bytes) -> bytes:
    """One more part, for whoever has a transcript to which it is added many times."""
    return _length(len(data)) + data
