"""Positions, timestamps, and parsing of untrusted replies."""

from datetime import UTC, datetime

import pytest
from hypothesis import given
from hypothesis import strategies as st

from unibus._errors import UnrecognizedError
from unibus.client._checkpoint import Checkpoint
from unibus.client._reading.reader import parse_delivery_reply
from unibus.client._sending.acks import read_ack
from unibus.client.messages import FrameInfo, Message, Position, from_unix_ms, iter_frame_messages
from unibus.errors import InvalidInputError, LimitReachedError, NotFoundError, UnibusError, VerificationError
from unibus.model.numbering import CONTINUOUS, MAX_NUMBER


@pytest.mark.parametrize(
    ("data", "headers", "outcome"),
    [
        (b'{"stream":"ROOMS","seq":7}', None, 7),
        (b'{"stream":"ROOMS","seq":7,"duplicate":true}', {}, 7),
        (b"", {"Status": "503"}, None),
        (b'{"stream":"ROOMS","seq":7}', {"Status": "503"}, None),
        (b'{"error":{"code":503,"err_code":10077,"description":"insufficient resources"},"seq":0}', None, None),
        (b'{"seq":0}', None, None),
        (b'{"seq":-1}', None, None),
        (b'{"seq":"7"}', None, None),
        (b"{}", None, None),
        (b"[7]", None, None),
        (b"not json", None, None),
        (b"\xff\xfe", None, None),
        (b"[" * 100_000, None, None),
    ],
    ids=lambda value: str(value)[:50],
)
def test_malformed_ack_requests_retry(data: bytes, headers: dict[str, str] | None, outcome: int | None) -> None:
    assert read_ack(data, headers) == outcome


def test_final_rejection_includes_description() -> None:
    error = read_ack(b'{"error":{"code":400,"description":"message size exceeds maximum allowed"},"seq":0}', None)
    assert isinstance(error, LimitReachedError)
    assert "message size exceeds maximum allowed" in error.message


@given(st.integers(0, MAX_NUMBER), st.integers(0, 4095))
def test_position_round_trip(sequence: int, offset: int) -> None:
    assert Position.parse(str(Position(sequence, offset))) == Position(sequence, offset)


def test_positions_sort_in_stream_order() -> None:
    assert Position(2, 9) < Position(10, 0) < Position(10, 1)


@given(st.lists(st.binary(max_size=3), max_size=5), st.integers(0, 6))
def test_frame_messages_start_at_offset(data: list[bytes], first: int) -> None:
    sent_at = datetime(2027, 1, 15, tzinfo=UTC)
    messages = list(
        iter_frame_messages("room", "UADA", "ada", sent_at, FrameInfo(checkpoint=Checkpoint(17)), tuple(data), first)
    )
    assert messages == [
        Message("room", "UADA", "ada", data[n], sent_at, Position(17, n)) for n in range(first, len(data))
    ]
    assert all(type(message) is Message and type(message.position) is Position for message in messages)


@pytest.mark.parametrize("text", ["", "17", "17.", ".0", "-1.0", "1.0.0", "1 .0", "²." + "0", "9" * 16 + ".0", "start"])
def test_invalid_position_is_rejected(text: str) -> None:
    with pytest.raises(InvalidInputError, match=r"invalid position .* such as 17\.0"):
        Position.parse(text)


def test_out_of_range_timestamp_becomes_unix_epoch() -> None:
    assert from_unix_ms(1_800_000_000_123) == datetime(2027, 1, 15, 8, 0, 0, 123_000, UTC)
    assert from_unix_ms(2**64 - 1) == datetime(1970, 1, 1, tzinfo=UTC)


def test_delivery_reply_has_start_sequence() -> None:
    assert parse_delivery_reply(b'{"after":12}') == (12, CONTINUOUS, None, None, 0, None, 0, 0, False)
    assert parse_delivery_reply(b'{"after":12,"last":20,"log":3}') == (12, CONTINUOUS, 20, None, 3, None, 0, 0, False)


@pytest.mark.parametrize(
    ("reply", "error_type"),
    [
        (b'{"error":{"code":"not-found","message":"no such room, or you are not a member"}}', NotFoundError),
        (b'{"error":{"code":"news","message":"from a later version"}}', UnrecognizedError),
        (b"", VerificationError),
        (b"[" * 100_000, VerificationError),
        (b'{"after":"12"}', VerificationError),
        (b'{"after":-5}', VerificationError),  # would make the state file unreadable
        (b'{"after":true}', VerificationError),
        (b'{"after":18446744073709551616}', VerificationError),
        (b'{"error":"no"}', VerificationError),
    ],
    ids=lambda value: str(value)[:50],
)
def test_delivery_reply_errors(reply: bytes, error_type: type[UnibusError]) -> None:
    with pytest.raises(UnibusError) as exc_info:
        parse_delivery_reply(reply)
    assert type(exc_info.value) is error_type


def test_delivery_error_is_sanitized() -> None:
    with pytest.raises(UnibusError) as exc_info:
        parse_delivery_reply(b'{"error":{"code":"log-forked","message":"\\u001b[2Jalice is lying"}}')
    assert type(exc_info.value) is UnrecognizedError
    assert "\x1b" not in exc_info.value.message
