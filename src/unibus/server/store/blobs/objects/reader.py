"""Reads chunks in order from replicas that may lag, restart or fail.

At most two batches are in memory: one being yielded and one being prefetched. Readers create no server-side state, and
every chunk's offset is checked.
"""

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterator, Sequence

from unibus.errors import NotFoundError, StorageUnavailableError
from unibus.server.store.blobs.objects.bucket import WITHIN, BlobBucket
from unibus.server.store.blobs.objects.layout import BATCH, Marks, offset_of, sequence_before
from unibus.server.store.jetstream import Message
from unibus.tasks import end_tasks

_AGAIN = 0.1


async def read_chunks(
    bucket: BlobBucket,
    subject: str,
    marks: Marks,
    start: int,
    stop: int,
    still_there: Callable[[], Awaitable[bool]],
    most: int = BATCH,
) -> AsyncGenerator[bytes, None]:
    """Yield the byte range `[start, stop)`, fetching `batch_bytes` at a time.

    Raises:
        NotFoundError: A chunk is missing and `exists` returns False.
        StorageUnavailableError: No replica returned the next chunk within `REQUEST_TIMEOUT`.
    """
    if start >= stop:
        return
    loop = asyncio.get_running_loop()
    position, sequence, deadline = start, sequence_before(marks, start), loop.time() + WITHIN
    coming = asyncio.create_task(bucket.stretch(subject, sequence, most))
    try:
        while True:
            found, failed = await _outcome(coming)
            pieces = list(following(found, position, stop))
            position += sum(map(len, pieces))
            if pieces:
                # A damaged replica omits chunks. Resume at the gap, which another replica can fill.
                sequence = max(chunk.sequence for chunk in found if offset_of(chunk.headers) < position) + 1
                deadline = loop.time() + WITHIN
            elif loop.time() > deadline:
                raise failed or StorageUnavailableError("no reachable replica has the blob's next chunk: try again")
            else:
                await _wait_for_more(still_there)
            if position < stop:
                coming = asyncio.create_task(bucket.stretch(subject, sequence, most))
            for piece in pieces:
                yield piece
            if position >= stop:
                return
    finally:
        await end_tasks(coming)


async def _outcome(coming: "asyncio.Task[list[Message]]") -> tuple[list[Message], StorageUnavailableError | None]:
    try:
        return await coming, None
    except StorageUnavailableError as error:
        return [], error


async def _wait_for_more(still_there: Callable[[], Awaitable[bool]]) -> None:
    with contextlib.suppress(StorageUnavailableError):  # a server without a leader may still have chunks
        if not await still_there():
            raise NotFoundError("blob not found")
    await asyncio.sleep(_AGAIN)


def following(found: Sequence[Message], position: int, stop: int) -> Iterator[bytes]:
    """Yield the data in `messages` from `position` up to `stop` or the first gap."""
    for message in found:
        begins = offset_of(message.headers)
        if begins > position or position >= stop:
            return
        piece = message.data[position - begins : stop - begins]
        position += len(piece)
        if piece:
            yield piece
