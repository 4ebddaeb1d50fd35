"""Frame numbers only grow, whatever happens to the stream's sequences."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from unibus.model.numbering import Numbering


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
