"""Conversion between errors and problem details, including hostile input."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.errors import ALL_BY_CODE
from unibus._errors import (
    BY_CODE,
    BackupInvalidError,
    HeadConflictError,
    ProxyTimeoutError,
    StartupError,
    UnreachableError,
    UnrecognizedError,
    http_status,
)
from unibus.errors import (
    AccessError,
    CursorInUseError,
    JobError,
    KeyStoreError,
    NotFoundError,
    RequestError,
    TooLargeError,
    UnavailableError,
    UnibusError,
    UpgradeRequiredError,
    VerificationError,
    WrongUrlError,
)
from unibus.model.api.problem import MAX_DETAIL_LENGTH, from_problem, plain_problem, to_problem

CLIENT_ONLY = (VerificationError, RequestError, WrongUrlError, UpgradeRequiredError, KeyStoreError, CursorInUseError)


@pytest.mark.parametrize("code", BY_CODE)
def test_round_trip(code: str) -> None:
    error = BY_CODE[code]("what is wrong", sequence=7, hash="ab")
    problem = to_problem(error)
    assert problem["type"] == f"urn:unibus:problem:{code}"
    parsed = from_problem(http_status(error), json.dumps(problem).encode())
    assert type(parsed) is type(error)
    assert (parsed.message, dict(parsed.extra)) == ("what is wrong", {"sequence": 7, "hash": "ab"})


@pytest.mark.parametrize("code", ALL_BY_CODE)
def test_server_cannot_send_client_only_errors(code: str) -> None:
    problem = {"type": f"urn:unibus:problem:{code}", "rollback": True, "wrong_url": True, "restored": True}
    parsed = from_problem(500, json.dumps(problem).encode())
    assert not isinstance(parsed, (*CLIENT_ONLY, JobError, StartupError, BackupInvalidError, UnreachableError))


@pytest.mark.parametrize("error", BY_CODE.values())
def test_status_agrees_with_the_class(error: type[UnibusError]) -> None:
    is_temporary = http_status(error) in {408, 429, 503, 504} or error.code == "signature-stale"  # a clock is corrected
    assert issubclass(error, UnavailableError) == is_temporary
    assert issubclass(error, AccessError) or http_status(error) not in {401, 403, 404, 410}


@pytest.mark.parametrize(("sent", "seconds"), [(2, 2.0), (10**9, 86_400.0), (-1, None), ("2", None), (None, None)])
def test_retry_after(sent: object, seconds: float | None) -> None:
    assert UnavailableError(retry_after=sent).retry_after == seconds


def test_extra_cannot_override_standard_members() -> None:
    problem = to_problem(HeadConflictError("moved on", status=200, type="about:blank", detail="all is well"))
    assert (problem["status"], problem["type"], problem["detail"]) == (
        409,
        "urn:unibus:problem:head-conflict",
        "moved on",
    )


@pytest.mark.parametrize(
    ("status", "body", "error_type", "message"),
    [
        (502, b"<html>bad gateway</html>", UnreachableError, "the node or a proxy returned HTTP 502"),
        (504, b"", ProxyTimeoutError, "the node or a proxy returned HTTP 504"),
        (503, b'{"detail": "back at noon"}', UnibusError, "back at noon"),
        (500, b"", UnibusError, "the node or a proxy returned HTTP 500 without details"),
        (200, b"[1, 2]", UnibusError, "the node or a proxy returned HTTP 200 without details"),
        (
            404,
            b'{"type": 7, "detail": ["x"], "title": {}}',
            UnibusError,
            "the node or a proxy returned HTTP 404 without details",
        ),
        (400, b'{"type": "urn:unibus:problem:from-the-future", "detail": "new"}', UnrecognizedError, "new"),
        (405, json.dumps(plain_problem(405, "allowed methods: GET")).encode(), UnibusError, "allowed methods: GET"),
        (404, b'{"type": "about:blank", "title": "not found"}', UnibusError, "not found"),
        (404, b'{"type": "not-found", "detail": "gone"}', UnibusError, "gone"),
        (404, b'{"type": "urn:unibus:problem:not-found"}', NotFoundError, "Not Found"),
        (413, b'{"type": "urn:unibus:problem:too-large", "detail": "a", "detail": "b"}', UnibusError, "the node"),
        (413, b'{"type": "urn:unibus:problem:too-large", "self": 1, "message": 2, "detail": "a"}', TooLargeError, "a"),
        (400, b"[" * 100_000, UnibusError, "the node or a proxy returned HTTP 400"),
    ],
)
def test_unexpected_responses(status: int, body: bytes, error_type: type[UnibusError], message: str) -> None:
    parsed = from_problem(status, body)
    assert type(parsed) is error_type
    assert parsed.message.startswith(message)


def test_detail_is_sanitized() -> None:
    detail = "gone\x1b[2J\x07\r\nroot@host:~# \u202eevil" + "x" * 10_000
    parsed = from_problem(404, json.dumps({"type": "urn:unibus:problem:not-found", "detail": detail}).encode())
    assert parsed.message.startswith("gone [2J   root@host:~#  evil")
    assert len(parsed.message) <= MAX_DETAIL_LENGTH


@given(st.integers(100, 599), st.binary() | st.recursive(st.text(), st.lists).map(lambda v: json.dumps(v).encode()))
def test_parsing_never_raises(status: int, body: bytes) -> None:
    assert from_problem(status, body).message
