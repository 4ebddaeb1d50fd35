"""Exponential backoff."""

from itertools import islice

import pytest

from unibus._util.tasks import backoff_delays

LIMITS = [0.1, 0.2, 0.4, 0.8, 1.6, 3.2, 5.0, 5.0, 5.0]


def test_backoff_doubles_up_to_cap() -> None:
    assert list(islice(backoff_delays(jitter=False), len(LIMITS))) == pytest.approx(LIMITS)


def test_jitter_shortens_each_delay_by_up_to_half() -> None:
    runs = {tuple(islice(backoff_delays(), len(LIMITS))) for _ in range(20)}
    assert len(runs) > 1
    assert all(limit / 2 <= delay <= limit for run in runs for delay, limit in zip(run, LIMITS, strict=True))
