"""Keyed token buckets."""

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from unibus._util.rate_limit import TokenBuckets, address_key

STEPS = st.lists(st.tuples(st.floats(0, 5), st.integers(0, 3), st.integers(1, 9)), max_size=60)


@given(rate=st.integers(1, 50), burst=st.integers(1, 100), steps=STEPS)
def test_rate_and_burst_are_never_exceeded(rate: int, burst: int, steps: list[tuple[float, int, int]]) -> None:
    buckets, now, grants = TokenBuckets(rate, burst, 10), 100.0, []
    for pause, requests, tokens in steps:
        now += pause
        for _ in range(requests):
            grants += [now] * min(tokens, burst) if buckets.acquire_or_delay("a", now, tokens) == 0 else []
    for first, begin in enumerate(grants):
        for last in range(first, len(grants)):
            assert last - first + 1 <= burst + rate * (grants[last] - begin) + 0.01


@given(
    rate=st.integers(1, 50),
    burst=st.integers(1, 100),
    requests=st.lists(st.tuples(st.floats(0, 1), st.integers(1, 200)), max_size=30),
)
@example(rate=1, burst=1, requests=[(0, 1), (0.99999, 1), (0, 1)])
def test_retry_after_delay_succeeds(rate: int, burst: int, requests: list[tuple[float, int]]) -> None:
    buckets, now = TokenBuckets(rate, burst, 10), 100.0
    for pause, tokens in requests:
        now += pause
        delay = buckets.acquire_or_delay("a", now, tokens)
        # The rounding tolerance can leave a debt of up to 0.001 tokens.
        assert 0 <= delay <= (min(tokens, burst) + 0.001) / rate + 1e-6
        if delay:
            now += delay
            assert buckets.acquire_or_delay("a", now, tokens) == 0


def test_burst_then_delay() -> None:
    buckets = TokenBuckets(10, 300, 10)
    assert [buckets.acquire_or_delay("a", 5.0) for _ in range(300)] == [0.0] * 300
    assert buckets.acquire_or_delay("a", 5.0) == pytest.approx(0.1)
    assert buckets.acquire_or_delay("b", 5.0) == 0
    assert buckets.acquire_or_delay("a", 5.2) == 0


def test_rejection_costs_no_tokens() -> None:
    buckets = TokenBuckets(1, 1, 10)
    assert buckets.acquire_or_delay("a", 0.0) == 0
    assert [buckets.acquire_or_delay("a", 0.5) for _ in range(100)] == [pytest.approx(0.5)] * 100
    assert buckets.acquire_or_delay("a", 1.0) == 0


def test_charge() -> None:
    buckets = TokenBuckets(1, 20, 10)
    for now in (0.0, 100.0):
        buckets.charge("a", 7, now)
        buckets.charge("a", 10, now)
        assert [buckets.acquire_or_delay("a", now) for _ in range(4)] == [0.0, 0.0, 0.0, 1.0]


def test_refund_is_capped_at_burst() -> None:
    buckets = TokenBuckets(1, 2, 10)
    assert [buckets.acquire_or_delay("a", 0.0) for _ in range(3)] == [0.0, 0.0, 1.0]
    for refunds, passed in ((1, 1), (5, 2)):
        for _ in range(refunds):
            buckets.refund("a", 0.0)
        assert [buckets.acquire_or_delay("a", 0.0) for _ in range(passed + 1)] == [0.0] * passed + [1.0]


def test_charge_stops_at_empty() -> None:
    buckets = TokenBuckets(10, 20, 10)
    buckets.charge("a", 1_000_000, 0.0)
    assert buckets.acquire_or_delay("a", 0.0) == pytest.approx(0.1)
    assert buckets.acquire_or_delay("a", 0.2) == 0


def test_zero_rate_is_unlimited() -> None:
    buckets = TokenBuckets(0, 0, 10)
    buckets.charge("a", 100, 0.0)
    assert {buckets.acquire_or_delay("a", 0.0) for _ in range(10_000)} == {0.0}
    assert len(buckets) == 0


def test_eviction_keeps_active_keys() -> None:
    buckets, passed = TokenBuckets(1, 2, 100), 0
    for index in range(1000):
        buckets.acquire_or_delay(f"stranger {index}", 0.0)
        passed += buckets.acquire_or_delay("often", 0.0) == 0
    assert len(buckets) == 100
    assert passed == 2


@pytest.mark.parametrize(
    ("peer", "key"),
    [
        ("192.0.2.7", "192.0.2.7"),
        ("::ffff:192.0.2.7", "192.0.2.7"),
        ("2001:db8:1:2:3:4:5:6", "2001:db8:1:2::/64"),
        ("2001:db8:1:2::", "2001:db8:1:2::/64"),
        ("fe80::1%eth0", "fe80::/64"),
        ("127.0.0.1", None),
        ("127.8.9.1", None),
        ("::1", None),
        ("::ffff:127.0.0.1", None),
        ("", None),
        (None, None),
        ("/run/unibus.sock", None),
    ],
)
def test_address_key(peer: str | None, key: str | None) -> None:
    assert address_key(peer) == key
