"""Tells a nats-server that is busy reading its store from one that hangs. No I/O.

nats-server answers no JetStream request during some long reads. A restart would discard that work, and the same read
would begin again after the recovery.
"""

UNRESPONSIVE_TIMEOUT = 60.0
"""Seconds without an answer and without reading, after which nats-server is restarted.

Long, because a busy nats-server is slow to answer during a login storm. A frozen nats-server is detected much sooner,
because its connections to the daemon break.
"""
MAX_STALL = 3600.0
"""Seconds without an answer after which nats-server is restarted even though it is reading."""
SCAN_TIMEOUT = MAX_STALL + 2 * UNRESPONSIVE_TIMEOUT
"""Seconds to wait for a request that reads the store. This outlasts any stall that does not end the session."""
MIN_READ_BYTES = 4 << 20
"""Bytes between two samples that count as reading. This is half a block, and far more than idle connections send."""
STALLED = (
    "nats-server is busy reading stored messages, and new messages may have to wait: retain less, or use a faster disk"
)


class StallTracker:
    """Follows the polls of one nats-server.

    Attributes:
        is_reading: Whether nats-server has read its store since it last answered.
    """

    def __init__(self) -> None:
        self.is_reading = False
        self._started_at: float | None = None
        self._progress_at = 0.0
        self._bytes_read: int | None = None

    def record_answer(self) -> None:
        self.is_reading = False
        self._started_at = None

    def record_timeout(self, now: float, bytes_read: int | None) -> bool:
        """Record a poll that timed out, and return whether nats-server must be restarted.

        Args:
            now: Seconds of a monotonic clock.
            bytes_read: A lower bound on the total that nats-server has read from its store, or None if it is unknown.
        """
        if self._started_at is None:
            # Count from the first failure, not the last success: a migration can pause polling for minutes.
            self._started_at = self._progress_at = now
            self._bytes_read = None
        if bytes_read is not None:
            previous = bytes_read if self._bytes_read is None else self._bytes_read
            if bytes_read - previous >= MIN_READ_BYTES:
                self._progress_at = now
                self.is_reading = True
            self._bytes_read = max(previous, bytes_read)
        return now - self._progress_at > UNRESPONSIVE_TIMEOUT or now - self._started_at > MAX_STALL
