"""The slowest transfer that clients and nodes allow for in their deadlines."""

MIN_BYTES_PER_SECOND = 16 * 1024
"""Half of 256 kbit/s, which leaves room for TLS, retransmissions and other traffic."""


def max_transfer_seconds(size: int) -> float:
    """Return how long the transfer of `size` bytes may take."""
    return size / MIN_BYTES_PER_SECOND
