"""Estimating a user's share of nats-server's memory."""

from unibus.server.broker.connections.registry import Registry
from unibus.server.broker.connections.traffic import HELD, OF_ROOM, OF_SUBSCRIPTION, SUBJECTS, hoarders
from unibus.server.services.authorizer import ROOMS_A_CONNECTION


def test_the_rooms_that_connections_carry_count() -> None:
    registry, rooms = Registry(), frozenset(map(str, range(ROOMS_A_CONNECTION)))
    for cid in range(HELD // OF_ROOM // len(rooms)):
        registry.asked(cid, "a", 0.0).rooms = rooms
    assert hoarders(registry, []) == []
    registry.asked(-1, "a", 0.0).rooms = rooms
    assert hoarders(registry, []) == ["a"]
    registry.revoke("a")
    assert hoarders(registry, []) == []


def test_what_was_published_to_counts_once_the_server_has_grown() -> None:
    """With maximum-length subjects, a hundred connections can take a gigabyte."""
    registry = Registry()
    for cid in range(HELD // OF_SUBSCRIPTION // SUBJECTS + 1):
        registry.asked(cid, "a", 0.0).published = 10 * SUBJECTS
        registry.asked(-1 - cid, "b", 0.0).published = SUBJECTS // 2
    assert hoarders(registry, []) == []
    assert hoarders(registry, [], grown=True) == ["a"]
