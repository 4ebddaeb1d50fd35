"""Estimating a user's share of nats-server's memory."""

from unibus.server.broker.connections.registry import ConnectionRegistry
from unibus.server.broker.connections.traffic import (
    BYTES_PER_ROOM,
    BYTES_PER_SUBSCRIPTION,
    CLOSING_SECONDS,
    MAX_CACHED_SUBJECTS,
    MAX_USER_MEMORY,
    TrafficLimiter,
    users_over_memory_limit,
)
from unibus.server.broker.process.config import MAX_PENDING, TLS_WRITE_DEADLINE
from unibus.server.services.authorizer import MAX_ROOMS_PER_CONNECTION


def test_rooms_count_towards_memory() -> None:
    registry, rooms = ConnectionRegistry(), frozenset(map(str, range(MAX_ROOMS_PER_CONNECTION)))
    for cid in range(MAX_USER_MEMORY // BYTES_PER_ROOM // len(rooms)):
        registry.register(cid, "a", 0.0).rooms = rooms
    assert users_over_memory_limit(registry, [], {}) == []
    registry.register(-1, "a", 0.0).rooms = rooms
    assert users_over_memory_limit(registry, [], {}) == ["a"]
    registry.revoke("a")
    assert users_over_memory_limit(registry, [], {}) == []


def test_cached_subjects_count_when_memory_is_high() -> None:
    """With maximum-length subjects, a hundred connections can take a gigabyte."""
    registry = ConnectionRegistry()
    for cid in range(MAX_USER_MEMORY // BYTES_PER_SUBSCRIPTION // MAX_CACHED_SUBJECTS + 1):
        registry.register(cid, "a", 0.0).published = 10 * MAX_CACHED_SUBJECTS
        registry.register(-1 - cid, "b", 0.0).published = MAX_CACHED_SUBJECTS // 2
    assert users_over_memory_limit(registry, [], {}) == []
    assert users_over_memory_limit(registry, [], {}, high_memory=True) == ["a"]


def test_closed_connections_count_until_the_write_deadline_when_memory_is_high() -> None:
    registry = ConnectionRegistry()
    traffic = TrafficLimiter()
    for _ in range(MAX_USER_MEMORY // MAX_PENDING + 1):
        traffic.record_closed_output("a", MAX_PENDING, 0.0)
    traffic.record_closed_output("busy reader", 100 * MAX_USER_MEMORY, 0.0)

    closed_output = traffic.estimate_closed_output(float(TLS_WRITE_DEADLINE.removesuffix("s")))

    assert users_over_memory_limit(registry, [], closed_output) == []
    assert users_over_memory_limit(registry, [], closed_output, high_memory=True) == ["a"]
    assert traffic.estimate_closed_output(CLOSING_SECONDS + 1) == {}
