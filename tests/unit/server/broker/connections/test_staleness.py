"""The staleness timer."""

from unibus.server.broker.connections.staleness import STALE_TIMEOUT, StalenessTimer

LONGEST_ELECTION = 10.0


def test_timer_expires_and_resets() -> None:
    timer = StalenessTimer()
    assert not timer.update(None, 0.0)
    assert not timer.update("no quorum", 100.0)
    assert not timer.update("no quorum", 100.0 + LONGEST_ELECTION)
    assert not timer.update("no quorum", 100.0 + STALE_TIMEOUT - 0.1)
    assert timer.update("no quorum", 100.0 + STALE_TIMEOUT)
    assert not timer.update(None, 116.0)
    assert not timer.update("no quorum", 117.0)
    assert timer.update("no quorum", 117.0 + STALE_TIMEOUT)
