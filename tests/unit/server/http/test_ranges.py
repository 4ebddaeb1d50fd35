"""Conditional and range requests (RFC 9110 sections 13 and 14)."""

import pytest

from unibus.server.http.caching import ByteRange, NotModified, Unsatisfiable, select_range

TAG = '"id"'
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
    result = select_range(100, TAG, range_header=header, if_none_match=None, if_range=None)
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
    assert select_range(100, TAG, range_header=header, if_none_match=None, if_range=None) == ByteRange(
        0, 100, partial=False
    )


@pytest.mark.parametrize("if_range", ['"other"', 'W/"id"', "Mon, 23 Nov 2026 12:00:00 GMT", ""])
def test_mismatched_if_range_returns_everything(if_range: str) -> None:
    result = select_range(100, TAG, range_header="bytes=1-", if_none_match=None, if_range=if_range)
    assert result == ByteRange(0, 100, partial=False)


def test_matching_if_range_returns_the_range() -> None:
    assert select_range(100, TAG, range_header="bytes=1-", if_none_match=None, if_range=TAG) == ByteRange(
        1, 100, partial=True
    )


@pytest.mark.parametrize("header", [TAG, 'W/"id"', '"other", "id"', '"other",W/"id"', "*"])
def test_matching_etag_is_not_modified(header: str) -> None:
    assert isinstance(select_range(100, TAG, range_header="bytes=1-", if_none_match=header, if_range=None), NotModified)


@pytest.mark.parametrize("header", ['"other"', "id", "", '"i', 'id"'])
def test_other_etag_returns_everything(header: str) -> None:
    assert select_range(100, TAG, range_header=None, if_none_match=header, if_range=None) == ByteRange(
        0, 100, partial=False
    )
