"""The set of sequences that a scrub has read."""

from itertools import count

from hypothesis import given
from hypothesis import strategies as st

from unibus.server.broker.scrub.inspection import SequenceSet


@given(st.sets(st.integers(1, 2000), max_size=5), st.integers(1, 2100))
def test_find_gap(gaps: set[int], start: int) -> None:
    present = set(range(1, 2001)) - gaps
    sequences = SequenceSet()
    for sequence in present:
        sequences.add(sequence)
    assert sequences.find_gap(start) == next(sequence for sequence in count(start) if sequence not in present)
