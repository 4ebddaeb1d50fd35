"""Tracking a room's size for retention."""

import pytest

from unibus.server.broker.stream.frame_sizes import FrameSize
from unibus.server.broker.stream.retention import RoomUsage


def frames(sizes: list[int], first: int = 1) -> list[FrameSize]:
    return [FrameSize(sequence, size, "U") for sequence, size in enumerate(sizes, first)]


def usage(sizes: list[int]) -> RoomUsage:
    return RoomUsage().add(frames(sizes))


@pytest.mark.parametrize(
    ("sizes", "max_bytes", "end", "first"),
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
def test_the_newest_frames_that_fit_are_kept(sizes: list[int], max_bytes: int, end: int, first: int) -> None:
    remaining = usage(sizes).drop(frames(sizes), max_bytes, end)
    assert remaining == RoomUsage(first, len(sizes), sum(sizes[first - 1 :]))


def test_only_scanned_frames_are_dropped() -> None:
    assert usage([4] * 10).drop(frames([4, 4, 4]), 4, 0) == RoomUsage(3, 10, 32)


def test_external_purge_invalidates_usage() -> None:
    assert usage([4] * 10).drop(frames([4, 4], 3), 4, 0) is None
    assert usage([4] * 10).drop([], 4, 0) is None


def test_usage_accumulates() -> None:
    assert RoomUsage().add([]) == RoomUsage()
    assert RoomUsage().add(frames([1, 2], 3)).add([]).add(frames([4], 9)) == RoomUsage(3, 9, 7)
