"""Repeats a change that lost a race: records are signed on a log's head, and somebody else may append first.

Must never repeat without an end, because a server could claim for ever that another record was first.
"""

import asyncio
import random
from collections.abc import Awaitable, Callable
from typing import TypeVar

from unibus.errors import HeadConflictError

WITHIN = 30.0
"""Seconds from the first attempt after which none begins any more."""
_AT_ONCE = 4
_PAUSE = 0.05  # seconds at most, before each attempt beyond those
T = TypeVar("T")


async def until_first(attempt: Callable[[], Awaitable[T]], within: float = WITHIN) -> T:
    """What `attempt` gives, which is made again while it raises HeadConflictError, for `within` seconds."""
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
            await asyncio.sleep(random.uniform(0.0, _PAUSE))  # noqa: S311 - any will do
