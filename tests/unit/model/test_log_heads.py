"""The compact head history."""

from hypothesis import given
from hypothesis import strategies as st

from unibus.crypto.heads import EMPTY_HEAD, Head
from unibus.model.log_heads import LogHeads


@given(st.lists(st.binary(min_size=32, max_size=32), max_size=6))
def test_behaves_like_a_list(digests: list[bytes]) -> None:
    heads, expected = LogHeads(), [Head(number, digest) for number, digest in enumerate(digests, 1)]
    for head in expected:
        heads.append(head)
    assert heads.last == (expected[-1] if expected else EMPTY_HEAD)
    assert [heads.at(number) for number in range(1, len(expected) + 1)] == expected
    assert [heads.at(number) for number in (-1, 0, len(expected) + 1)] == [None] * 3
