"""Reads the chunks of an upload or blob in order, from servers that may be behind, restart or fail meanwhile.

It holds at most two times BATCH bytes: one batch that is given out while the next is fetched. A reader that goes away
leaves nothing behind on a server. Must never give out bytes of the wrong offset.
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
    """The bytes from `start` up to `stop`, in blocks. `marks` tells where to look, `most` how much to fetch at once.

    Raises NotFoundError once `still_there` says no, StorageUnavailableError when no server has the next chunk for WITHIN seconds.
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
                raise failed or StorageUnavailableError("a part of a blob is on no server that answers: try again")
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
            raise NotFoundError("there is no such blob for you")
    await asyncio.sleep(_AGAIN)


def following(found: Sequence[Message], position: int, stop: int) -> Iterator[bytes]:
    """The bytes in `found` that continue at `position`, up to `stop` or to the first gap."""
    for message in found:
        begins = offset_of(message.headers)
        if begins > position or position >= stop:
            return
        piece = message.data[position - begins : stop - begins]
        position += len(piece)
        if piece:
            yield piece
