"""Adapts the frame size to how fast the server acknowledges.

Each frame costs a round trip and a disk sync, so large frames are far more efficient on a fast link. On a slow link a
large frame delays everything else on the connection and runs into the acknowledgement timeout.
"""

from math import inf

from unibus.client._sending.batching import MAX_GROUP_BYTES

MAX_WINDOW_BYTES = 900 * 1024
INITIAL_WINDOW_BYTES = 4 * MAX_GROUP_BYTES
LOW_DELAY_SECONDS = 0.25  # delay beyond the fastest round trip, up to which the window grows
HIGH_DELAY_SECONDS = 1.0  # delay from which it shrinks


class CongestionWindow:
    """A congestion window: `window` is how many bytes of messages may be batched into the next frame."""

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
