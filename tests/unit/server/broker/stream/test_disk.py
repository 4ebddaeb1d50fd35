"""The storage limit that is derived from the disk size."""

from pathlib import Path

import pytest

from unibus.server.broker.ingest.quota import users_over_disk_quota
from unibus.server.broker.stream.disk import MIN_STORE_BYTES, measure_limit, store_limit
from unibus.server.services.limits.reserve import Space

GIB = 1 << 30


@pytest.mark.parametrize(("total", "limit"), [(100 * GIB, 90 * GIB), (GIB // 32, MIN_STORE_BYTES)])
def test_store_limit(total: int, limit: int) -> None:
    assert store_limit(total) == limit


@pytest.mark.parametrize(
    ("free", "stored", "is_blocked"),
    [
        (30, 40, False),
        (15, 55, True),  # before the last tenth of the disk
        (5, 1, False),  # another program has used most of the disk
        (2, 3, True),
        (0, 0.001, False),
    ],
)
def test_quota_on_a_disk_of_100_gib(free: int, stored: float, is_blocked: bool) -> None:
    disk = Space(free * GIB, reserve=0, size=100 * GIB)
    blocked = users_over_disk_quota({"bob": int(stored * GIB)}, int(stored * GIB), disk, ())
    assert bool(blocked) is is_blocked


def test_measured_limit_is_stable_as_store_grows(tmp_path: Path) -> None:
    before = measure_limit(tmp_path)
    (tmp_path / "file").write_bytes(bytes(1 << 20))
    assert before >= MIN_STORE_BYTES
    assert measure_limit(tmp_path) == before
