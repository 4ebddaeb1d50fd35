"""Tracking a room's size for retention."""

import pytest

from unibus.server.broker.stream.frame_sizes import Seen
from unibus.server.broker.stream.retention import Tally


def frames(sizes: list[int], first: int = 1) -> list[Seen]:
    return [Seen(sequence, size, "U") for sequence, size in enumerate(sizes, first)]


def tally(sizes: list[int]) -> Tally:
    return Tally().add(frames(sizes))


@pytest.mark.parametrize(
    ("sizes", "most", "end", "first"),
    [
        ([4, 4], 10, 0, 1),
        ([4, 4, 4], 10, 0, 2),
        ([4, 4, 4, 4], 8, 0, 3),
        ([50], 10, 0, 1),
        ([4, 50], 10, 0, 2),
        ([4, 4, 4], 100, 2, 3),
        ([4, 4, 4, 4], 8, 1, 3),
    ],
)
def test_the_newest_frames_that_fit_are_kept(sizes: list[int], most: int, end: int, first: int) -> None:
    left = tally(sizes).drop(frames(sizes), most, end)
    assert left == Tally(first, len(sizes), sum(sizes[first - 1 :]))


def test_no_more_goes_than_was_looked_at() -> None:
    assert tally([4] * 10).drop(frames([4, 4, 4]), 4, 0) == Tally(3, 10, 32)


def test_what_somebody_else_dropped_makes_what_was_counted_worthless() -> None:
    assert tally([4] * 10).drop(frames([4, 4], 3), 4, 0) is None
    assert tally([4] * 10).drop([], 4, 0) is None


def test_what_was_counted_grows_by_what_follows() -> None:
    assert Tally().add([]) == Tally()
    assert Tally().add(frames([1, 2], 3)).add([]).add(frames([4], 9)) == Tally(3, 9, 7)
