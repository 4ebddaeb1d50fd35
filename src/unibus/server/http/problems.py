"""Converts errors to problem details responses (RFC 9457).

The message, type and traceback of an unexpected error are never revealed. They are logged under an incident id, and the
client gets only that id.
"""

import json
import math
import time
from collections import defaultdict
from collections.abc import Callable, Mapping
from typing import Protocol

import structlog
from aiohttp import ClientConnectionResetError, hdrs, web
from aiohttp.typedefs import Handler, Middleware

from unibus.errors import NotFoundError, TooLargeError, TooManyConnectionsError, UnibusError
from unibus.model.problem import CONTENT_TYPE, plain_problem, to_problem
from unibus.server.services.log_throttle import Allowance

LEFT = 499
"""The status recorded when a client disconnects before the response is complete, as in nginx."""
FAILED_AT_ONCE = 60
"""Failures of one kind that are logged in a burst, and per hour after that. In an outage, every request fails."""


def problem_response(error: UnibusError) -> web.Response:
    """Create the response for `error`."""
    # RFC 9110 section 15.5.2: a 401 must name the authentication scheme.
    headers: dict[str, str] = {hdrs.WWW_AUTHENTICATE: 'Signature realm="unibus"'} if error.status == 401 else {}
    retry_after = error.extra.get("retry_after")
    if isinstance(retry_after, float):
        headers[hdrs.RETRY_AFTER] = str(math.ceil(retry_after))
    return _answer(error.status, to_problem(error), headers)


def _from_http_exception(error: web.HTTPException) -> web.Response:
    if error.status < 400:  # a redirect
        return web.Response(status=error.status, headers=error.headers)
    match error.status:
        case 404:
            return problem_response(NotFoundError("no such endpoint"))
        case 413:
            return problem_response(TooLargeError())
        case 405:
            allowed = error.headers.get(hdrs.ALLOW, "")
            return plain_response(405, f"allowed methods: {allowed}", {hdrs.ALLOW: allowed})
        case status:
            return plain_response(status, error.text or error.reason)


def plain_response(status: int, detail: str, headers: Mapping[str, str] | None = None) -> web.Response:
    """Create a problem response of type `about:blank`."""
    return _answer(status, plain_problem(status, detail), headers or {})


class Watcher(Protocol):
    """Hooks that run before and after every request."""

    def begins(self, request: web.Request) -> None:
        """Observe a new request.

        Raises:
            UnibusError: To reject the request.
        """

    def ends(self, request: web.Request, status: int, error: UnibusError | None, seconds: float) -> None:
        """Observe a request's outcome. Must not raise.

        Args:
            request: The request.
            status: The response status, or `CLIENT_CLOSED_REQUEST` if the client left during a streamed response.
            error: The expected error that caused the status, if any.
            seconds: The request's duration.
        """


def error_middleware(
    log: structlog.stdlib.BoundLogger,
    incident: Callable[[], str],
    *watchers: Watcher,
    clock: Callable[[], float] = time.perf_counter,
) -> Middleware:
    """Create the middleware that converts errors to responses.

    Args:
        log: Receives server errors.
        new_incident_id: Generates the id for an unexpected error.
        *observers: Called in order before a request and in reverse order after it, even if one rejects it.
        clock: Returns monotonic seconds.
    """
    failures = _Failures(log, incident)

    @web.middleware
    async def middleware(request: web.Request, handler: Handler) -> web.StreamResponse:
        began = clock()
        status, refused = 500, None
        try:
            for watcher in watchers:
                watcher.begins(request)
            response = await handler(request)
            status = response.status
        except UnibusError as error:
            status, refused = error.status, error
            if status >= 500:
                failures.note(error, request, began)
            _check_nothing_is_out(request)
            return problem_response(error)
        except web.HTTPException as error:
            status = error.status
            error.__traceback__ = None  # break the cycle: request -> routing error -> traceback -> request
            _check_nothing_is_out(request)
            return _from_http_exception(error)
        except ClientConnectionResetError:
            status = LEFT
        except Exception:  # noqa: BLE001 - every request gets a response
            return failures.broken(request, began)
        else:
            return response
        finally:
            seconds = clock() - began
            for watcher in reversed(watchers):
                watcher.ends(request, status, refused, seconds)
            refused = None  # break the cycle between this frame and the error's traceback
        # The client left. Raising inside the except block would chain the original error, and aiohttp's reference cycle
        # would then keep the unsent data in memory.
        raise ConnectionAbortedError

    return middleware


class _Failures:
    """Logs server errors at a limited rate."""

    def __init__(self, log: structlog.stdlib.BoundLogger, incident: Callable[[], str]) -> None:
        self._log = log
        self._incident = incident
        self._allowed: defaultdict[str, Allowance] = defaultdict(lambda: Allowance(FAILED_AT_ONCE))

    def note(self, error: UnibusError, request: web.Request, now: float) -> None:
        """Log an expected error, unless there were too many of the same kind."""
        if isinstance(error, TooManyConnectionsError):
            return  # anyone can cause this, so it is only counted in /metrics
        left_out = self._allowed[error.code].note(now)
        if left_out is not None:
            told = {"method": request.method, "path": request.path, "error": error.message}
            self._log.warning("request failed", **told, suppressed=left_out)

    def broken(self, request: web.Request, now: float) -> web.Response:
        """Log the exception being handled and return a 500 response."""
        left_out = self._allowed[UnibusError.code].note(now)
        if left_out is None:  # a client that can trigger the bug must not fill the disk
            _check_nothing_is_out(request)
            return problem_response(UnibusError("internal server error; the server log has earlier occurrences"))
        number = self._incident()
        told = {"method": request.method, "path": request.path}
        self._log.exception("unhandled error", incident=number, **told, suppressed=left_out)
        _check_nothing_is_out(request)
        message = f"internal server error; ask the operator to look up incident {number} in the log"
        return problem_response(UnibusError(message, incident=number))


def _check_nothing_is_out(request: web.Request) -> None:
    """Abort the connection if the response has started, since nothing else can signal the failure."""
    if request.writer.output_size > 0:
        raise ConnectionAbortedError from None


def _answer(status: int, members: Mapping[str, object], headers: Mapping[str, str]) -> web.Response:
    own = {hdrs.CONTENT_TYPE: CONTENT_TYPE, hdrs.CACHE_CONTROL: "no-store", **headers}
    return web.Response(body=json.dumps(members).encode(), status=status, headers=own)
