"""Estimates how long published data may take to reach nats-server. No I/O.

nats-server replies to nothing while a message is arriving, and a PING waits behind that message. Silence therefore
does not show that a connection is dead until the data has had time to arrive.
"""

from unibus.model.api.transfer import max_transfer_seconds

MIN_UPLOAD_BYTES = 32 * 1024
"""Less data than this arrives within the ordinary timeouts."""
SLOWDOWN_FACTOR = 4
"""How much slower than the previous upload the next one may be. A new connection assumes the slowest link again."""


class UploadEstimator:
    """Counts the bytes that one connection has published and nats-server has not confirmed."""

    def __init__(self) -> None:
        self.unconfirmed_bytes = 0
        self._seconds_per_byte = max_transfer_seconds(1)

    @property
    def is_large(self) -> bool:
        """Whether the unconfirmed data needs more time than the ordinary timeouts allow."""
        return self.unconfirmed_bytes >= MIN_UPLOAD_BYTES

    @property
    def max_seconds(self) -> float:
        """How long the unconfirmed data may take."""
        return self.unconfirmed_bytes * self._seconds_per_byte

    def confirm(self, size: int, seconds: float) -> None:
        """Record that nats-server confirmed `size` bytes after `seconds`."""
        self.unconfirmed_bytes -= size
        # Up to `MIN_UPLOAD_BYTES` may have been sent long before the measurement began.
        if size >= 2 * MIN_UPLOAD_BYTES:
            self._seconds_per_byte = min(max_transfer_seconds(1), SLOWDOWN_FACTOR * seconds / size)
