"""The connection registry: a revocation reaches both open and pending connections."""

from unibus.server.broker.connections.registry import FORGET_AFTER, Registry

ALICE, BOB = "UALICE", "UBOB"
RED, BLUE = frozenset({"red"}), frozenset({"blue"})


def test_revoking_a_user_reaches_every_state_of_its_connections() -> None:
    registry = Registry()
    registry.asked(1, ALICE, 0.0)
    registry.asked(2, ALICE, 0.0).rooms = RED
    registry.asked(3, ALICE, 0.0).rooms = BLUE
    registry.asked(4, BOB, 0.0)
    assert registry.came_up(3)
    assert registry.revoke(ALICE) == [1, 2, 3]
    assert not registry.came_up(1)
    assert not registry.came_up(2)
    assert registry.came_up(4)


def test_revoking_a_room_reaches_what_may_write_there_and_what_is_undecided() -> None:
    registry = Registry()
    undecided = registry.asked(1, ALICE, 0.0)
    registry.asked(2, ALICE, 0.0).rooms = RED
    registry.asked(3, ALICE, 0.0).rooms = BLUE
    assert registry.revoke(ALICE, "red") == [1, 2]
    assert undecided.revoked
    assert registry.came_up(3)


def test_a_connection_nobody_asked_for_may_not_stay() -> None:
    assert not Registry().came_up(9)


def test_only_connections_that_never_came_up_are_forgotten_with_time() -> None:
    registry = Registry()
    registry.asked(1, ALICE, 0.0)
    registry.asked(2, ALICE, 0.0)
    registry.came_up(2)
    registry.asked(3, ALICE, FORGET_AFTER)
    assert registry.revoke(ALICE) == [1, 2, 3]
    registry.asked(4, BOB, FORGET_AFTER + 0.1)
    assert registry.revoke(ALICE) == [2, 3]


def test_a_connection_that_is_asked_about_again_has_to_come_up_again() -> None:
    """nats-server reports no disconnect when it rejects a second CONNECT."""
    registry = Registry()
    for cid in (1, 2):
        registry.asked(cid, ALICE, 0.0).rooms = RED
        registry.came_up(cid)
        assert registry.asked(cid, ALICE, 20.0).rooms == RED
    assert registry.came_up(1)
    registry.asked(3, BOB, 20.0 + FORGET_AFTER + 0.1)
    assert registry.revoke(ALICE, "red") == [1]


def test_what_is_gone_is_not_counted_or_reached() -> None:
    registry = Registry()
    registry.asked(1, ALICE, 0.0)
    registry.came_up(1)
    assert len(registry) == 1
    registry.gone(1)
    registry.gone(1)
    assert len(registry) == 0
    assert registry.revoke(ALICE) == []


def test_everybody_is_revoked_once_who_is_on_the_way_too() -> None:
    registry = Registry()
    registry.asked(1, ALICE, 0.0).rooms = RED
    registry.asked(2, BOB, 0.0)
    assert registry.came_up(1)
    assert registry.revoke_all() == [1, 2]
    assert registry.revoke_all() == []
    assert not registry.came_up(2)
    registry.asked(3, BOB, 0.0)
    assert registry.revoke_all() == [3]


def test_connections_are_counted_by_user() -> None:
    registry = Registry()
    for cid, user in ((1, "one"), (2, "one"), (3, "other"), (2, "one")):
        registry.asked(cid, user, 0.0)
    assert [registry.held_by(user) for user in ("one", "other", "nobody")] == [2, 1, 0]
    registry.asked(2, "other", 0.0)  # a reused connection id
    assert [registry.held_by(user) for user in ("one", "other")] == [1, 2]
    for cid in (1, 1, 2, 3):
        registry.gone(cid)
    assert [registry.held_by(user) for user in ("one", "other")] == [0, 0]
    assert (registry.user_of(1), registry.user_of(99)) == ("", "")
