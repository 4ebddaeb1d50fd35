"""Calls the handlers of bots and queues."""

import asyncio
from collections.abc import Awaitable
from typing import TypeVar

from unibus.errors import JobError

T = TypeVar("T")


async def call_with_timeout(call: Awaitable[T], timeout: float | None) -> T:
    """Await a handler, and raise `JobError` if it takes longer than `timeout` seconds."""
    limit = asyncio.timeout(timeout)
    try:
        async with limit:
            return await call
    except TimeoutError as error:
        if limit.expired():
            raise JobError(f"timed out after {timeout:g} s; raise --timeout (in Python, handler_timeout)") from error
        raise
