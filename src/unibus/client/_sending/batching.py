"""Batches messages into frames.

A message is sent immediately if no frame is in flight. Otherwise it is queued and shares the next frame. There is no
timer: the acknowledgement of one frame triggers the next.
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
PIECE = 16 * 1024  # a larger message forms a group of its own
MAX_MESSAGES = 4096


class Piece:
    """Messages that always go into the same frame, and share one future.

    Attributes:
        messages: The payloads, until a batch takes them.
        future: Resolves to the frame's stream sequence.
        queued_at: When `Batcher.take_expired` first saw the group.
        offset: The first message's offset in the frame.
        size: Bytes, including framing.
        unawaited: How many of the messages nobody is awaiting.
    """

    def __init__(self, done: "asyncio.Future[int]") -> None:
        self.messages: list[bytes] = []
        self.done = done
        self.seen = inf
        self.first = self.size = self.unheard = 0


class Batch:
    """The message groups of one frame. Never empty."""

    def __init__(self, pieces: Sequence[Piece]) -> None:
        self.pieces = pieces
        self.messages: list[bytes] = []
        for piece in pieces:
            piece.first = len(self.messages)
            self.messages += piece.messages
            piece.messages = []

    @property
    def unheard(self) -> bool:
        """Whether any message's result is not being awaited."""
        return any(piece.unheard > 0 for piece in self.pieces)

    def settle(self, outcome: int | UnibusError) -> None:
        """Resolve the messages' futures with the frame's sequence or an error."""
        for piece in self.pieces:
            settle(piece.done, outcome)
            look_at(piece.done)  # `flush` reports errors that nobody awaits


class PublishFuture:
    """The pending result of `Room.send_nowait`.

    Awaiting it returns the message's `Position` once it is stored, or raises the same errors as `Room.send`. Cancelling
    the wait does not cancel the message.
    """

    __slots__ = ("_group", "_index")

    def __init__(self, piece: Piece, index: int) -> None:
        self._group = piece
        self._index = index

    def __await__(self) -> Generator[Any, None, Position]:
        piece = self._group
        if not piece.done.done():
            piece.unheard -= 1
            try:
                # The future is shared, so one cancelled waiter must not cancel it.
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
        self._filling: Piece | None = None  # the last group, while it accepts more messages
        self.size = 0

    def add(self, data: bytes) -> PublishFuture:
        """Queue one message.

        Raises:
            TooLargeError: It does not fit in a frame.
        """
        size = len(data) + PER_MESSAGE
        if size > MAX_MESSAGE + PER_MESSAGE:
            raise TooLargeError(f"a message is at most {MAX_MESSAGE} bytes, got {len(data)}; split it or upload a blob")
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
        """Dequeue up to `max_bytes` for the next frame, but at least one group. Return None if the queue is empty."""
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
        """Stamp new groups with `now`, and dequeue those stamped at or before `cutoff`.

        Later messages start a new group. This avoids reading the clock for every message.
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
        """Dequeue everything."""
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
