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

from unibus._errors import TooManyConnectionsError, http_status
from unibus.errors import NotFoundError, TooLargeError, UnibusError
from unibus.model.api.problem import CONTENT_TYPE, plain_problem, to_problem
from unibus.server.http.progress import OPEN_STREAM
from unibus.server.services.limits.log_throttle import LogBudget

CLIENT_CLOSED_REQUEST = 499
"""The status recorded when a client disconnects before the response is complete, as in nginx."""
FAILURE_LOG_LIMIT = 60
"""Failures of one kind that are logged in a burst, and per hour after that. In an outage, every request fails."""
_MAY_BE_OLDER = "this node may be older than the client"


def problem_response(error: UnibusError) -> web.Response:
    """Create the response for `error`."""
    # RFC 9110 section 15.5.2: a 401 must name the authentication scheme.
    headers: dict[str, str] = {hdrs.WWW_AUTHENTICATE: 'Signature realm="unibus"'} if http_status(error) == 401 else {}
    retry_after = error.extra.get("retry_after")
    if isinstance(retry_after, float):
        headers[hdrs.RETRY_AFTER] = str(math.ceil(retry_after))
    return _response(http_status(error), to_problem(error), headers)


def _from_http_exception(error: web.HTTPException) -> web.Response:
    if error.status < 400:  # a redirect
        return web.Response(status=error.status, headers=error.headers)
    match error.status:
        case 404:
            return problem_response(
                NotFoundError(f"no such endpoint: check the URL, or see /openapi.json; {_MAY_BE_OLDER}")
            )
        case 413:
            return problem_response(TooLargeError())
        case 405:
            allowed = error.headers.get(hdrs.ALLOW, "")
            return plain_response(405, f"allowed methods: {allowed}; {_MAY_BE_OLDER}", {hdrs.ALLOW: allowed})
        case status:
            return plain_response(status, error.text or error.reason)


def plain_response(status: int, detail: str, headers: Mapping[str, str] | None = None) -> web.Response:
    """Create a problem response of type `about:blank`."""
    return _response(status, plain_problem(status, detail), headers or {})


class RequestObserver(Protocol):
    """Hooks that run before and after every request."""

    def on_start(self, request: web.Request) -> None:
        """Observe a new request.

        Raises:
            UnibusError: To reject the request.
        """

    def on_finish(self, request: web.Request, status: int, error: UnibusError | None, seconds: float) -> None:
        """Observe a request's outcome. Must not raise.

        Args:
            request: The request.
            status: The response status, or `CLIENT_CLOSED_REQUEST` if the client left during a streamed response.
            error: The expected error that caused the status, if any.
            seconds: The request's duration.
        """


def error_middleware(
    log: structlog.stdlib.BoundLogger,
    new_incident_id: Callable[[], str],
    *observers: RequestObserver,
    clock: Callable[[], float] = time.perf_counter,
) -> Middleware:
    """Create the middleware that converts errors to responses.

    Args:
        log: Receives errors with a 5xx status.
        new_incident_id: Generates the id for an unexpected error.
        *observers: Called in order before a request and in reverse order after it, even if one rejects it.
        clock: Returns monotonic seconds.
    """
    failures = _FailureLog(log, new_incident_id)

    @web.middleware
    async def middleware(request: web.Request, handler: Handler) -> web.StreamResponse:
        started_at = clock()
        status = 500
        failure = None
        try:
            for observer in observers:
                observer.on_start(request)
            response = await handler(request)
            status = response.status
        except UnibusError as error:
            status = http_status(error)
            failure = error
            if status >= 500:
                failures.log_expected(error, request, started_at)
            return await _send_error(request, error)
        except web.HTTPException as error:
            status = error.status
            error.__traceback__ = None  # break the cycle: request -> routing error -> traceback -> request
            _abort_if_started(request)
            return _from_http_exception(error)
        except ClientConnectionResetError:
            status = CLIENT_CLOSED_REQUEST
        except Exception:  # noqa: BLE001 - every request gets a response
            return await _send_error(request, failures.log_unexpected(request, started_at))
        else:
            return response
        finally:
            seconds = clock() - started_at
            for observer in reversed(observers):
                observer.on_finish(request, status, failure, seconds)
            failure = None  # break the cycle between this frame and the error's traceback
        # The client left. Raising inside the except block would chain the original error, and aiohttp's reference cycle
        # would then keep the unsent data in memory.
        raise ConnectionAbortedError

    return middleware


class _FailureLog:
    """Logs errors with a 5xx status at a limited rate."""

    def __init__(self, log: structlog.stdlib.BoundLogger, new_incident_id: Callable[[], str]) -> None:
        self._log = log
        self._new_incident_id = new_incident_id
        self._throttles: defaultdict[str, LogBudget] = defaultdict(lambda: LogBudget(FAILURE_LOG_LIMIT))

    def log_expected(self, error: UnibusError, request: web.Request, now: float) -> None:
        """Log an expected error, unless there were too many of the same kind."""
        if isinstance(error, TooManyConnectionsError):
            return  # anyone can cause this, so it is only counted in /metrics
        suppressed = self._throttles[error.code].record_event(now)
        if suppressed is not None:
            fields = {"method": request.method, "path": request.path, "error": error.message}
            self._log.warning("request failed", **fields, suppressed=suppressed)

    def log_unexpected(self, request: web.Request, now: float) -> UnibusError:
        """Log the exception being handled and return the error for the client."""
        suppressed = self._throttles[UnibusError.code].record_event(now)
        if suppressed is None:  # a client that can trigger the bug must not fill the disk
            return UnibusError("internal server error; the server log has earlier occurrences")
        incident_id = self._new_incident_id()
        fields = {"method": request.method, "path": request.path}
        self._log.exception("unhandled error", incident=incident_id, **fields, suppressed=suppressed)
        message = f"internal server error; ask the operator to look up incident {incident_id} in the log"
        return UnibusError(message, incident=incident_id)


async def _send_error(request: web.Request, error: UnibusError) -> web.StreamResponse:
    if OPEN_STREAM in request:
        return await request[OPEN_STREAM].fail(error)
    _abort_if_started(request)
    return problem_response(error)


def _abort_if_started(request: web.Request) -> None:
    """Abort the connection if the response has started, since nothing else can signal the failure."""
    if request.writer.output_size > 0:
        raise ConnectionAbortedError from None


def _response(status: int, problem: Mapping[str, object], headers: Mapping[str, str]) -> web.Response:
    all_headers = {hdrs.CONTENT_TYPE: CONTENT_TYPE, hdrs.CACHE_CONTROL: "no-store", **headers}
    return web.Response(body=json.dumps(problem).encode(), status=status, headers=all_headers)
