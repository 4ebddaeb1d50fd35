"""Parsing of publish acknowledgements."""

import json

import pytest

from unibus.client._sending.acks import (
    DEFAULT_RETRY_SECONDS,
    INSUFFICIENT_RESOURCES,
    MAX_RETRY_SECONDS,
    MIN_RETRY_SECONDS,
    read_ack,
    retry_delay,
)
from unibus.errors import LimitReachedError, RateLimitedError, StorageUnavailableError, UnibusError


def refused(code: int, reason: int, text: str = "why") -> bytes:
    return json.dumps({"error": {"code": code, "err_code": reason, "description": text}, "stream": "ROOMS"}).encode()


@pytest.mark.parametrize(
    ("data", "headers", "outcome"),
    [
        (b'{"stream":"ROOMS","seq":7}', None, 7),
        (b'{"stream":"ROOMS","seq":7,"duplicate":true}', None, 7),
        (b'{"stream":"ROOMS","seq":0}', None, None),
        (refused(409, 10158), None, None),
        (refused(429, 10167), None, None),
        (refused(503, 10077), None, None),
        (refused(503, 10008), None, None),
        (b"", {"Status": "503"}, None),
        (b"not json", None, None),
        (b"[]", None, None),
    ],
)
def test_what_is_stored_or_tried_again(data: bytes, headers: dict[str, str] | None, outcome: int | None) -> None:
    assert read_ack(data, headers) == outcome


def test_what_is_longer_than_any_answer_is_not_read() -> None:
    """Parsing a 64 MiB message would block the event loop for seconds and take gigabytes."""
    answer = b'{"seq":7,"more":[%b0]}'
    assert read_ack(answer % (b"{}," * 1000), None) == 7
    assert read_ack(answer % (b"{}," * 2000), None) is None


@pytest.mark.parametrize(
    ("data", "error", "told"),
    [
        (refused(503, INSUFFICIENT_RESOURCES), StorageUnavailableError, "out of storage for messages"),
        (refused(503, 10077, "maximum bytes exceeded"), StorageUnavailableError, "out of storage for messages"),
        (refused(503, 10077, "maximum messages exceeded"), StorageUnavailableError, "out of storage for messages"),
        (refused(400, 10054, "message size exceeds maximum allowed"), LimitReachedError, "message size exceeds"),
    ],
)
def test_what_is_refused_by_name(data: bytes, error: type[UnibusError], told: str) -> None:
    outcome = read_ack(data, None)
    assert type(outcome) is error
    assert told in outcome.message


@pytest.mark.parametrize(
    ("retry_after", "delay"),
    [
        (0.5, 0.5),
        (0, MIN_RETRY_SECONDS),
        (1e300, MAX_RETRY_SECONDS),
        (-1, DEFAULT_RETRY_SECONDS),
        ("soon", DEFAULT_RETRY_SECONDS),
        (None, DEFAULT_RETRY_SECONDS),
    ],
)
def test_rate_limit_delay_is_bounded(retry_after: object, delay: float) -> None:
    error = {"code": 429, "description": "10 frames/s", "type": "rate-limited", "retry_after": retry_after}
    outcome = read_ack(json.dumps({"error": error}).encode(), None)
    assert isinstance(outcome, RateLimitedError)
    assert retry_delay(outcome) == delay


def test_description_cannot_control_the_terminal() -> None:
    outcome = read_ack(refused(403, 0, "a\x1b[2J\nb"), None)
    assert isinstance(outcome, UnibusError)
    assert outcome.message.isprintable()
