"""Calls the handlers of bots and queues."""

import asyncio
from collections.abc import Awaitable
from contextlib import suppress
from contextvars import ContextVar
from typing import TypeVar

from unibus.errors import JobError

T = TypeVar("T")
_limit = ContextVar[asyncio.Timeout | None]("limit", default=None)
is_last_attempt = ContextVar("is_last_attempt", default=False)  # of the job that this task runs


async def call_with_timeout(call: Awaitable[T], timeout: float | None) -> T:
    """Await a handler, and raise `JobError` if it takes longer than `timeout` seconds."""
    limit = asyncio.timeout(timeout)
    token = _limit.set(limit)
    try:
        async with limit:
            return await call
    except TimeoutError as error:
        if limit.expired():
            raise JobError(f"timed out after {timeout:g} s; raise --timeout (in Python, handler_timeout)") from error
        raise
    finally:
        _limit.reset(token)


def extend_timeout(seconds: float) -> None:
    """Extend the timeout of the running handler by `seconds`. Outside a handler, do nothing."""
    limit = _limit.get()
    if limit is None:
        return
    deadline = limit.when()
    if deadline is not None:
        with suppress(RuntimeError):  # the handler has ended, and the caller is a task that it started
            limit.reschedule(deadline + seconds)
