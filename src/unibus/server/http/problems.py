"""Turns errors into answers: every failed request gets problem details (RFC 9457).

Must never reveal the text, type or traceback of an unexpected error. It is logged under an incident number, and the
client gets only that number.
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
"""The status that is counted when a client did not wait for its answer (as nginx does)."""
FAILED_AT_ONCE = 60
"""Failures of one kind that are logged at once, and then in an hour: in an outage every request fails."""


def problem_response(error: UnibusError) -> web.Response:
    """The answer for `error`."""
    # RFC 9110 section 15.5.2: a 401 names the scheme that is asked for.
    headers: dict[str, str] = {hdrs.WWW_AUTHENTICATE: 'Signature realm="unibus"'} if error.status == 401 else {}
    retry_after = error.extra.get("retry_after")
    if isinstance(retry_after, float):
        headers[hdrs.RETRY_AFTER] = str(math.ceil(retry_after))
    return _answer(error.status, to_problem(error), headers)


def _from_http_exception(error: web.HTTPException) -> web.Response:
    """The answer for an error that aiohttp found: unknown route, wrong method, body too large."""
    if error.status < 400:  # a redirect
        return web.Response(status=error.status, headers=error.headers)
    match error.status:
        case 404:
            return problem_response(NotFoundError("there is no such address here"))
        case 413:
            return problem_response(TooLargeError())
        case 405:
            allowed = error.headers.get(hdrs.ALLOW, "")
            return plain_response(405, f"this address takes {allowed}", {hdrs.ALLOW: allowed})
        case status:
            return plain_response(status, error.text or error.reason)


def plain_response(status: int, detail: str, headers: Mapping[str, str] | None = None) -> web.Response:
    """The answer for an error that has no code of its own."""
    return _answer(status, plain_problem(status, detail), headers or {})


class Watcher(Protocol):
    """Is called at the beginning and the end of every request."""

    def begins(self, request: web.Request) -> None:
        """A request has arrived. Raises UnibusError to refuse it."""

    def ends(self, request: web.Request, status: int, error: UnibusError | None, seconds: float) -> None:
        """The request was answered with `status`, `seconds` after it came, because of `error` if any. Must not raise.

        The status is `LEFT` if the client was gone before a streamed answer was complete.
        """


def error_middleware(
    log: structlog.stdlib.BoundLogger,
    incident: Callable[[], str],
    *watchers: Watcher,
    clock: Callable[[], float] = time.perf_counter,
) -> Middleware:
    """Create the middleware that turns errors into responses. `incident` returns a new id for an unexpected error.

    `watchers` are called in their order at the beginning of a request, and in the reverse order at its end, also when
    one of them refuses it. `clock` gives seconds of a monotonic clock.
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
            error.__traceback__ = None  # a routing error is held by the request, which its traceback holds in turn
            _check_nothing_is_out(request)
            return _from_http_exception(error)
        except ClientConnectionResetError:
            status = LEFT
        except Exception:  # noqa: BLE001 - whatever it was, who asked is answered
            return failures.broken(request, began)
        else:
            return response
        finally:
            seconds = clock() - began
            for watcher in reversed(watchers):
                watcher.ends(request, status, refused, seconds)
            refused = None  # it holds this frame by its traceback, and must not be held by it in turn
        # The client left. aiohttp has this error hold itself: raised above, it would also hold what was being sent.
        raise ConnectionAbortedError

    return middleware


class _Failures:
    """Logs what this node failed to do."""

    def __init__(self, log: structlog.stdlib.BoundLogger, incident: Callable[[], str]) -> None:
        self._log = log
        self._incident = incident
        self._allowed: defaultdict[str, Allowance] = defaultdict(lambda: Allowance(FAILED_AT_ONCE))

    def note(self, error: UnibusError, request: web.Request, now: float) -> None:
        """Log an expected error, unless there were too many of the same kind."""
        if isinstance(error, TooManyConnectionsError):
            return  # what any stranger can bring about: `/metrics` counts it
        left_out = self._allowed[error.code].note(now)
        if left_out is not None:
            told = {"method": request.method, "path": request.path, "error": error.message}
            self._log.warning("request failed", **told, left_out=left_out)

    def broken(self, request: web.Request, now: float) -> web.Response:
        """Log the unexpected error that is being handled, and return its answer. Raises ConnectionAbortedError."""
        left_out = self._allowed[UnibusError.code].note(now)
        if left_out is None:  # whoever found out how to bring it about must not fill a disk with it
            _check_nothing_is_out(request)
            return problem_response(
                UnibusError("the server made a mistake, as often before; its log has the first ones")
            )
        number = self._incident()
        told = {"method": request.method, "path": request.path}
        self._log.exception("request broke", incident=number, **told, left_out=left_out)
        _check_nothing_is_out(request)
        message = f"the server made a mistake; tell its operator the number {number}, its log has more"
        return problem_response(UnibusError(message, incident=number))


def _check_nothing_is_out(request: web.Request) -> None:
    """Raise ConnectionAbortedError if part of an answer was sent already: only that tells the client that it failed."""
    if request.writer.output_size > 0:
        raise ConnectionAbortedError from None


def _answer(status: int, members: Mapping[str, object], headers: Mapping[str, str]) -> web.Response:
    own = {hdrs.CONTENT_TYPE: CONTENT_TYPE, hdrs.CACHE_CONTROL: "no-store", **headers}
    return web.Response(body=json.dumps(members).encode(), status=status, headers=own)
