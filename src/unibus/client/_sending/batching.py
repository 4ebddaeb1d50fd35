"""Collects messages into frames. Pure.

A message is sent at once if no frame is under way. Otherwise it waits with others, and they share the next frame. There
is no timer: the acknowledgement of the frames before triggers the next one.
"""

import asyncio
from collections import deque
from collections.abc import Generator, Sequence
from math import inf
from typing import Any

from unibus.client.messages import Position
from unibus.crypto.frames import MAX_FRAME, OVERHEAD, PER_MESSAGE
from unibus.errors import TooLargeError, UnibusError
from unibus.tasks import look_at, settle

MAX_MESSAGE = MAX_FRAME - OVERHEAD - PER_MESSAGE - 64
PIECE = 16 * 1024  # bytes of messages that are never parted, nor is a single larger message
MAX_MESSAGES = 4096  # in one frame


class Piece:
    """Messages that go into the same frame, from the offset `first` in it on.

    `done` gets the frame's number in the stream, or the error that ended it. `seen` is when it was first found waiting.
    `unheard` is for how many of the messages nobody awaits that.
    """

    __slots__ = ("done", "first", "messages", "seen", "size", "unheard")

    def __init__(self, done: "asyncio.Future[int]") -> None:
        self.messages: list[bytes] = []
        self.done = done
        self.seen = inf
        self.first = self.size = self.unheard = 0


class Batch:
    """The pieces that one frame carries; at least one."""

    __slots__ = ("messages", "pieces")

    def __init__(self, pieces: Sequence[Piece]) -> None:
        self.pieces = pieces
        self.messages: list[bytes] = []
        for piece in pieces:
            piece.first = len(self.messages)
            self.messages += piece.messages
            piece.messages = []

    @property
    def unheard(self) -> bool:
        """Whether there is a message of which nobody waits to hear what became of it."""
        return any(piece.unheard > 0 for piece in self.pieces)

    def settle(self, outcome: int | UnibusError) -> None:
        """Tell all who wait for these messages the frame's number, or the error."""
        for piece in self.pieces:
            settle(piece.done, outcome)
            look_at(piece.done)  # who posted and never asks hears of it from `drain`


class PublishFuture:
    """One message that was posted. Await it for its `Position`, once the bus has stored it; or for the error."""

    __slots__ = ("_index", "_piece")

    def __init__(self, piece: Piece, index: int) -> None:
        self._piece = piece
        self._index = index

    def __await__(self) -> Generator[Any, None, Position]:
        piece = self._piece
        if not piece.done.done():
            piece.unheard -= 1
            try:
                # Several wait for one frame: who gives up must not take the others along.
                yield from asyncio.shield(piece.done).__await__()
            except asyncio.CancelledError:
                piece.unheard += 1
                raise
        return Position(piece.done.result(), piece.first + self._index)


class Batcher:
    """Messages waiting to be framed. `size` is in bytes."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._pieces: deque[Piece] = deque()
        self._filling: Piece | None = None  # the last of them, as long as it takes more
        self.size = 0

    def add(self, data: bytes) -> PublishFuture:
        """Queue one message. Raises TooLargeError for what no frame can carry."""
        size = len(data) + PER_MESSAGE
        if size > MAX_MESSAGE + PER_MESSAGE:
            raise TooLargeError(f"a message is at most {MAX_MESSAGE} bytes: send a blob, or less at once")
        piece = self._filling
        if piece is None or piece.size + size > PIECE or len(piece.messages) >= MAX_MESSAGES:
            piece = self._filling = Piece(self._loop.create_future())
            self._pieces.append(piece)
        piece.messages.append(data)
        piece.size += size
        piece.unheard += 1
        self.size += size
        return PublishFuture(piece, len(piece.messages) - 1)

    def take(self, most: int) -> Batch | None:
        """What the next frame carries, `most` bytes or a single piece; or None."""
        if not self._pieces:
            return None
        taken = [self._pieces.popleft()]
        size, messages = taken[0].size, len(taken[0].messages)
        while self._pieces:
            piece = self._pieces[0]
            size, messages = size + piece.size, messages + len(piece.messages)
            if size > most or messages > MAX_MESSAGES:
                break
            taken.append(self._pieces.popleft())
        return self._taken(taken)

    def look(self, now: float, before: float) -> Batch | None:
        """Take out what an earlier look found waiting, at `before` or earlier; or None. `now` is the time of this one.

        What is added later is kept apart from what waits now, so that no clock is read for each message.
        """
        self._filling = None
        for piece in reversed(self._pieces):
            if piece.seen < inf:
                break
            piece.seen = now
        old = []
        while self._pieces and self._pieces[0].seen <= before:
            old.append(self._pieces.popleft())
        return self._taken(old) if old else None

    def take_all(self) -> list[Batch]:
        """Everything that waits, to be failed together."""
        batches = [Batch([piece]) for piece in self._pieces]
        self._pieces.clear()
        self._filling = None
        self.size = 0
        return batches

    def _taken(self, pieces: list[Piece]) -> Batch:
        if not self._pieces:
            self._filling = None
        self.size -= sum(piece.size for piece in pieces)
        return Batch(pieces)
