"""The staleness timer."""

from unibus.server.broker.connections.staleness import AWAY_AFTER, Staleness

LONGEST_ELECTION = 10.0


def test_only_a_long_absence_counts_and_each_one_anew() -> None:
    standing = Staleness()
    assert not standing.lost(None, 0.0)
    assert not standing.lost("no quorum", 100.0)
    assert not standing.lost("no quorum", 100.0 + LONGEST_ELECTION)
    assert not standing.lost("no quorum", 100.0 + AWAY_AFTER - 0.1)
    assert standing.lost("no quorum", 100.0 + AWAY_AFTER)
    assert not standing.lost(None, 116.0)
    assert not standing.lost("no quorum", 117.0)
    assert standing.lost("no quorum", 117.0 + AWAY_AFTER)
