"""Counting what each user has stored."""

from unibus.server.broker.ingest.quota import USAGE_WINDOW, SenderUsage


def test_usage_expires_by_the_day() -> None:
    usage = SenderUsage()
    usage.add("ada", "ops", 872, 0)
    usage.add("ada", "dev", 1872, 86_400)
    usage.expire(USAGE_WINDOW - 1)
    assert usage.sent_bytes() == {"ada": 3000}
    usage.expire(USAGE_WINDOW)
    assert usage.sent_bytes() == {"ada": 2000}


def test_deleting_small_frames_does_not_hide_large_ones() -> None:
    usage = SenderUsage()
    for size in [0] * 100 + [999_872] * 2:
        usage.add("mallory", "ops", size, 0)
    assert usage.stored_bytes("mallory", {"ops": 102, "older": 5}) == 2_012_800
    assert usage.stored_bytes("mallory", {"ops": 2}) == 2_000_000
    assert usage.stored_bytes("mallory", {}) == 0
