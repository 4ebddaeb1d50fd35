"""Parsing and formatting of sizes."""

import pytest

from unibus.errors import InvalidInputError
from unibus.model.sizes import format_size, parse_size


@pytest.mark.parametrize(
    ("text", "size"), [("0", 0), ("7", 7), ("3K", 3072), ("5M", 5 << 20), ("10G", 10 << 30), ("2t", 2 << 40)]
)
def test_parse_size(text: str, size: int) -> None:
    assert parse_size(text) == size


@pytest.mark.parametrize("text", ["", "G", "-1", "1.5G", "1GB", "1 G", "٣M", "9" * 13])
def test_invalid_size(text: str) -> None:
    with pytest.raises(InvalidInputError, match="such as 500M"):
        parse_size(text)


@pytest.mark.parametrize(
    ("size", "expected"),
    [
        (0, "0 bytes"),
        (1, "1 byte"),
        (1023, "1023 bytes"),
        (1024, "1 KiB"),
        (1536 << 20, "1.5 GiB"),
        (2048 << 40, "2048 TiB"),
    ],
)
def test_format_size(size: int, expected: str) -> None:
    assert format_size(size) == expected
