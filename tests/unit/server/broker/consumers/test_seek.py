"""Finding a room's latest frames from counts."""

from bisect import bisect_right
from collections.abc import Sequence

import pytest

from unibus.server.broker.consumers.registry import Rewind
from unibus.server.broker.consumers.seek import trim_start
from unibus.server.broker.stream.frame_sizes import MAX_OVERSHOOT, FrameSize, search_start

END = 10**7


@pytest.mark.parametrize(
    ("sequences", "max_probes"),
    [(range(1, END + 1), 1), (range(1000, END + 1, 1000), 8), ([1, END], 6), ([*range(1, 10_000), END], 30)],
    ids=["alone", "sparse", "nearly empty", "busy long ago"],
)
async def test_search_needs_few_probes(sequences: Sequence[int], max_probes: int) -> None:
    probes = []

    async def count(after: int) -> int:
        probes.append(after)
        return len(sequences) - bisect_right(sequences, after)

    start, total = await search_start(count, END, 50)
    assert len(probes) <= max_probes
    assert min(50, len(sequences)) <= total == await count(start) <= 50 * MAX_OVERSHOOT


@pytest.mark.parametrize(("frames", "size", "start"), [(2, 999, 10), (9, 1, 20), (9, 101, 10), (3, 999, None)])
def test_trim_stops_at_either_limit(frames: int, size: int, start: int | None) -> None:
    stored = [FrameSize(sequence, 100) for sequence in (10, 20, 30)]
    assert trim_start(stored, Rewind(frames=frames, bytes=size)) == start
