"""The storage limit that is derived from the disk size."""

from pathlib import Path

import pytest

from unibus.server.broker.stream.disk import MIN_STORE_BYTES, measure_limit, store_limit

GIB = 1 << 30


@pytest.mark.parametrize(
    ("total", "free", "used", "limit"),
    [
        (100 * GIB, 100 * GIB, 0, 90 * GIB),
        (100 * GIB, 40 * GIB, 0, 30 * GIB),
        (100 * GIB, 40 * GIB, 50 * GIB, 80 * GIB),
        (100 * GIB, 0, 95 * GIB, 85 * GIB),
        (100 * GIB, 5 * GIB, 0, MIN_STORE_BYTES),
    ],
)
def test_store_limit(total: int, free: int, used: int, limit: int) -> None:
    assert store_limit(total, free, used) == limit


def test_measured_limit_is_stable_as_store_grows(tmp_path: Path) -> None:
    before = measure_limit(tmp_path)
    (tmp_path / "file").write_bytes(bytes(1 << 20))
    assert before >= MIN_STORE_BYTES
    assert abs(measure_limit(tmp_path) - before) < GIB  # what is used moves from free to used
