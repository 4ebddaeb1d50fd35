"""Frame numbers only grow, whatever happens to the stream's sequences."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from unibus.model.numbering import MAX_NUMBER, Numbering


@given(st.lists(st.tuples(st.integers(0, 5), st.integers(0, 8), st.integers(0, 3)), max_size=8))
def test_every_position_resumes_at_the_first_later_frame(steps: list[tuple[int, int, int]]) -> None:
    numbering, issued = Numbering(), [0]
    stored: list[int] = []
    for publish_count, survivor_count, clock in steps:
        for _ in range(publish_count):
            stored.append(numbering.number(len(stored) + 1))
            assert stored[-1] > issued[-1]
            issued.append(stored[-1])
        numbering = numbering.with_discontinuity(min(survivor_count, len(stored)), clock, len(stored))
        del stored[survivor_count:]
        assert Numbering.from_json(numbering.to_json()) == numbering
        assert [numbering.number(index + 1) for index in range(len(stored))] == stored
        for position in issued:
            assert numbering.sequence(position) == sum(number <= position for number in stored)


@pytest.mark.parametrize(
    "discontinuities",
    [None, [1], [[1]], [["1", 2]], [[-1, 5]], [[5, 5]], [[1, 2**53]], [[2, 9], [2, 20]], [[2, 9], [5, 10]]],
)
def test_invalid_discontinuities_are_rejected(discontinuities: object) -> None:
    with pytest.raises(ValueError, match="discontinuities must be"):
        Numbering.from_json(discontinuities)


def test_smallest_and_largest_discontinuities() -> None:
    pairs = [[0, 1], [1, 3], [2, 5], [3, MAX_NUMBER]]
    assert Numbering.from_json(pairs).to_json() == pairs


def test_numbers_around_a_discontinuity() -> None:
    numbering = Numbering(((2, 10),))
    assert [numbering.end(sequence) for sequence in (1, 2, 3)] == [1, 10, 11]
    assert [numbering.sequence(number) for number in (1, 2, 10, 11)] == [1, 2, 2, 3]
    assert Numbering().with_discontinuity(0, now=0) == Numbering(((0, 1),))
    assert numbering.with_discontinuity(3, now=1).number(4) == 1_000_001
