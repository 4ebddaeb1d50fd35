"""Bounded per-user queues of frames, served round-robin. No I/O.

JetStream stores frames in arrival order. Allowing each user only a few frames in flight keeps the backlog here, where
other users can overtake it.
"""

from collections import OrderedDict, deque
from dataclasses import dataclass, field
from functools import cached_property

from unibus.model.subjects import room_messages
from unibus.server.broker.ingest.admission import Rejection, deduplication_id, rate_limited, unavailable


@dataclass(frozen=True)
class PendingFrame:
    """A frame to be stored. `reply` may be empty; `received_at` is in seconds of a monotonic clock.

    `is_first` says that the user had no other pending frame, so that any wait is not the user's own doing.
    """

    user: str
    room: str
    data: bytes
    reply: str
    received_at: float
    is_first: bool = True

    @property
    def subject(self) -> str:
        return room_messages(self.room, self.user)

    @cached_property
    def id(self) -> str:
        """The frame's `Nats-Msg-Id`."""
        return deduplication_id(self.subject, self.data)


@dataclass(frozen=True, slots=True)
class QueueLimit:
    """A bound on frames and their total size."""

    frames: int
    bytes: int

    def __str__(self) -> str:
        return f"{self.frames} frames or {self.bytes >> 20} MiB"


USER_PENDING = QueueLimit(1_024, 32 << 20)
NODE_PENDING = QueueLimit(32_768, 256 << 20)
USER_IN_FLIGHT = QueueLimit(16, 4 << 20)
NODE_IN_FLIGHT = QueueLimit(256, 16 << 20)


@dataclass(slots=True)
class _Usage:
    limit: QueueLimit
    frames: int = 0
    bytes: int = 0

    @property
    def full(self) -> bool:
        return self.frames >= self.limit.frames or self.bytes >= self.limit.bytes

    def add(self, frame: PendingFrame) -> None:
        self.frames += 1
        self.bytes += len(frame.data)

    def remove(self, frame: PendingFrame) -> None:
        self.frames -= 1
        self.bytes -= len(frame.data)


@dataclass(slots=True)
class _UserQueue:
    waiting: deque[PendingFrame] = field(default_factory=deque)
    pending: _Usage = field(default_factory=lambda: _Usage(USER_PENDING))
    in_flight: _Usage = field(default_factory=lambda: _Usage(USER_IN_FLIGHT))


class FairQueue:
    """A frame is pending from `put` until `finish`, and in flight from `take` until `finish`."""

    def __init__(self) -> None:
        self._users: dict[str, _UserQueue] = {}
        self._ready: OrderedDict[str, _UserQueue] = OrderedDict()
        self._pending = _Usage(NODE_PENDING)
        self._in_flight = _Usage(NODE_IN_FLIGHT)

    def has_pending(self, user: str) -> bool:
        return user in self._users

    def put(self, frame: PendingFrame) -> Rejection | None:
        """Append `frame` to its sender's queue, or return the limit that prevents it."""
        queue = self._users.get(frame.user) or _UserQueue()
        if queue.pending.full:
            return rate_limited(f"{USER_PENDING} unacknowledged per user")
        if self._pending.full:
            return unavailable(f"this node's ingest queue is full ({NODE_PENDING}): try again")
        self._users[frame.user] = queue
        queue.waiting.append(frame)
        queue.pending.add(frame)
        self._pending.add(frame)
        self._schedule(frame.user, queue)
        return None

    def take(self) -> PendingFrame | None:
        """Return the oldest frame of the next user, or None if no frame may be sent now."""
        if self._in_flight.full or not self._ready:
            return None
        user, queue = self._ready.popitem(last=False)
        frame = queue.waiting.popleft()
        queue.in_flight.add(frame)
        self._in_flight.add(frame)
        self._schedule(user, queue)
        return frame

    def finish(self, frame: PendingFrame) -> None:
        """Release the capacity held by a frame that `take` returned."""
        queue = self._users[frame.user]
        for usage in (queue.pending, queue.in_flight, self._pending, self._in_flight):
            usage.remove(frame)
        self._schedule(frame.user, queue)

    def _schedule(self, user: str, queue: _UserQueue) -> None:
        if not queue.pending.frames:
            del self._users[user]
        elif queue.waiting and not queue.in_flight.full:
            self._ready[user] = queue
