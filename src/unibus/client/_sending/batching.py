"""Batches messages into frames.

A message is sent immediately if no frame is in flight. Otherwise it is queued and shares the next frame. There is no
timer: the acknowledgement of one frame triggers the next.

A message with a `kind` never shares a frame with an ordinary one: a frame is erased only once all of its messages are
deleted, and nobody deletes a message that they cannot see.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Generator, Sequence
from dataclasses import dataclass
from math import inf
from typing import Any

from unibus._util.tasks import resolve_future, retrieve_exception
from unibus.client.messages import Receipt
from unibus.crypto.frames import FRAME_OVERHEAD, MAX_FRAME_BYTES, MESSAGE_OVERHEAD, MessageWithHeaders
from unibus.errors import InvalidInputError, TooLargeError, UnibusError
from unibus.model.headers import has_kind

MAX_MESSAGE_BYTES = MAX_FRAME_BYTES - FRAME_OVERHEAD - MESSAGE_OVERHEAD - 64
MAX_GROUP_BYTES = 16 * 1024  # a larger message forms a group of its own
MAX_MESSAGES_PER_FRAME = 4096
MAX_WINDOW_BYTES = 900 * 1024
INITIAL_WINDOW_BYTES = 4 * MAX_GROUP_BYTES
LOW_DELAY_SECONDS = 0.25  # delay beyond the fastest round trip, up to which the window grows
HIGH_DELAY_SECONDS = 1.0  # delay beyond the fastest round trip, from which the window shrinks
_WITHDRAWN = "the message was withdrawn before it was sent"


@dataclass(slots=True)
class UnawaitedFailure:
    """The first error of messages that nobody was awaiting. `unnoticed` counts those that their sender still trusts."""

    error: UnibusError
    unnoticed: int = 0


class MessageGroup:
    """Messages that always go into the same frame, and share one future.

    Attributes:
        hidden: Whether the messages have a `kind`.
        messages: The payloads, until a batch takes them.
        future: Resolves to the frame's stream sequence.
        queued_at: When `Batcher.take_expired` first saw the group.
        offset: The first message's offset in the frame.
        frame_id: The frame's id, once it is stored.
        size: Bytes, including framing.
        unawaited: How many of the messages nobody is awaiting.
        unnoticed: How many of the messages their sender has neither withdrawn nor awaited to the end.
        failure: The report that counts the `unnoticed` messages, once the group has failed.
        withdrawn: The indexes of the messages that are left out of the frame.
        published: Whether the group was taken for a frame.
        is_in_doubt: Whether the frame has failed, but may be stored.
    """

    def __init__(self, queue: Batcher, future: asyncio.Future[int], *, hidden: bool) -> None:
        self.queue = queue
        self.hidden = hidden
        self.withdrawn: set[int] = set()
        self.published = False
        self.is_in_doubt = False
        self.messages: list[bytes] = []
        self.future = future
        self.queued_at = inf
        self.frame_id = ""
        self.offset = 0
        self.size = 0
        self.unawaited = 0
        self.unnoticed = 0
        self.failure: UnawaitedFailure | None = None

    @property
    def is_unattended(self) -> bool:
        """Whether a message could fail without its sender learning of that."""
        return self.unawaited > 0 and self.unnoticed > 0


class Batch:
    """The message groups of one frame. Never empty."""

    def __init__(self, groups: Sequence[MessageGroup]) -> None:
        self.groups = groups
        self.frame_id = ""  # set when the frame is sealed
        self.is_in_doubt = False  # set when the frame fails, but may be stored
        self.messages: list[bytes] = []
        for group in groups:
            group.offset = len(self.messages)
            if group.withdrawn:
                group.messages = [data for index, data in enumerate(group.messages) if index not in group.withdrawn]
            self.messages += group.messages
            group.messages = []

    @property
    def has_unawaited(self) -> bool:
        """Whether any message's result is not being awaited."""
        return any(group.unawaited > 0 for group in self.groups)

    def add_to(self, failure: UnawaitedFailure) -> None:
        """Count the messages in `failure`, until their senders notice that they have failed."""
        for group in self.groups:
            group.failure = failure
            failure.unnoticed += group.unnoticed

    def settle(self, outcome: int | UnibusError) -> None:
        """Resolve the messages' futures with the frame's sequence or an error."""
        for group in self.groups:
            group.frame_id = self.frame_id
            group.is_in_doubt = self.is_in_doubt
            resolve_future(group.future, outcome)
            retrieve_exception(group.future)  # `flush` reports errors that nobody awaits


class PublishFuture:
    """The pending result of `Room.send_nowait`.

    Awaiting the future returns the `Receipt` once the message is stored, or raises the same errors as `Room.send`.
    Cancelling the wait does not cancel the message; `withdraw` does.
    """

    __slots__ = ("_group", "_index", "_is_noticed", "_waiters")

    def __init__(self, group: MessageGroup, index: int) -> None:
        self._group = group
        self._index = index
        self._waiters = 0
        self._is_noticed = False

    def withdraw(self) -> bool:
        """Take the message out of the send queue, unless it has been published. Idempotent.

        Awaiting a withdrawn message raises `InvalidInputError`. Whatever the result, closing the client no longer waits
        for the message.

        Returns:
            True if the message was never published and never will be, so that sending it again cannot duplicate it.
            False if the message is stored, or may be stored.
        """
        group = self._group
        if not (group.published or group.future.done() or self._index in group.withdrawn):
            group.unawaited += self._waiters - 1
            group.queue.withdraw(group, self._index)
        self._notice()
        return not group.published or self._index in group.withdrawn

    def is_in_doubt(self) -> bool:
        """Return whether the message has failed but may be stored, because an attempt got no answer. Provisional.

        The result is False for a message that is pending, was stored, was never published, or was rejected by the node.
        """
        return self._group.is_in_doubt and self._index not in self._group.withdrawn

    def __await__(self) -> Generator[Any, None, Receipt]:
        group = self._group
        index = self._index
        if not (group.future.done() or index in group.withdrawn):
            group.unawaited -= 1
            self._waiters += 1
            try:
                # The future is shared, so one cancelled waiter must not cancel it.
                yield from asyncio.wait([group.future]).__await__()
            except asyncio.CancelledError:
                group.unawaited += index not in group.withdrawn
                raise
            finally:
                self._waiters -= 1
        self._notice()
        if group.withdrawn:
            if index in group.withdrawn:
                raise InvalidInputError(_WITHDRAWN)
            index -= sum(other < index for other in group.withdrawn)
        return Receipt(group.future.result(), group.offset + index, group.frame_id)

    def _notice(self) -> None:
        if self._is_noticed:
            return
        self._is_noticed = True
        self._group.unnoticed -= 1
        if self._group.failure is not None:
            self._group.failure.unnoticed -= 1


def is_acknowledged(future: PublishFuture) -> bool:
    """Return whether the frame of a message that was not withdrawn is stored, so that awaiting it returns at once."""
    frame = future._group.future  # noqa: SLF001 - a method would be public API
    return frame.done() and not frame.cancelled() and frame.exception() is None


def is_settled(future: PublishFuture) -> bool:
    """Return whether a message's frame is stored, has failed, or will never be published."""
    return future._group.future.done()  # noqa: SLF001 - a method would be public API


def check_size(data: bytes) -> None:
    """Raise `TooLargeError` if a message does not fit in a frame."""
    if len(data) > MAX_MESSAGE_BYTES:
        # The error gives no size, because a reader of lines passes on only the start of a longer line.
        raise TooLargeError(f"a message is at most {MAX_MESSAGE_BYTES} bytes; split it or upload a blob")


class Batcher:
    """Messages waiting to be framed. `size` is in bytes. `on_withdraw` is called after a message is withdrawn."""

    def __init__(self, loop: asyncio.AbstractEventLoop, on_withdraw: Callable[[], None] = lambda: None) -> None:
        self._loop = loop
        self._on_withdraw = on_withdraw
        self._groups: deque[MessageGroup] = deque()
        self._open_group: MessageGroup | None = None  # the last group, while it accepts more messages
        self.size = 0

    @property
    def groups(self) -> Sequence[MessageGroup]:
        """The queued groups, oldest first."""
        return self._groups

    def add(self, data: bytes) -> PublishFuture:
        """Queue one message.

        Raises:
            TooLargeError: The message does not fit in a frame.
        """
        size = len(data) + MESSAGE_OVERHEAD
        hidden = type(data) is MessageWithHeaders and has_kind(data)
        group = self._open_group
        if (
            group is None
            or group.hidden is not hidden
            or group.size + size > MAX_GROUP_BYTES
            or len(group.messages) >= MAX_MESSAGES_PER_FRAME
        ):
            check_size(data)
            group = self._open_group = MessageGroup(self, self._loop.create_future(), hidden=hidden)
            self._groups.append(group)
        group.messages.append(data)
        group.size += size
        group.unawaited += 1
        group.unnoticed += 1
        self.size += size
        return PublishFuture(group, len(group.messages) - 1)

    def withdraw(self, group: MessageGroup, index: int) -> None:
        """Remove one message from a queued group."""
        size = len(group.messages[index]) + MESSAGE_OVERHEAD
        group.messages[index] = b""
        group.withdrawn.add(index)
        group.size -= size
        self.size -= size
        if not group.size:
            self._groups.remove(group)
            if group is self._open_group:
                self._open_group = None
            Batch([group]).settle(InvalidInputError(_WITHDRAWN))
        self._on_withdraw()

    def take(self, max_bytes: int) -> Batch | None:
        """Dequeue up to `max_bytes` for the next frame, but at least one group. Return None if the queue is empty."""
        if not self._groups:
            return None
        groups = [self._groups.popleft()]
        size = groups[0].size
        count = len(groups[0].messages)
        while self._groups:
            group = self._groups[0]
            size += group.size
            count += len(group.messages)
            if size > max_bytes or count > MAX_MESSAGES_PER_FRAME or group.hidden is not groups[0].hidden:
                break
            groups.append(self._groups.popleft())
        for group in groups:
            group.published = True
        return self._build_batch(groups)

    def take_expired(self, now: float, cutoff: float) -> Batch | None:
        """Stamp new groups with `now`, and dequeue those stamped at or before `cutoff`.

        Groups are stamped here, on a timer, because reading the clock for every message would be slow. Later messages
        start a new group, so that they do not inherit an older stamp.
        """
        self._open_group = None
        for group in reversed(self._groups):
            if group.queued_at < inf:
                break
            group.queued_at = now
        expired = []
        while self._groups and self._groups[0].queued_at <= cutoff:
            expired.append(self._groups.popleft())
        return self._build_batch(expired) if expired else None

    def take_all(self) -> list[Batch]:
        """Dequeue everything."""
        batches = [Batch([group]) for group in self._groups]
        self._groups.clear()
        self._open_group = None
        self.size = 0
        return batches

    def _build_batch(self, groups: list[MessageGroup]) -> Batch:
        if not self._groups:
            self._open_group = None
        self.size -= sum(group.size for group in groups)
        return Batch(groups)


class CongestionWindow:
    """Adapts `window`, the bytes of messages in the next frame, to how fast the node acknowledges.

    Each frame costs a round trip and a disk sync, so large frames are far more efficient on a fast link. On a slow link
    a large frame delays everything else on the connection and runs into the acknowledgement timeout.
    """

    def __init__(self) -> None:
        self.window = INITIAL_WINDOW_BYTES
        self._min_round_trip = inf

    def record_ack(self, size: int, seconds: float) -> None:
        """Record that a frame of `size` bytes was acknowledged after `seconds`."""
        self._min_round_trip = min(self._min_round_trip, seconds)
        delay = seconds - self._min_round_trip  # latency alone is no reason to send less
        if delay >= HIGH_DELAY_SECONDS:
            self.window = max(MAX_GROUP_BYTES, min(self.window, int(size * LOW_DELAY_SECONDS / delay)))
        elif delay <= LOW_DELAY_SECONDS and seconds < HIGH_DELAY_SECONDS and size * 2 >= self.window:
            self.window = min(MAX_WINDOW_BYTES, self.window + size)

    def record_timeout(self) -> None:
        """Restart from the smallest window; the next frame may take a different route."""
        self.window = MAX_GROUP_BYTES
        self._min_round_trip = inf
