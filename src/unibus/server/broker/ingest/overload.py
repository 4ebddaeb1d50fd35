"""Tells a node that cannot keep up with its senders from a node that stalled briefly. No I/O."""

from collections import deque

SLOW_SECONDS = 2.0
"""A frame is slow if the node has not stored it this long after receiving it, and its sender had no backlog."""
WINDOW_SECONDS = 60.0
MIN_SLOW_PERIODS = 10
"""A node is overloaded if this many periods of `SLOW_SECONDS` within the window had a slow frame."""
OVERLOADED = (
    f"this node cannot keep up, and messages wait more than {SLOW_SECONDS:g} s to be stored: "
    "send or retain less, or use a faster disk or processor"
)


class OverloadDetector:
    """Remembers when frames were slow. `now` is in seconds of a monotonic clock."""

    def __init__(self) -> None:
        self._slow_periods: deque[float] = deque(maxlen=MIN_SLOW_PERIODS)  # when each began

    def record_slow_frame(self, now: float) -> None:
        period = now // SLOW_SECONDS * SLOW_SECONDS
        if period not in self._slow_periods:
            self._slow_periods.append(period)

    def is_overloaded(self, now: float) -> bool:
        return len(self._slow_periods) == MIN_SLOW_PERIODS and now - self._slow_periods[0] < WINDOW_SECONDS
