"""Computing the message stream's limit."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from unibus.server.broker.stream.reserve import AGAIN, LAST, STEP, Stored, is_sure, is_taken, most_bytes, share

GIB, MIB = 1 << 30, 1 << 20
BYTES = st.integers(0, 1 << 50)


@pytest.mark.parametrize(
    ("others", "most", "room"),
    [
        (0, 100 * GIB, 90 * GIB),
        (80 * GIB, 100 * GIB, 10 * GIB),
        (95 * GIB, 100 * GIB, -5 * GIB),
        (0, 256 * MIB, 192 * MIB),
        (0, 64 * MIB, 32 * MIB),
    ],
)
def test_a_tenth_is_for_records_or_64_mib_and_never_more_than_half(others: int, most: int, room: int) -> None:
    assert share([Stored(others, most)], 1) == room


@pytest.mark.parametrize(
    ("room", "replicas", "counts"),
    [
        ([4, 9, 5], 3, 5),  # two of three can still store a record
        ([9, -3, 5], 3, 5),  # one disk is full
        ([-2, -3, 5], 3, -2),
        ([4, 9], 3, 4),  # one does not respond, so both others need space
        ([7, 1, 9, -5, 8], 5, 7),
        ([7, 1, 9], 1, 7),
        ([-1, 5, 9], 1, -1),
    ],
)
def test_a_majority_needs_room(room: list[int], replicas: int, counts: int) -> None:
    assert share([Stored(9 * GIB - one * MIB, 10 * GIB) for one in room], replicas) == counts * MIB


@given(st.lists(st.builds(Stored, BYTES, BYTES), min_size=1, max_size=5))
def test_messages_in_their_share_leave_what_is_kept_on_a_majority(servers: list[Stored]) -> None:
    messages = share(servers, len(servers))
    fit = sum(one.others + messages + one.kept <= one.most for one in servers)
    assert fit > len(servers) // 2


@pytest.mark.parametrize(
    ("answered", "asked", "replicas", "sure"),
    [
        (1, 1, 1, True),
        (1, 1, 3, False),  # it is the leader, so it has peers that it does not know yet
        (2, 2, 3, True),
        (2, 3, 3, False),
        (3, 3, 3, True),
        (2, 2, 5, False),
        (3, 3, 5, True),
    ],
)
def test_the_share_grows_only_by_the_word_of_a_majority(answered: int, asked: int, replicas: int, sure: bool) -> None:
    assert is_sure(answered, asked, replicas) is sure


@pytest.mark.parametrize(
    ("room", "most", "sure", "wanted"),
    [
        (5 * MIB, -1, False, 5 * MIB),
        (-1, -1, True, 1),  # 0 would mean unlimited
        (-1, 0, True, 1),
        (-1, 5 * MIB, False, 1),
        (5 * MIB, 5 * MIB + STEP - 1, True, 5 * MIB + STEP - 1),
        (5 * MIB, 5 * MIB + STEP, False, 5 * MIB),
        (5 * MIB + STEP - 1, 5 * MIB, True, 5 * MIB),
        (5 * MIB + STEP, 5 * MIB, True, 5 * MIB + STEP),
        (5 * MIB + STEP, 5 * MIB, False, 5 * MIB),  # an unresponsive server may have less space
    ],
)
def test_what_the_stream_may_hold(room: int, most: int, sure: bool, wanted: int) -> None:
    assert most_bytes(room, most, sure=sure) == wanted


@given(st.integers(-(1 << 50), 1 << 50), st.integers(-1, 1 << 50), st.booleans())
def test_the_stream_never_holds_much_more_than_its_share(room: int, most: int, sure: bool) -> None:
    told = most_bytes(room, most, sure=sure)
    assert 0 < told < max(room, 1) + STEP
    assert most_bytes(room, told, sure=sure) == told


@pytest.mark.parametrize(
    ("left", "before", "taken"),
    [(LAST, False, False), (LAST - 1, False, True), (AGAIN - 1, True, True), (AGAIN, True, False), (-1, False, True)],
)
def test_when_it_counts_as_taken(left: int, before: bool, taken: bool) -> None:
    assert is_taken(left, before=before) is taken
