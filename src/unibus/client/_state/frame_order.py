"""Detects missing and reordered frames from their session counters.

A sender publishes a frame only after the previous one of its session was stored. A skipped counter therefore proves
that a frame is missing, unless retention deleted it, and a lower counter proves reordering.
"""

from collections.abc import Iterable
from dataclasses import dataclass

from unibus.client._state.sender_lru import PerSenderLRU
from unibus.crypto.frames import Envelope
from unibus.model.bodies import RoomRetention

MAX_SESSIONS = 4096
MAX_CLOCK_SKEW = 300
"""Seconds by which a sender's clock may differ from the node's."""


@dataclass(frozen=True, slots=True)
class SessionCursor:
    """A session's highest delivered counter (-1 for none), and that frame's timestamp in Unix milliseconds."""

    counter: int
    sent_at: int | None = None


SESSION_START = SessionCursor(-1)


@dataclass(frozen=True, slots=True)
class Gap:
    """A number of missing frames, and the timestamp (Unix milliseconds) of the frame before them, if known."""

    frames: int
    sent_at: int | None


class OrderTracker:
    """One reader's session cursors, in bounded memory.

    `evicted_senders` are the devices that had a cursor evicted. An unknown session of such a device may not be new.
    """

    def __init__(self) -> None:
        self._sessions: PerSenderLRU[SessionCursor] = PerSenderLRU(MAX_SESSIONS)
        self.evicted_senders: set[str] = set()

    def get_cursor(self, envelope: Envelope) -> SessionCursor | None:
        """Return the cursor of the frame's session, if this reader has one."""
        return self._sessions.get((envelope.device.nkey, envelope.session))

    def record(self, envelope: Envelope, sent_at: int, cursor: SessionCursor | None) -> bool:
        """Advance `cursor` past a validly signed frame, even a rejected one. Return whether it is out of order."""
        key = (envelope.device.nkey, envelope.session)
        counter = envelope.counter
        if cursor is None or counter >= cursor.counter:
            cursor = SessionCursor(counter, sent_at)
        evicted_sender = self._sessions.put(key, cursor)
        if evicted_sender is not None:
            self.evicted_senders.add(evicted_sender)
        return counter < cursor.counter


def detect_gap(envelope: Envelope, cursor: SessionCursor | None) -> Gap | None:
    """Return the gap between `cursor` and a frame, or None if no gap can be proven."""
    if cursor is None:
        return None
    skipped = max(0, envelope.counter - cursor.counter - 1)
    return Gap(skipped, cursor.sent_at) if skipped else None


def is_explained_by_retention(gap: Gap, retentions: Iterable[RoomRetention], now: float) -> bool:
    """Return whether retention may have deleted the missing frames by `now` (Unix seconds).

    `retentions` are all limits that the room ever had. A size limit explains any gap, because only the node knows the
    sizes of deleted frames.
    """
    limits = list(retentions)
    if any(limit.bytes is not None for limit in limits):
        return True
    seconds = [limit.seconds for limit in limits if limit.seconds is not None]
    if not seconds:
        return False
    return gap.sent_at is None or now - gap.sent_at / 1000 > min(seconds) - MAX_CLOCK_SKEW


def is_past_age_limit(sent_at: int, retention: RoomRetention, now: float) -> bool:
    """Return whether a frame from `sent_at` (Unix milliseconds) has expired by `now` (Unix seconds).

    The margin allows for skew in both the sender's and the reader's clock.
    """
    return retention.seconds is not None and now - sent_at / 1000 > retention.seconds + 2 * MAX_CLOCK_SKEW
