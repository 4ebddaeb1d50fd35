"""Canonical base64url, JSON and transcript encodings."""

import base64
import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from unibus.crypto.encoding import b64u, dump_json, load_json, transcript, unb64u
from unibus.errors import InvalidInputError


@given(st.binary(max_size=200))
def test_base64url_round_trip(data: bytes) -> None:
    assert unb64u(b64u(data)) == data
    assert unb64u(b64u(data).encode(), size=len(data)) == data


@given(st.one_of(st.text(max_size=50), st.binary(max_size=50), st.text("AQgw-_+/= \n", max_size=8)))
def test_only_canonical_base64url_decodes(text: str | bytes) -> None:
    try:
        data = unb64u(text)
    except InvalidInputError:
        return
    assert b64u(data) == (text if isinstance(text, str) else text.decode())


@pytest.mark.parametrize(
    "text",
    ["AA==", "AB", "A", "A+/A", "AA\n", " AA", "A A", "ÄA", "\ud800", "AAA=", "====", "Q\u200bQ"],  # noqa: RUF100, RUF001 - look-alikes are the point
)
def test_invalid_base64url_is_rejected(text: str) -> None:
    with pytest.raises(InvalidInputError):
        unb64u(text)


def test_wrong_size_is_rejected() -> None:
    with pytest.raises(InvalidInputError, match="expected 32 bytes, got 31"):
        unb64u(b64u(bytes(31)), size=32)


JSON = st.recursive(
    st.none()
    | st.booleans()
    | st.integers()
    | st.floats(allow_nan=False, allow_infinity=False)
    | st.text(st.characters(exclude_categories=["Cs"]), max_size=8),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text("ab\u00e9", max_size=3), inner, max_size=3),
    max_leaves=8,
)


@given(JSON)
def test_json_round_trip(value: object) -> None:
    assert load_json(dump_json(value)) == value


@given(st.one_of(st.binary(max_size=60), st.text('{}[]",:\\u0123dDeE+-. truefalsn', max_size=30)))
def test_accepted_json_matches_stdlib(data: bytes | str) -> None:
    try:
        value = load_json(data)
    except InvalidInputError:
        return
    assert json.loads(data if isinstance(data, str) else data.decode("utf-8")) == value


@pytest.mark.parametrize(
    "data",
    [
        b'{"a":1,"a":2}',
        b'{"o":{"a":1,"\\u0061":2}}',
        b"NaN",
        b"[Infinity]",
        b"-Infinity",
        b"1e999",
        pytest.param(b"9" * 400, id="400 digits"),
        b"[-1e400]",
        b"\xef\xbb\xbf{}",
        '{"a":1}'.encode("utf-16"),
        '{"a":1}'.encode("utf-16-le"),
        '{"a":1}'.encode("utf-32-be"),
        b'"\xed\xa0\x80"',
        b'"\xff"',
        b'"\xc0\xaf"',
        b"{} {}",
        b"{'a':1}",
        b"[1,]",
        b"",
        b"[" * 60_000,
        b'{"a":' * 30_000,
        b"9" * 60_000,
    ],
    ids=lambda data: repr(data[:14]),
)
def test_ambiguous_json_is_rejected(data: bytes) -> None:
    with pytest.raises(InvalidInputError):
        load_json(data)


@given(JSON, st.text('[]{}"\\a'), st.integers(0, 40))
def test_nesting_limit_is_exact(value: object, text: str, levels: int) -> None:
    def depth(item: object) -> int:
        children = list(item.values()) if isinstance(item, dict) else item
        return 1 + max(map(depth, children), default=0) if isinstance(children, list) else 0

    for level in range(levels):
        value = {text: value} if level % 2 else [text, value]
    assert load_json(dump_json(value), max_depth=depth(value)) == value
    with pytest.raises(InvalidInputError, match="nested"):
        load_json(dump_json([value]), max_depth=depth(value))


def test_canonical_json_is_compact_sorted_utf8() -> None:
    assert dump_json({"b": [1, None], "a": "é"}) == '{"a":"é","b":[1,null]}'.encode()
    with pytest.raises(ValueError, match="not JSON compliant"):
        dump_json(float("nan"))


@given(st.lists(st.text("ab", max_size=3), max_size=4), st.lists(st.text("ab", max_size=3), max_size=4))
def test_transcript_is_injective(left: list[str], right: list[str]) -> None:
    assert (transcript("l", *left) == transcript("l", *right)) == (left == right)


def test_transcript_format() -> None:
    expected = "00000002" + b"hi".hex() + "00000001" + "61" + "00000000" + "00000008" + "0000000000000007"
    assert transcript("hi", "a", b"", 7).hex() == expected
    assert transcript("a", "b") != transcript("ab")


def test_encoders_match_stdlib() -> None:
    data = bytes(range(256))
    assert b64u(data) == base64.urlsafe_b64encode(data).decode().rstrip("=")
    assert json.loads(dump_json({"x": [1, "ü"]})) == {"x": [1, "ü"]}


def test_an_application_may_use_big_integers() -> None:
    assert load_json(dump_json(2**2048), big_integers=True) == 2**2048


def test_integers_end_at_the_largest_double() -> None:
    assert load_json(f'[{10**308},"{"9" * 400}"]') == [10**308, "9" * 400]
    for number in (2 * 10**308, -2 * 10**308):
        with pytest.raises(InvalidInputError, match="out of range"):
            load_json(f"[1,{number}]")
