"""Blob quota accounting."""

import pytest

from unibus.errors import QuotaExceededError, TooLargeError
from unibus.server.services.limits.blob_quota import BLOB_OVERHEAD, BlobLimits, QuotaLedger
from unibus.server.store.blobs.interface import BlobKey

BLOB_COST = 1000 + BLOB_OVERHEAD


def key(owner: str, blob: str = "x") -> BlobKey:
    return BlobKey("room", blob, owner)


def test_user_quota() -> None:
    ledger = QuotaLedger(BlobLimits(max_blob_bytes=1000, max_user_bytes=2 * BLOB_COST, max_total_bytes=100 * BLOB_COST))
    assert ledger.reserve(key("ada", "1"), 1000)
    assert ledger.reserve(key("ada", "2"), 1000)
    with pytest.raises(QuotaExceededError, match=r"\(0 bytes left"):
        ledger.reserve(key("ada", "3"), 1)
    assert ledger.reserve(key("bob", "3"), 1)
    ledger.release(key("ada", "1"))
    ledger.release(key("ada", "1"))
    assert ledger.reserve(key("ada", "3"), 1000)


def test_total_quota() -> None:
    ledger = QuotaLedger(BlobLimits(max_blob_bytes=1000, max_user_bytes=2 * BLOB_COST, max_total_bytes=2 * BLOB_COST))
    ledger.reserve(key("ada"), 1000)
    ledger.reserve(key("bob"), 1000)
    with pytest.raises(QuotaExceededError, match="the bus"):
        ledger.reserve(key("cyd"), 1)
    assert ledger.total == 2 * BLOB_COST


def test_repeated_reservation_counts_once() -> None:
    ledger = QuotaLedger(BlobLimits(max_blob_bytes=1000, max_user_bytes=BLOB_COST, max_total_bytes=BLOB_COST))
    assert ledger.reserve(key("ada"), 1000)
    assert not ledger.reserve(key("ada"), 1000)
    assert ledger.total == BLOB_COST


def test_blob_size_limit() -> None:
    ledger = QuotaLedger(BlobLimits(max_blob_bytes=1000))
    with pytest.raises(TooLargeError, match="1000"):
        ledger.reserve(key("ada"), 1001)
    assert ledger.total == 0


def test_existing_data_counts_above_quota() -> None:
    ledger = QuotaLedger(BlobLimits(max_blob_bytes=1, max_user_bytes=1, max_total_bytes=1))
    ledger.track(key("ada"), 1000)
    assert ledger.total == BLOB_COST
    with pytest.raises(QuotaExceededError, match=r"\(0 bytes left"):
        ledger.reserve(key("ada", "2"), 1)
    ledger.release(key("ada"))
    assert ledger.total == 0
