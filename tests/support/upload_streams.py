"""Byte streams that simulate upload bodies."""

import asyncio
from collections.abc import AsyncIterator


async def blocks(*parts: bytes, error: Exception | None = None) -> AsyncIterator[bytes]:
    """Yield `parts`, then raise `error` if given."""
    for part in parts:
        yield part
    if error is not None:
        raise error


class StalledUpload:
    """Yields `before`, sets `reached` and waits for `resume`. Then it raises `error` or yields `after`."""

    def __init__(self, *before: bytes, after: bytes = b"", error: Exception | None = None) -> None:
        self.reached, self.resume = asyncio.Event(), asyncio.Event()
        self._before, self._after, self._error = before, after, error

    async def blocks(self) -> AsyncIterator[bytes]:
        for part in self._before:
            yield part
        self.reached.set()
        await self.resume.wait()
        if self._error is not None:
            raise self._error
        yield self._after
