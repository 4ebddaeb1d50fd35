"""Groups a reader's messages into the lists of `Room.batches`.

Nothing is read while the caller works on a list. A reader that went on would record that it has caught up, and its
durable cursor would then stay silent if the unfinished messages expired.
"""

from collections.abc import AsyncGenerator
from contextlib import aclosing

from unibus.client._reading.reader import Batch, RoomReader
from unibus.client.messages import Message
from unibus.errors import UnibusError

MAX_BATCH_BYTES = 4 * 2**20
"""A list ends with the message that reaches this size."""


async def group_frames(reader: RoomReader, max_messages: int) -> AsyncGenerator[Batch]:
    """Yield the reader's starts, and as one list all the messages that have arrived, as far as they fit."""
    messages: list[Message] = []
    size = 0

    def take() -> Batch:
        nonlocal messages, size
        batch = Batch(messages=messages)
        messages = []
        size = 0
        return batch

    try:
        async with aclosing(reader.batches()) as frames:
            async for frame in frames:
                if frame.start is not None:
                    yield take()  # a cursor moves to the start, which may follow these messages
                    yield frame
                for message in frame.messages:
                    messages.append(message)
                    size += message.footprint
                    if len(messages) >= max_messages or size >= MAX_BATCH_BYTES:
                        yield take()
                if not reader.has_buffered_frame:
                    yield take()
    except UnibusError:
        yield take()  # a reader that is restarted continues after these messages
        raise
    yield take()
