"""Key and entry encoding in the KV engine."""

import re
from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.store.conformance import NAMES
from unibus.errors import InvalidInputError
from unibus.server.store.interface import Append
from unibus.server.store.kv.entry import (
    PART_BYTES,
    DecodeError,
    EntryRun,
    claim_key,
    escape,
    group_runs,
    log_key,
    pack,
    parse_envelope,
    parse_log_key,
    unescape,
    unpack,
    unpack_run,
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
    entry = pack([change], TAG)
    envelope = parse_envelope(entry.data)
    assert (envelope.tag, envelope.digests, envelope.is_run, entry.parts) == (TAG, (), False, ())
    assert unpack(change.log, position, envelope.body) == change


@given(APPENDS, st.data())
def test_truncated_entry(change: Append, data: st.DataObject) -> None:
    original = pack([change], TAG).data
    truncated = original[: data.draw(st.integers(0, len(original) - 1))]
    try:
        decoded = unpack(change.log, 1, parse_envelope(truncated).body)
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
        unpack("log", 1, MALFORMED_BODIES[case])


@given(APPENDS, st.binary(min_size=1, max_size=8))  # the shortest index update has nine bytes
def test_trailing_bytes_are_rejected(change: Append, trailing: bytes) -> None:
    body = parse_envelope(pack([change], TAG).data).body
    with pytest.raises(DecodeError):
        unpack(change.log, 1, body + trailing)


@pytest.mark.parametrize("size", [PART_BYTES - 12, PART_BYTES - 11, 3 * PART_BYTES])
def test_large_entry_is_split_into_parts(size: int) -> None:
    entry = pack([Append("log", 1, b"v" * size)], TAG)
    envelope = parse_envelope(entry.data)
    assert len(envelope.digests) == len(entry.parts) == (size + 12 > PART_BYTES) * -(-(size + 12) // PART_BYTES)
    assert all(len(part) <= PART_BYTES for part in entry.parts)
    assert unpack("log", 1, envelope.body + b"".join(entry.parts)) == Append("log", 1, b"v" * size)


PLAIN_APPENDS = st.builds(Append, st.sampled_from("ab"), st.none(), BYTES)
MIXED_APPENDS = st.builds(
    Append,
    st.sampled_from("ab"),
    st.none() | st.just(1),
    BYTES,
    st.dictionaries(TEXT, BYTES, max_size=1),
    st.dictionaries(TEXT, st.none() | BYTES, max_size=1),
)


def with_positions(changes: list[Append]) -> list[tuple[Append, int]]:
    lengths: Counter[str] = Counter()
    pairs = []
    for change in changes:
        lengths[change.log] += 1
        pairs.append((change, lengths[change.log]))
    return pairs


def read_run(run: EntryRun) -> list[Append]:
    label, envelope = run.appends[0].log, parse_envelope(pack(run.appends, TAG).data)
    assert envelope.tag == TAG
    return unpack_run(label, run.first, envelope.body) if envelope.is_run else [unpack(label, run.first, envelope.body)]


@given(st.lists(PLAIN_APPENDS | MIXED_APPENDS, max_size=12))
def test_runs_round_trip_in_order(changes: list[Append]) -> None:
    entries = with_positions(changes)
    decoded = [append for run in group_runs(entries) for append in read_run(run)]
    for log in "ab":
        expected = [change._replace(position=position) for change, position in entries if change.log == log]
        assert [append for append in decoded if append.log == log] == expected


def test_only_appends_without_position_share_a_run() -> None:
    changes = [
        append for n in range(1, 9) for append in (Append(f"room/{n}", 1, b"record"), Append("audit", None, b"line"))
    ]
    runs = group_runs(with_positions(changes))
    assert sorted((run.appends[0].log, run.first, run.last) for run in runs) == [
        ("audit", 1, 8),
        *((f"room/{n}", 1, 1) for n in range(1, 9)),
    ]


@pytest.mark.parametrize(("size", "messages"), [(PART_BYTES // 4 - 4, 2), (PART_BYTES // 4 - 3, 3), (PART_BYTES, 8)])
def test_run_size_limit(size: int, messages: int) -> None:
    runs = group_runs((Append("audit", None, b"v" * size), position) for position in range(1, 9))
    assert len(runs) == messages
    assert all(len(run.appends) == 1 or len(pack(run.appends, TAG).data) <= PART_BYTES + 17 for run in runs)


@given(st.lists(BYTES, min_size=2, max_size=5), st.data())
def test_truncated_run(values: list[bytes], data: st.DataObject) -> None:
    original = pack([Append("audit", None, value) for value in values], TAG).data
    truncated = original[: data.draw(st.integers(0, len(original) - 1))]
    try:
        decoded = unpack_run("audit", 1, parse_envelope(truncated).body)
    except DecodeError:
        return
    assert [append.value for append in decoded] == values[: len(decoded)]
    assert 1 < len(decoded) < len(values)


def test_empty_run_is_rejected() -> None:
    with pytest.raises(DecodeError):
        parse_envelope(b"\2" + TAG)


def test_invalid_names_are_rejected() -> None:
    for name in ("\ud800", "a" * 1025, "." * 342):
        with pytest.raises(InvalidInputError):
            log_key(name, 1)
    with pytest.raises(InvalidInputError):
        claim_key("\ud800")
    assert len(claim_key("a" * 100_000)) == len("claim.") + 43
