"""Retries a change when another record was appended first.

Retries are limited in time, because a server could report conflicts forever.
"""

import asyncio
import random
from collections.abc import Awaitable, Callable
from typing import TypeVar

from unibus.errors import HeadConflictError

WITHIN = 30.0
_AT_ONCE = 4
_PAUSE = 0.05  # seconds
T = TypeVar("T")


async def until_first(attempt: Callable[[], Awaitable[T]], within: float = WITHIN) -> T:
    """Call `attempt` until it stops raising `HeadConflictError`, for up to `timeout` seconds."""
    loop = asyncio.get_running_loop()
    tries, until = 0, loop.time() + within
    while True:
        try:
            return await attempt()
        except HeadConflictError:
            tries += 1
            if loop.time() >= until:
                raise
        if tries >= _AT_ONCE:
            await asyncio.sleep(random.uniform(0.0, _PAUSE))  # noqa: S311 - jitter
