"""Strict base64url (RFC 4648 section 5, unpadded) and canonical JSON for data that is hashed or signed.

Padding, other alphabets and non-zero unused bits are rejected, so a signed value has exactly one encoding.
"""

import base64
import json
import math
from functools import partial

from unibus._util.json_shape import is_nested_deeper
from unibus.errors import InvalidInputError

MAX_JSON_DEPTH = 32
_DIGITS_TO_ZERO = bytes.maketrans(b"123456789", b"0" * 9)
_LONG_INTEGER = b"0" * 309  # the largest double has this many digits


def b64u(data: bytes) -> str:
    """Encode `data` as unpadded base64url."""
    return base64.urlsafe_b64encode(data, padded=False).decode("ascii")


def unb64u(text: str | bytes, *, size: int | None = None) -> bytes:
    """Decode unpadded base64url.

    Raises:
        InvalidInputError: The encoding is not canonical, or `size` is set and differs from the decoded length.
    """
    try:
        data = base64.b64decode(text, altchars=b"-_", padded=False, canonical=True, ignorechars=b"")
    except ValueError as error:
        raise InvalidInputError("not base64url without padding") from error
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


def load_json(data: bytes | str, *, max_depth: int = MAX_JSON_DEPTH, big_integers: bool = False) -> object:
    """Parse JSON, rejecting duplicate keys, numbers beyond a double, invalid UTF-8 and nesting beyond `max_depth`."""
    encoded = data.encode(errors="surrogatepass") if isinstance(data, str) else data
    # Checking an integer takes far longer than parsing it, and only a very long integer can fail the check.
    checks_integers = not big_integers and _LONG_INTEGER in encoded.translate(_DIGITS_TO_ZERO)
    return _decode(_DECODER if checks_integers else _BIG_INTEGER_DECODER, encoded, max_depth)


def load_signed_json(data: bytes) -> object:
    """Parse JSON like `load_json`, but also reject the values that parsers disagree on.

    These values are lone surrogates, and all numbers except integers that a double holds exactly.
    """
    value = _decode(_SIGNED_DECODER, data, MAX_JSON_DEPTH)
    if b"\\" in data:  # only an escape can produce a surrogate
        try:
            dump_json(value)
        except UnicodeEncodeError as error:
            raise InvalidInputError("lone surrogate in JSON") from error
    return value


def _decode(decoder: json.JSONDecoder, data: bytes, max_depth: int) -> object:
    # The parser's own limit depends on the Python version and on the caller's stack.
    if is_nested_deeper(data, max_depth):
        raise InvalidInputError(f"JSON is nested more than {max_depth} levels deep")
    try:
        # json.loads would also accept UTF-16, UTF-32 and encoded surrogates, which other parsers reject.
        return decoder.decode(data.decode("utf-8"))
    except (ValueError, RecursionError) as error:
        raise InvalidInputError("not valid JSON") from error


def _exact_integer(text: str) -> int:
    number = int(text)  # raises for a fraction or an exponent
    if abs(number) >= 2**53 or text == "-0":
        raise InvalidInputError("JSON number is out of range")
    return number


def _reject_constant(name: str) -> object:
    raise InvalidInputError(f"{name} is not JSON")


def _finite_float(text: str) -> float:
    number = float(text)
    if not math.isfinite(number):
        raise InvalidInputError("JSON number is out of range")
    return number


def _finite_integer(text: str) -> int:
    _finite_float(text)
    return int(text)


_ENCODER = json.JSONEncoder(separators=(",", ":"), sort_keys=True, ensure_ascii=False, allow_nan=False)
_make_decoder = partial(json.JSONDecoder, object_pairs_hook=_reject_duplicates, parse_constant=_reject_constant)
_DECODER = _make_decoder(parse_float=_finite_float, parse_int=_finite_integer)
_BIG_INTEGER_DECODER = _make_decoder(parse_float=_finite_float)
_SIGNED_DECODER = _make_decoder(parse_float=_exact_integer, parse_int=_exact_integer)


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
