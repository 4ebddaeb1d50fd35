"""How long a silent connection is kept while published data may be under way."""

from unibus.client._nats.manager import PROBE_TIMEOUT
from unibus.client._nats.uploads import MIN_UPLOAD_BYTES, UploadEstimator
from unibus.client._sending.batching import INITIAL_WINDOW_BYTES, MAX_WINDOW_BYTES
from unibus.client._sending.outbox import ACK_TIMEOUT

FAILOVER_SECONDS = ACK_TIMEOUT + PROBE_TIMEOUT
SLOW_LINK_RATE = 30_000  # bytes per second at 256 kbit/s


def allowed_seconds(size: int, earlier_size: int = 0, earlier_seconds: float = 0.0) -> float:
    uploads = UploadEstimator()
    uploads.unconfirmed_bytes += earlier_size
    uploads.confirm(earlier_size, earlier_seconds)
    uploads.unconfirmed_bytes += size
    return uploads.max_seconds


def test_batches_of_small_messages_do_not_delay_a_failover() -> None:
    assert allowed_seconds(INITIAL_WINDOW_BYTES) < FAILOVER_SECONDS
    assert allowed_seconds(MAX_WINDOW_BYTES, MAX_WINDOW_BYTES // 2, 0.25) < FAILOVER_SECONDS


def test_largest_message_has_time_on_a_slow_link() -> None:
    needed = 1_000_000 / SLOW_LINK_RATE
    assert allowed_seconds(1_000_000) > needed
    assert allowed_seconds(1_000_000, 100_000, 100_000 / SLOW_LINK_RATE) > needed


def test_occasional_small_messages_do_not_make_a_link_seem_fast() -> None:
    assert allowed_seconds(1_000_000, MIN_UPLOAD_BYTES + 100, 0.01) == allowed_seconds(1_000_000)
