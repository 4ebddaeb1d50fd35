"""Sizes as people write them, such as 64K, 500M or 10G, and numbers of things as they read them."""

import re

from unibus.errors import InvalidInputError

_SIZE = re.compile(r"([0-9]{1,12})([KMGT]?)")


def parse_size(text: str) -> int:
    """The bytes in a size such as 500M or 10g; K, M, G and T are powers of 1024. Raises InvalidInputError."""
    found = _SIZE.fullmatch(text.upper())
    if found is None:
        raise InvalidInputError(f"a size is a number and K, M, G or T, such as 500M or 10G, not {text!r}")
    return int(found[1]) << 10 * " KMGT".index(found[2] or " ")


def show_size(size: int) -> str:
    """`size` bytes as people read them: 12 bytes, 1 GiB, 50.7 GiB."""
    for power in range(4, 0, -1):
        if size >= 1 << 10 * power:
            return f"{size / (1 << 10 * power):.1f}".removesuffix(".0") + f" {' KMGT'[power]}iB"
    return count(size, "byte")


def count(number: int, thing: str) -> str:
    """Such as 1 node, 2 nodes."""
    return f"{number} {thing}" if number == 1 else f"{number} {thing}s"
