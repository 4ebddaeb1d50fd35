"""Tells a durable reader about messages that it will never get, although the node has done nothing wrong.

A room's age and size limits remove the oldest frames, whether or not a reader has seen them. A gap in a sender's
session proves such a loss. But a command such as `unibus send` starts a new session each time, and the node does not
say what it has removed. Without a gap, the reader can only tell that it was far enough behind to have lost messages.
"""

import math
import time
from collections.abc import Callable
from dataclasses import dataclass

from unibus._errors import FramesExpiredError
from unibus._util.durations import spell_period
from unibus.client._checkpoint import Checkpoint
from unibus.client._reading.delivery import DeliveredFrame, Idle
from unibus.client._state.cursors import DurableCursor
from unibus.client.messages import RejectedFrame
from unibus.errors import FrameMissingError, UnibusError
from unibus.model.bodies import RoomRetention
from unibus.model.sizes import format_size
from unibus.model.subjects import SLOW_HEARTBEAT_INTERVAL

MAX_SAVE_INTERVAL = 3600.0  # seconds between two saves of an idle reader's cursor
SAVES_PER_AGE_LIMIT = 10
_ADVICE = "read more often, or ask a room owner to raise the limit"


def needs_frequent_saves(retention: RoomRetention) -> bool:
    """Return whether an idle reader must save its cursor more often than slow heartbeats arrive."""
    return _save_interval(retention) < SLOW_HEARTBEAT_INTERVAL


def _save_interval(retention: RoomRetention) -> float:
    return min(MAX_SAVE_INTERVAL, (retention.seconds or math.inf) / SAVES_PER_AGE_LIMIT)


@dataclass(slots=True)
class _Backlog:
    """The frames that were waiting when a delivery opened: how many are left, and the sizes of the others."""

    remaining: int
    total_bytes: int = 0
    largest_bytes: int = 0

    def add(self, size: int) -> None:
        self.remaining -= 1
        self.total_bytes += size
        self.largest_bytes = max(self.largest_bytes, size)

    def fills(self, max_bytes: int) -> bool:
        """Return whether a room with this size limit would have no space for one more such frame."""
        return self.total_bytes + self.largest_bytes > max_bytes


class LossReporter:
    """Reports what a durable reader has lost, and says "may have" at most once until the reader has caught up.

    Args:
        room: The room id.
        cursor: The reader's locked cursor.
        on_rejected: Receives the reports.
    """

    def __init__(self, room: str, cursor: DurableCursor, on_rejected: Callable[[RejectedFrame], None]) -> None:
        self._room = room
        self._cursor = cursor
        self._on_rejected = on_rejected
        self._is_new = cursor.bookmark is None
        self._has_reported = False
        self._resumed_after: int | None = None  # set until a delivery's first frame or idle notice
        self._backlog: _Backlog | None = None

    def start_delivery(self, checkpoint: Checkpoint) -> None:
        """Expect a delivery's backlog. A new cursor starts with what the room still has, and so has lost nothing."""
        self._resumed_after = None if self._is_new else checkpoint.sequence
        self._is_new = False
        self._backlog = None

    def check(self, event: DeliveredFrame | Idle, checkpoint: Checkpoint, retention: RoomRetention) -> None:
        """Report if the room's limits may have removed frames between `checkpoint` and `event`."""
        self._measure_backlog(event)
        now = time.time()
        behind = now - max(self._cursor.caught_up_at, checkpoint.stored_at / 1_000_000)
        if retention.seconds is not None and behind > retention.seconds:
            self._cursor.caught_up_at = now  # or the next run would report the same loss
            self._suspect(event, f"age limit of {spell_period(retention.seconds)}")
        elif retention.bytes is not None and self._backlog is not None and self._backlog.fills(retention.bytes):
            self._suspect(event, f"size limit of {format_size(retention.bytes)}")

    def _measure_backlog(self, event: DeliveredFrame | Idle) -> None:
        resumed_after, self._resumed_after = self._resumed_after, None
        if isinstance(event, Idle) or (self._backlog is not None and self._backlog.remaining == 0):
            self._backlog = None
            return
        if resumed_after is not None and event.sequence > resumed_after + 1:  # otherwise no frame can be missing
            self._backlog = _Backlog(event.pending + 1)
        if self._backlog is not None:
            self._backlog.add(len(event.data))

    async def record_processed(self, event: DeliveredFrame | Idle, retention: RoomRetention) -> None:
        """Record the time if nothing is left to read. In a quiet room, only that shows that the reader has kept up."""
        if isinstance(event, DeliveredFrame) and event.pending:
            return
        self._has_reported = False
        await self._cursor.mark_caught_up(time.time(), _save_interval(retention))

    def report_bus_loss(self, rejection: RejectedFrame) -> None:
        """Report a loss of the whole bus in one run only, although the cursor of a quiet room stays before the loss."""
        if rejection.sequence not in self._cursor.reported_losses:
            self._on_rejected(rejection)
            self._cursor.add_reported_loss(rejection.sequence)

    def report_gap(self, sequence: int, sender: str, handle: str, frames: int) -> None:
        """Report a gap after a frame that this identity has received, in a room whose limits can explain the gap."""
        error = FrameMissingError(
            f"{frames} of {handle}'s frames were not delivered, probably because the room's age or size limit "
            f"removed them first: {_ADVICE}"
        )
        self._report(sequence, sender, error)

    def report_unreadable(self, sequence: int, checkpoint: Checkpoint) -> None:
        """Report a frame whose key was never shared with this user, unless it precedes the reader's first message."""
        if checkpoint.sent_at and not self._has_reported:
            error = FrameMissingError(
                "the messages that were sent while you were not a member are skipped, because the room does not "
                "share its history: ask the senders to repeat them"
            )
            self._report(sequence, None, error)

    async def report_expired(self, frame: DeliveredFrame, sender: str, handle: str) -> None:
        """Report a frame that is skipped for its timestamp, although it was stored after the reader last caught up."""
        stored_at = frame.stored_at / 1_000_000
        if self._has_reported or stored_at <= self._cursor.caught_up_at:
            return
        error = FramesExpiredError(
            f"a frame from {handle} was skipped, because it is older than the room's age limit and reached the node "
            f"late: {_ADVICE}"
        )
        self._report(frame.sequence, sender, error)
        await self._cursor.mark_caught_up(time.time(), save_interval=0)  # or the next run would report the same frame

    def _suspect(self, event: DeliveredFrame | Idle, limit: str) -> None:
        if not self._has_reported:
            error = FramesExpiredError(
                f"the reader fell behind, and the room's {limit} may have removed messages that it had not read: "
                f"{_ADVICE}"
            )
            self._report(max(1, event.sequence), None, error)  # the sequence 0 would stand for a signal

    def _report(self, sequence: int, sender: str | None, error: UnibusError) -> None:
        self._has_reported = True
        self._on_rejected(RejectedFrame(self._room, sequence, sender, error))
