"""The default interval between scrubs grows with the store."""

import pytest

from unibus.server.broker.scrub.interval import choose_interval

GIB = 2**30
HOUR = 3600


@pytest.mark.parametrize(("gibibytes", "hours"), [(0, 6), (4, 6), (8, 12), (16, 24), (100, 24)])
def test_default_grows_with_the_store(gibibytes: int, hours: int) -> None:
    assert choose_interval(None, gibibytes * GIB) == hours * HOUR


@pytest.mark.parametrize("seconds", [1, 6 * HOUR, 48 * HOUR])
def test_explicit_interval_ignores_the_store(seconds: int) -> None:
    assert choose_interval(seconds, 23 * GIB) == seconds
