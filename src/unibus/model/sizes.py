"""Parsing and formatting of human-readable sizes and counts, and estimates of stored sizes."""

import re

from unibus.errors import InvalidInputError

MESSAGE_OVERHEAD = 600  # roughly the bytes that a node stores besides a message's text and headers
FILE_OVERHEAD = 48 * 1024  # the bytes that a node's quotas count besides a file's content
_SIZE = re.compile(r"([0-9]{1,12})([KMGT]?)")


def parse_size(text: str) -> int:
    """Parse a size such as 500M or 10g into bytes. K, M, G and T are powers of 1024.

    Raises:
        InvalidInputError: The text is not a size.
    """
    match = _SIZE.fullmatch(text.upper())
    if match is None:
        raise InvalidInputError(f"invalid size {text!r}: expected a number with K, M, G or T, such as 500M or 10G")
    return int(match[1]) << 10 * " KMGT".index(match[2] or " ")


def format_size(size: int) -> str:
    """Format a byte count, such as `12 bytes` or `50.7 GiB`."""
    for power in range(4, 0, -1):
        if size >= 1 << 10 * power:
            return f"{size / (1 << 10 * power):.1f}".removesuffix(".0") + f" {' KMGT'[power]}iB"
    return pluralize(size, "byte")


def pluralize(number: int, noun: str) -> str:
    """Format a count with its noun, such as `1 node` or `2 nodes`."""
    return f"{number} {noun}" if number == 1 else f"{number} {noun}s"
