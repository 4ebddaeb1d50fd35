"""The connection registry: a revocation reaches both open and pending connections."""

import asyncio

from unibus.server.broker.connections.registry import PENDING_TIMEOUT, ConnectionRegistry

ALICE, BOB = "UALICE", "UBOB"
RED, BLUE = frozenset({"red"}), frozenset({"blue"})


def test_user_revocation_reaches_all_states() -> None:
    registry = ConnectionRegistry()
    registry.register(1, ALICE, 0.0)
    registry.register(2, ALICE, 0.0).rooms = RED
    registry.register(3, ALICE, 0.0).rooms = BLUE
    registry.register(4, BOB, 0.0)
    assert registry.mark_open(3)
    assert registry.revoke(ALICE) == [1, 2, 3]
    assert not registry.mark_open(1)
    assert not registry.mark_open(2)
    assert registry.mark_open(4)


async def test_watchers_sleep_only_while_there_is_no_connection() -> None:
    registry = ConnectionRegistry()
    for _ in range(2):
        watcher = asyncio.create_task(registry.wait_occupied())
        await asyncio.sleep(0)
        assert not watcher.done()
        registry.register(1, ALICE, 0.0)
        registry.register(2, BOB, 0.0)
        registry.remove(1)
        await asyncio.wait_for(asyncio.gather(watcher, registry.wait_occupied()), 10)
        registry.remove(2)


def test_room_revocation_includes_undecided_logins() -> None:
    registry = ConnectionRegistry()
    undecided = registry.register(1, ALICE, 0.0)
    registry.register(2, ALICE, 0.0).rooms = RED
    registry.register(3, ALICE, 0.0).rooms = BLUE
    assert registry.revoke(ALICE, "red") == [1, 2]
    assert undecided.revoked
    assert registry.mark_open(3)


def test_unregistered_connection_must_close() -> None:
    assert not ConnectionRegistry().mark_open(9)


def test_only_pending_connections_expire() -> None:
    registry = ConnectionRegistry()
    registry.register(1, ALICE, 0.0)
    registry.register(2, ALICE, 0.0)
    registry.mark_open(2)
    registry.register(3, ALICE, PENDING_TIMEOUT)
    assert registry.revoke(ALICE) == [1, 2, 3]
    registry.register(4, BOB, PENDING_TIMEOUT + 0.1)
    assert registry.revoke(ALICE) == [2, 3]


def test_reauthenticated_connection_must_reopen() -> None:
    """nats-server reports no disconnect when it rejects a second CONNECT."""
    registry = ConnectionRegistry()
    for cid in (1, 2):
        registry.register(cid, ALICE, 0.0).rooms = RED
        registry.mark_open(cid)
        assert registry.register(cid, ALICE, 20.0).rooms == RED
    assert registry.mark_open(1)
    registry.register(3, BOB, 20.0 + PENDING_TIMEOUT + 0.1)
    assert registry.revoke(ALICE, "red") == [1]


def test_removed_connection_is_forgotten() -> None:
    registry = ConnectionRegistry()
    registry.register(1, ALICE, 0.0)
    registry.mark_open(1)
    assert len(registry) == 1
    registry.remove(1)
    registry.remove(1)
    assert len(registry) == 0
    assert registry.revoke(ALICE) == []


def test_revoke_all_returns_each_connection_once() -> None:
    registry = ConnectionRegistry()
    registry.register(1, ALICE, 0.0).rooms = RED
    registry.register(2, BOB, 0.0)
    assert registry.mark_open(1)
    assert registry.revoke_all() == [1, 2]
    assert registry.revoke_all() == []
    assert not registry.mark_open(2)
    registry.register(3, BOB, 0.0)
    assert registry.revoke_all() == [3]


def test_connections_are_counted_by_user() -> None:
    registry = ConnectionRegistry()
    for cid, user in ((1, "one"), (2, "one"), (3, "other"), (2, "one")):
        registry.register(cid, user, 0.0)
    assert [registry.count_for(user) for user in ("one", "other", "nobody")] == [2, 1, 0]
    registry.register(2, "other", 0.0)  # a reused connection id
    assert [registry.count_for(user) for user in ("one", "other")] == [1, 2]
    for cid in (1, 1, 2, 3):
        registry.remove(cid)
    assert [registry.count_for(user) for user in ("one", "other")] == [0, 0]
    assert (registry.user_of(1), registry.user_of(99)) == ("", "")
