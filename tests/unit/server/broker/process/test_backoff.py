"""Restart backoff."""

from hypothesis import given
from hypothesis import strategies as st

from unibus.server.broker.process.backoff import INITIAL_DELAY, MAX_DELAY, STABLE_UPTIME, RestartBackoff

JITTER = st.floats(0, 1, exclude_max=True)


def test_delay_doubles_up_to_maximum() -> None:
    delays, backoff = [], RestartBackoff()
    for _ in range(10):
        backoff = backoff.after(1.0)
        delays.append(backoff.delay(0.0))
    assert delays == [INITIAL_DELAY * 2**n if INITIAL_DELAY * 2**n < MAX_DELAY else MAX_DELAY for n in range(10)]
    assert delays[-1] == MAX_DELAY


@given(st.integers(1, 100_000), JITTER)
def test_delay_is_bounded(failures: int, jitter: float) -> None:
    assert INITIAL_DELAY / 2 <= RestartBackoff(failures).delay(jitter) <= MAX_DELAY


@given(st.integers(0, 1000), st.floats(STABLE_UPTIME, 1e9))
def test_stable_run_resets_backoff(failures: int, uptime: float) -> None:
    assert RestartBackoff(failures).after(uptime) == RestartBackoff(1)


def test_the_first_start_does_not_wait() -> None:
    assert RestartBackoff().delay(0.5) == 0.0
