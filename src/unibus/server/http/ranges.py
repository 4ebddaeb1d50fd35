"""Range requests (RFC 9110 section 14).

Only a single byte range is supported. Other Range headers are ignored, as the RFC allows, because many or overlapping
ranges can overload the daemon.
"""

import re
from dataclasses import dataclass

_RANGE = re.compile(r"bytes=([0-9]{0,18})-([0-9]{0,18})")


@dataclass(frozen=True, slots=True)
class ByteRange:
    """The bytes to send, with `stop` exclusive. `partial` is True if the client requested a range."""

    start: int
    stop: int
    partial: bool


class Unsatisfiable:
    """The range is outside of the content: 416."""


def select_range(size: int, range_header: str | None) -> ByteRange | Unsatisfiable:
    """Evaluate a Range header for content of `size` bytes."""
    whole = ByteRange(0, size, partial=False)
    match = _RANGE.fullmatch(range_header or "")
    if match is None or match.group(1, 2) == ("", ""):
        return whole
    first, last = match.groups()
    if not first:
        start = max(0, size - int(last))
        stop = size
    else:
        start = int(first)
        stop = min(size, int(last) + 1) if last else size
        if last and int(last) < start:
            return whole
    return ByteRange(start, stop, partial=True) if start < stop else Unsatisfiable()
