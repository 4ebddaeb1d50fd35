"""Range requests (RFC 9110 section 14)."""

import pytest

from unibus.server.http.ranges import ByteRange, Unsatisfiable, select_range

WHOLE = (0, 100)


@pytest.mark.parametrize(
    ("header", "expected"),
    [
        (None, WHOLE),
        ("bytes=0-", (0, 100)),
        ("bytes=0-0", (0, 1)),
        ("bytes=99-99", (99, 100)),
        ("bytes=10-19", (10, 20)),
        ("bytes=10-1000", (10, 100)),
        ("bytes=-1", (99, 100)),
        ("bytes=-1000", (0, 100)),
        ("bytes=0-999999999999999999", (0, 100)),
        ("bytes=100-", None),
        ("bytes=100-200", None),
        ("bytes=-0", None),
        ("bytes=999999999999999999-", None),
    ],
)
def test_one_range(header: str | None, expected: tuple[int, int] | None) -> None:
    result = select_range(100, header)
    if expected is None:
        assert isinstance(result, Unsatisfiable)
    else:
        assert result == ByteRange(*expected, partial=header is not None)


@pytest.mark.parametrize(
    "header",
    [
        "", "bytes", "bytes=", "bytes=-", "bytes=a-b", "bytes=5-4", "bytes=0-0,-1", "bytes=0-,0-,0-,0-", "items=0-1",
        "bytes=--1", "bytes=+1-2", "bytes=0x1-2", "bytes= 0-1", "bytes=٠-١", "bytes=" + "9" * 5000 + "-",
        "bytes=0-" + "9" * 5000,
    ],
    ids=lambda text: ascii(text)[:24],
)  # fmt: skip
def test_unsupported_range_is_ignored(header: str) -> None:
    assert select_range(100, header) == ByteRange(0, 100, partial=False)
