"""Parsing of publish acknowledgements."""

import json

import pytest

from unibus._errors import StorageUnavailableError
from unibus.client._sending.acks import (
    DEFAULT_RETRY_SECONDS,
    INSUFFICIENT_RESOURCES,
    MAX_RETRY_SECONDS,
    MIN_RETRY_SECONDS,
    read_ack,
    retry_delay,
)
from unibus.errors import LimitReachedError, RateLimitedError, UnibusError


def error_reply(code: int, reason: int, text: str = "why") -> bytes:
    return json.dumps({"error": {"code": code, "err_code": reason, "description": text}, "stream": "ROOMS"}).encode()


@pytest.mark.parametrize(
    ("data", "headers", "outcome"),
    [
        (b'{"stream":"ROOMS","seq":7}', None, 7),
        (b'{"stream":"ROOMS","seq":7,"duplicate":true}', None, 7),
        (b'{"stream":"ROOMS","seq":0}', None, None),
        (error_reply(409, 10158), None, None),
        (error_reply(429, 10167), None, None),
        (error_reply(503, 10077), None, None),
        (error_reply(503, 10008), None, None),
        (b"", {"Status": "503"}, None),
        (b"not json", None, None),
        (b"[]", None, None),
    ],
)
def test_ack_returns_sequence_or_requests_retry(
    data: bytes, headers: dict[str, str] | None, outcome: int | None
) -> None:
    assert read_ack(data, headers) == outcome


def test_oversized_reply_is_not_parsed() -> None:
    """Parsing a 64 MiB message would block the event loop for seconds and take gigabytes."""
    template = b'{"seq":7,"more":[%b0]}'
    assert read_ack(template % (b"{}," * 1000), None) == 7
    assert read_ack(template % (b"{}," * 2000), None) is None


@pytest.mark.parametrize(
    ("data", "error", "message"),
    [
        (error_reply(503, INSUFFICIENT_RESOURCES), StorageUnavailableError, "out of storage for messages"),
        (error_reply(503, 10077, "maximum bytes exceeded"), StorageUnavailableError, "out of storage for messages"),
        (error_reply(503, 10077, "maximum messages exceeded"), StorageUnavailableError, "out of storage for messages"),
        (error_reply(400, 10054, "message size exceeds maximum allowed"), LimitReachedError, "message size exceeds"),
    ],
)
def test_final_rejection_maps_to_error(data: bytes, error: type[UnibusError], message: str) -> None:
    outcome = read_ack(data, None)
    assert type(outcome) is error
    assert message in outcome.message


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
    outcome = read_ack(error_reply(403, 0, "a\x1b[2J\nb"), None)
    assert isinstance(outcome, UnibusError)
    assert outcome.message.isprintable()
