"""Reads a log page by page, prefetching the next page."""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from dataclasses import dataclass

from unibus.crypto.encoding import unb64u
from unibus.crypto.heads import Head
from unibus.errors import UnibusError
from unibus.model.records import Record, read_records
from unibus.model.wire import RecordsPage
from unibus.tasks import end_tasks, spread


@dataclass(frozen=True, slots=True)
class Page:
    """Parsed records and the head that the server reports. A parse error takes the last position."""

    records: Sequence[Record | UnibusError]
    head: Head


async def read_pages(fetch: Callable[[int], Awaitable[RecordsPage]], after: int) -> AsyncGenerator[Page, None]:
    """Yield the pages after record `after`, until one is empty or reaches its reported head.

    Close the generator when leaving it early, to cancel the prefetch.
    """
    fetching = asyncio.ensure_future(fetch(after))
    try:
        while True:
            found = await fetching
            after += len(found.records)
            last = not found.records or after >= found.head.sequence
            if not last:
                fetching = asyncio.ensure_future(fetch(after))
            records = await spread(read_records, [text.encode() for text in found.records])
            yield Page(records, Head(found.head.sequence, unb64u(found.head.hash, size=32)))
            if last:
                return
    finally:
        await end_tasks(fetching)
