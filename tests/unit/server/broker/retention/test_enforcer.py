"""Tracking a room's size for retention."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from unibus.server.broker.retention.enforcer import SEGMENT_BYTES, SEGMENT_FRAMES, CountedFrames, Segment
from unibus.server.broker.stream.frame_sizes import FrameSize

SIZES = st.lists(st.integers(1, SEGMENT_BYTES), min_size=1, max_size=30)
LIMITS = st.integers(0, 8 * SEGMENT_BYTES)


def frames(sizes: list[int], first: int = 1) -> list[FrameSize]:
    return [FrameSize(sequence, size) for sequence, size in enumerate(sizes, first)]


def trim(counted: list[FrameSize], rescanned: list[FrameSize], max_bytes: int) -> tuple[CountedFrames, int]:
    usage = CountedFrames().add(counted)
    boundary = usage.find_boundary(max_bytes)
    return (usage, 0) if boundary is None else usage.trim(boundary, rescanned, max_bytes)


def exact_end(sizes: list[int], max_bytes: int) -> int:
    return next((end for end in range(len(sizes)) if sum(sizes[end:]) <= max_bytes), len(sizes) - 1)


@pytest.mark.parametrize(
    ("sizes", "max_bytes", "end"),
    [([4, 4], 10, 0), ([4, 4, 4], 10, 1), ([4, 4, 4, 4], 8, 2), ([50], 10, 0), ([4, 50], 10, 1)],
)
def test_the_newest_frames_that_fit_are_kept(sizes: list[int], max_bytes: int, end: int) -> None:
    kept = Segment(end + 1, len(sizes), len(sizes) - end, sum(sizes[end:]))
    assert trim(frames(sizes), frames(sizes), max_bytes) == (CountedFrames((kept,), len(sizes)), end)


@given(SIZES, LIMITS)
def test_the_cutoff_is_exact_across_segments(sizes: list[int], max_bytes: int) -> None:
    usage, end = trim(frames(sizes), frames(sizes), max_bytes)
    assert end == exact_end(sizes, max_bytes)
    assert sum(segment.size for segment in usage.segments) == sum(sizes[end:])


@given(SIZES, LIMITS, st.sets(st.integers(1, 30)), st.sets(st.integers(1, 30)))
def test_replicas_that_omit_frames_never_extend_a_purge(
    sizes: list[int], max_bytes: int, first_omits: set[int], second_omits: set[int]
) -> None:
    counted = [frame for frame in frames(sizes) if frame.sequence not in first_omits]
    rescanned = [frame for frame in frames(sizes) if frame.sequence not in second_omits]
    assert trim(counted, rescanned, max_bytes)[1] <= exact_end(sizes, max_bytes)


def test_an_incomplete_rescan_is_repeated() -> None:
    usage, end = trim(frames([4] * 10), frames([4] * 3), 8)
    assert (usage.find_boundary(8), end) == (Segment(1, 10, 10, 40), 0)


def test_usage_accumulates_in_segments() -> None:
    usage = CountedFrames().add(frames([1, 2], 3)).add([]).add(frames([1] * SEGMENT_FRAMES, 9))
    last = 8 + SEGMENT_FRAMES
    segments = Segment(3, last - 2, SEGMENT_FRAMES, SEGMENT_FRAMES + 1), Segment(last - 1, last, 2, 2)
    assert usage == CountedFrames(segments, last)
    assert usage.after(last - 2) == CountedFrames(segments[1:], last)
    assert usage.after(last + 5) == CountedFrames((), last + 5)
