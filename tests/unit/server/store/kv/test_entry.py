"""Key and entry encoding in the KV engine."""

import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.store.conformance import NAMES
from unibus._errors import NodeOutdatedError
from unibus.crypto import jws
from unibus.crypto.sealing import SEALED_BYTES
from unibus.errors import InvalidInputError
from unibus.model.bodies import MAX_ROOM_MEMBERS
from unibus.server.services.state.room_index import member_index_key
from unibus.server.store.interface import Append
from unibus.server.store.kv.entry import (
    MAX_ENTRY_BYTES,
    DecodeError,
    claim_key,
    escape,
    log_key,
    pack,
    parse_log_key,
    unescape,
    unpack,
)

TAG = bytes(range(16))
TEXT = st.text(max_size=20)
BYTES = st.binary(max_size=20)
APPENDS = st.builds(
    Append,
    TEXT,
    st.integers(1, 2**62),
    BYTES,
    st.dictionaries(TEXT, BYTES, max_size=3),
    st.dictionaries(TEXT, st.none() | BYTES, max_size=3),
)


@given(TEXT | st.sampled_from(NAMES))
def test_escaped_name_is_a_valid_token(name: str) -> None:
    token = escape(name)
    assert re.fullmatch(r"[-/_=a-zA-Z0-9]+", token)  # NATS ADR-8, without the token separator
    assert unescape(token) == name


@given(st.text(alphabet="=/aA0256EFe.*> \0é", max_size=8))
def test_escaping_is_canonical(token: str) -> None:
    try:
        name = unescape(token)
    except DecodeError:
        return
    assert escape(name) == token


@pytest.mark.parametrize("token", ["", "a.b", "=2e", "=61", "a=", "=4", "=FF", "==", "é", "a*"])
def test_invalid_token_is_rejected(token: str) -> None:
    with pytest.raises(DecodeError):
        unescape(token)


@pytest.mark.parametrize(
    "key",
    [
        "log",
        "log.a",
        "log.a.1.2",
        "log.a.01",
        "log.a.-1",
        "log.a.+1",
        "log.a.x",
        "log.a.",
        "log..1",
        "log.a.١",
        "x.a.1",
    ],
)
def test_invalid_log_key_is_rejected(key: str) -> None:
    with pytest.raises(DecodeError):
        parse_log_key(key)


@given(APPENDS)
def test_entry_round_trip(change: Append) -> None:
    position = change.position
    assert position is not None
    assert parse_log_key(log_key(change.log, position)) == (change.log, position)
    assert unpack(change.log, position, pack(change, TAG)) == (change, TAG)


@given(APPENDS, st.data())
def test_truncated_entry(change: Append, data: st.DataObject) -> None:
    original = pack(change, TAG)
    truncated = original[: data.draw(st.integers(0, len(original) - 1))]
    try:
        decoded, _ = unpack(change.log, 1, truncated)
    except DecodeError:
        return
    # Truncation between index updates leaves a valid entry. JetStream guarantees whole messages.
    assert decoded.value == change.value
    assert decoded.attachments == change.attachments
    assert len(decoded.index_updates) < len(change.index_updates)


def length_prefixed(*fields: bytes) -> bytes:
    return b"".join(len(field).to_bytes(4, "big") + field for field in fields)


MALFORMED_BODIES = {
    "empty": b"",
    "truncated length": bytes(3),
    "length beyond the end": b"\xff\xff\xff\xffvalue",
    "no attachment count": length_prefixed(b"value"),
    "fewer attachments than announced": length_prefixed(b"value", b"\xff" * 4, b"name", b"data"),
    "attachment name is not UTF-8": length_prefixed(b"value", b"\0\0\0\1", b"\xff", b"data"),
    "index update without a value": length_prefixed(b"value", bytes(4), b"name"),
    "unknown index update type": length_prefixed(b"value", bytes(4), b"name", b"\2"),
}


@pytest.mark.parametrize("case", MALFORMED_BODIES)
def test_malformed_entry_is_rejected(case: str) -> None:
    with pytest.raises(DecodeError):
        unpack("log", 1, b"\1" + TAG + MALFORMED_BODIES[case])


@given(APPENDS, st.binary(min_size=1, max_size=8))  # the shortest index update has nine bytes
def test_trailing_bytes_are_rejected(change: Append, trailing: bytes) -> None:
    with pytest.raises(DecodeError):
        unpack(change.log, 1, pack(change, TAG) + trailing)


def test_largest_room_record_fits_in_one_entry() -> None:
    """An import writes the room's whole index with its last record."""
    users = [f"{number:056}" for number in range(MAX_ROOM_MEMBERS)]
    keys = dict.fromkeys(users, bytes(SEALED_BYTES))
    index = {member_index_key(user, "r" * 43): b"member" for user in users}
    assert len(pack(Append("log", 1, bytes(jws.MAX_BYTES), keys, index), TAG)) < 750_000 < MAX_ENTRY_BYTES


def test_other_versions_are_rejected() -> None:
    entry = pack(Append("log", 1, b"value"), TAG)
    with pytest.raises(DecodeError, match="unknown version"):
        unpack("log", 1, b"\0" + entry[1:])
    with pytest.raises(NodeOutdatedError, match="newer unibus"):
        unpack("log", 1, b"\2")


def test_invalid_names_are_rejected() -> None:
    for name in ("\ud800", "a" * 1025, "." * 342):
        with pytest.raises(InvalidInputError):
            log_key(name, 1)
    with pytest.raises(InvalidInputError):
        claim_key("\ud800")
    assert len(claim_key("a" * 100_000)) == len("claim.") + 43
