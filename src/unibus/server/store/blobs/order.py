"""Orders the parts of one upload that arrive at the same time: each waits for those that begin before it.

So a sender need not wait for an answer before it sends the next part. This covers only parts that arrive at this
process; whether a part fits is checked afterwards.
"""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager


class PartOrder:
    """The parts of one upload that are being received, by their offsets."""

    def __init__(self) -> None:
        self._left: dict[int, asyncio.Event] = {}

    @asynccontextmanager
    async def after_earlier(self, offset: int) -> AsyncGenerator[None, None]:
        """Enter this to receive the part that begins at `offset`; it waits until no earlier part is being received.

        Another part with the same offset is replaced: its sender was cut off, or is slower.
        """
        left = asyncio.Event()
        if offset in self._left:
            self._left[offset].set()
        self._left[offset] = left
        try:
            # For the nearest, which itself waits for the others: so what ends wakes one, and not all that are left.
            while earlier := [other for other in self._left if other < offset]:
                await self._left[max(earlier)].wait()
            yield
        finally:
            left.set()
            if self._left.get(offset) is left:
                del self._left[offset]
