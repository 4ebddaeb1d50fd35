"""Computing the message stream's limit."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from unibus.server.broker.stream.reserve import (
    FULL_THRESHOLD,
    MIN_LIMIT_CHANGE,
    RESUME_THRESHOLD,
    ServerUsage,
    is_full,
    may_raise_limit,
    message_budget,
    next_limit,
)

GIB, MIB = 1 << 30, 1 << 20
BYTES = st.integers(0, 1 << 50)


@pytest.mark.parametrize(
    ("other_bytes", "limit", "budget"),
    [
        (0, 100 * GIB, 90 * GIB),
        (80 * GIB, 100 * GIB, 10 * GIB),
        (95 * GIB, 100 * GIB, -5 * GIB),
        (0, 256 * MIB, 192 * MIB),
        (0, 64 * MIB, 32 * MIB),
    ],
)
def test_reserve_size(other_bytes: int, limit: int, budget: int) -> None:
    assert message_budget([ServerUsage(other_bytes, limit)], 1) == budget


@pytest.mark.parametrize(
    ("budget", "replicas", "expected"),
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
def test_budget_fits_a_majority(budget: list[int], replicas: int, expected: int) -> None:
    assert (
        message_budget([ServerUsage(9 * GIB - server * MIB, 10 * GIB) for server in budget], replicas) == expected * MIB
    )


@given(st.lists(st.builds(ServerUsage, BYTES, BYTES), min_size=1, max_size=5))
def test_budget_leaves_reserve_on_a_majority(servers: list[ServerUsage]) -> None:
    messages = message_budget(servers, len(servers))
    fit = sum(server.other_bytes + messages + server.reserved_bytes <= server.capacity for server in servers)
    assert fit > len(servers) // 2


@pytest.mark.parametrize(
    ("responses", "requests", "replicas", "may_raise"),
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
def test_raising_limit_needs_a_majority(responses: int, requests: int, replicas: int, may_raise: bool) -> None:
    assert may_raise_limit(responses, requests, replicas) is may_raise


@pytest.mark.parametrize(
    ("budget", "limit", "may_raise", "expected"),
    [
        (5 * MIB, -1, False, 5 * MIB),
        (-1, -1, True, 1),  # 0 would mean unlimited
        (-1, 0, True, 1),
        (-1, 5 * MIB, False, 1),
        (5 * MIB, 5 * MIB + MIN_LIMIT_CHANGE - 1, True, 5 * MIB + MIN_LIMIT_CHANGE - 1),
        (5 * MIB, 5 * MIB + MIN_LIMIT_CHANGE, False, 5 * MIB),
        (5 * MIB + MIN_LIMIT_CHANGE - 1, 5 * MIB, True, 5 * MIB),
        (5 * MIB + MIN_LIMIT_CHANGE, 5 * MIB, True, 5 * MIB + MIN_LIMIT_CHANGE),
        (5 * MIB + MIN_LIMIT_CHANGE, 5 * MIB, False, 5 * MIB),  # an unresponsive server may have less space
    ],
)
def test_next_limit(budget: int, limit: int, may_raise: bool, expected: int) -> None:
    assert next_limit(budget, limit, may_raise=may_raise) == expected


@given(st.integers(-(1 << 50), 1 << 50), st.integers(-1, 1 << 50), st.booleans())
def test_limit_stays_close_to_budget(budget: int, limit: int, may_raise: bool) -> None:
    new_limit = next_limit(budget, limit, may_raise=may_raise)
    assert 0 < new_limit < max(budget, 1) + MIN_LIMIT_CHANGE
    assert next_limit(budget, new_limit, may_raise=may_raise) == new_limit


@pytest.mark.parametrize(
    ("free", "was_full", "expected"),
    [
        (FULL_THRESHOLD, False, False),
        (FULL_THRESHOLD - 1, False, True),
        (RESUME_THRESHOLD - 1, True, True),
        (RESUME_THRESHOLD, True, False),
        (-1, False, True),
    ],
)
def test_full_state_has_hysteresis(free: int, was_full: bool, expected: bool) -> None:
    assert is_full(free, was_full=was_full) is expected
