"""Reads a page of a room's history.

The server cannot see how many messages an encrypted frame holds, so it rewinds by a number of frames. If those hold too
few messages, the read starts again further back. A page thus always comes from one forward pass, and gets the same
order, gap and replay checks as any other read.
"""

from collections import deque
from collections.abc import Callable
from contextlib import AbstractContextManager, aclosing

from unibus.client._reading.cursor import RewindRange
from unibus.client._reading.reader import RoomReader
from unibus.client.messages import Message, Position, RejectedFrame
from unibus.errors import InvalidInputError
from unibus.model.numbering import MAX_NUMBER

EXPECTED_MESSAGE_BYTES = 2048
MAX_REJECTIONS = 1000  # reported per page
_GROWTH = 4


async def read_page(
    open_reader: Callable[[Callable[[RejectedFrame], None], RewindRange], AbstractContextManager[RoomReader]],
    limit: int,
    before: Position | None,
    on_rejected: Callable[[RejectedFrame], None],
) -> list[Message]:
    """Return the last `limit` messages before a position; see `Room.history`."""
    if not 1 <= limit <= MAX_NUMBER:
        raise InvalidInputError(f"limit must be between 1 and {MAX_NUMBER}, got {limit}")
    # The frame of `before` is read again, which reveals a gap between two pages.
    start = through = None if before is None else before.sequence
    frames = limit if before is None else limit + 1
    while True:
        page, rejections = deque[Message](maxlen=limit), deque[RejectedFrame](maxlen=MAX_REJECTIONS)
        size, is_empty = min(frames * EXPECTED_MESSAGE_BYTES, MAX_NUMBER), True
        with open_reader(rejections.append, RewindRange(start, min(frames, MAX_NUMBER), size, through)) as reader:
            async with aclosing(reader.batches()) as batches:
                async for batch in batches:
                    start = batch.start.after if batch.start else start
                    for message in batch.messages:
                        is_empty = False
                        if before is None or message.position < before:
                            page.append(message)
        frames *= _GROWTH
        if len(page) == limit or not start:
            break
        if is_empty and not rejections:  # typically a queue's claims, which need not be read again
            through = start
    for rejection in rejections:
        if len(page) < limit or rejection.sequence >= page[0].position.sequence:
            on_rejected(rejection)
    return list(page)
