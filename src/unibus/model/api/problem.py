"""Conversion between errors and problem details (RFC 9457), or their code-and-message form in NATS replies.

A node's responses are untrusted. Parsing never raises, never produces an error that only the client can detect (such
as `VerificationError` or `KeyStoreError`), and strips control characters.
"""

import unicodedata
from collections.abc import Mapping
from http import HTTPStatus

from pydantic import ConfigDict

from unibus._errors import (
    BY_CODE,
    PROBLEM_PREFIX,
    ProxyTimeoutError,
    UnreachableError,
    UnrecognizedError,
    UnrecognizedUnavailableError,
    http_status,
)
from unibus.crypto.encoding import load_json
from unibus.errors import (
    InvalidInputError,
    TooLargeError,
    UnibusError,
)
from unibus.model.api.response import Response

CONTENT_TYPE = "application/problem+json"
MAX_DETAIL_LENGTH = 500
GATEWAY_STATUSES = frozenset({502, 503, 504})
UNAVAILABLE_STATUSES = frozenset({429, 503, 504})
"""The statuses that make a response with an unknown code an `UnavailableError`."""

_ERROR_STATUSES = frozenset(status for status in HTTPStatus if status >= 400)
_RESERVED = frozenset({"type", "title", "status", "detail", "instance"})


class Problem(Response):
    """Problem details (RFC 9457). `type` is `urn:unibus:problem:<code>`, or `about:blank` for plain HTTP errors.

    `detail` is a human-readable message. Some codes add members: `sequence` and `hash` of the current head (with `log`
    if it is the directory's), the `offset` to resume from, `limit` and `remaining` in bytes, `retry_after` in seconds,
    `server_time` in Unix seconds, an `incident` ID to give to the operator, and whether a signer was `revoked`.
    """

    model_config = ConfigDict(extra="allow")

    type: str
    title: str
    status: int
    detail: str
    sequence: int | None = None
    hash: str | None = None
    log: str | None = None
    offset: int | None = None
    limit: int | None = None
    remaining: int | None = None
    retry_after: float | None = None
    server_time: int | None = None
    incident: str | None = None
    rule: str | None = None
    revoked: bool | None = None


def to_problem(error: UnibusError) -> dict[str, object]:
    """Convert an error to problem details. Its `extra` cannot override the standard members."""
    return {
        **error.extra,
        "type": PROBLEM_PREFIX + error.code,
        "title": error.title,
        "status": http_status(error),
        "detail": error.message,
    }


def plain_problem(status: int, detail: str) -> dict[str, object]:
    """Build an `about:blank` problem for a plain HTTP status (RFC 9457 section 4.2.1)."""
    return {"type": "about:blank", "title": HTTPStatus(status).phrase, "status": status, "detail": detail}


def to_error_reply(error: UnibusError) -> dict[str, object]:
    """Convert an error to the body of a NATS reply."""
    return {"error": {"code": error.code, "message": error.message, "status": http_status(error)}}


def from_error_reply(reply: object) -> UnibusError | None:
    """Return the error in a decoded NATS reply, or None if it is not an error reply."""
    match reply:
        case {"error": {"code": str(code), "message": str(message), **rest}}:
            problem = {"type": PROBLEM_PREFIX + code, "detail": message, "status": rest.get("status")}
            return from_embedded_problem(problem)
        case _:
            return None


def from_embedded_problem(members: Mapping[str, object]) -> UnibusError:
    """Convert problem details that arrived without an HTTP status of their own."""
    status = members.get("status")
    return _to_error(status if isinstance(status, int) else 500, members)


def from_problem(status: int, body: bytes, fallback: str = "") -> UnibusError:
    """Convert an HTTP error response to an exception.

    Args:
        status: The HTTP status.
        body: The response's body.
        fallback: The message to use if the body has none, like a proxy's error page.

    Returns:
        The matching class for a unibus problem, `UnrecognizedError` if its code is unknown, `UnreachableError` for a
            bare gateway error, and otherwise a plain `UnibusError`.
    """
    if status == http_status(TooLargeError) and PROBLEM_PREFIX.encode() not in body:
        return TooLargeError("the request is too large for a proxy; raise its limit (nginx: client_max_body_size)")
    return _to_error(status, _parse_members(body), fallback)


def _to_error(status: int, members: Mapping[str, object], fallback: str = "") -> UnibusError:
    detail = printable(members.get("detail")) or printable(members.get("title"))
    problem_type = members.get("type")
    if isinstance(problem_type, str) and problem_type.startswith(PROBLEM_PREFIX):
        code = problem_type.removeprefix(PROBLEM_PREFIX)
        extra = {name: value for name, value in members.items() if name not in _RESERVED}
        if code in BY_CODE:
            return BY_CODE[code](detail, **extra)
        kind = UnrecognizedUnavailableError if status in UNAVAILABLE_STATUSES else UnrecognizedError
        error = kind(detail or printable(code), **extra | {"problem": printable(code)})
        # An unregistered status counts as the first of its class (RFC 9110 section 15).
        error.status = status if status in _ERROR_STATUSES else 400 if 400 <= status < 500 else 500
        return error
    if detail:
        return UnibusError(detail)
    message = fallback or f"the node or a proxy returned HTTP {status} without details"
    if status == HTTPStatus.GATEWAY_TIMEOUT:
        return ProxyTimeoutError(message)
    return UnreachableError(message) if status in GATEWAY_STATUSES else UnibusError(message)


def _parse_members(body: bytes) -> dict[str, object]:
    try:
        value = load_json(body)
    except InvalidInputError:
        return {}
    return value if isinstance(value, dict) else {}


def printable(text: object) -> str:
    """Sanitize untrusted text for a terminal: truncate it, and blank out control and format characters."""
    if not isinstance(text, str):
        return ""
    return "".join(c if unicodedata.category(c)[0] != "C" else " " for c in text[:MAX_DETAIL_LENGTH]).strip()
