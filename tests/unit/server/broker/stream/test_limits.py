"""The arithmetic of the storage limits."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from unibus.server.broker.stream.limits import Sizes, deduct_excess, majority_limits, split_store

MIB = 1 << 20
SIZES = st.builds(Sizes, st.integers(1, 100), st.integers(1, 100))


@pytest.mark.parametrize(
    ("capacity", "percent", "messages", "blobs"),
    [(1000, 50, 450, 450), (1000, 10, 810, 90), (1000, 0, 900, 0), (264, 50, 100, 100), (64, 50, 16, 16)],
)
def test_split_store(capacity: int, percent: int, messages: int, blobs: int) -> None:
    assert split_store(capacity * MIB, percent) == Sizes(messages * MIB, blobs * MIB)


@pytest.mark.parametrize(
    ("announced", "replicas", "expected"),
    [([5], 1, 5), ([1, 9, 5], 3, 5), ([9, 1], 3, 1), ([9], 3, None), ([1, 9, 5, 7], 5, 5), ([], 1, None)],
)
def test_limits_fit_on_a_majority(announced: list[int], replicas: int, expected: int | None) -> None:
    limits = majority_limits([Sizes(size, size) for size in announced], replicas)
    assert limits == (Sizes(expected, expected) if expected else None)


def test_nodes_agree_on_one_split() -> None:
    announced = [Sizes(1, 9), Sizes(9, 1)]
    assert majority_limits(announced, 3) == majority_limits(announced[::-1], 3)


@given(SIZES, SIZES)
def test_growth_never_reaches_the_reserve(limits: Sizes, used: Sizes) -> None:
    reduced = deduct_excess(limits, used)
    assert max(used.messages, reduced.messages) + max(used.blobs, reduced.blobs) <= max(limits.total, used.total)
    assert reduced.messages > 0
    if used.messages <= limits.messages and used.blobs <= limits.blobs:
        assert reduced == limits
