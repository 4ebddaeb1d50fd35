"""Evaluating the heartbeats of cluster nodes."""

import json

import pytest

from unibus.server.daemon.heartbeats import (
    HEARTBEAT_TIMEOUT,
    Heartbeat,
    PeerState,
    SharedSettings,
    clock_skew,
    describe_broken_links,
    find_name_conflict,
    find_peer_problems,
    find_settings_conflict,
    node_statuses,
    parse_heartbeats,
    public_urls,
)

SETTINGS = SharedSettings(cluster="c", bus_auth="enforce", tls=True, route_tls=True)


def heartbeat(**changes: object) -> Heartbeat:
    return Heartbeat.model_validate({"instance": "i", "version": "1", "settings": SETTINGS, "now": 1000.0} | changes)


def peer_states(*nodes: tuple[str, Heartbeat, float]) -> list[PeerState]:
    """Parse (name, heartbeat, timestamp) triples at time 1000."""
    return parse_heartbeats({name: (payload.encode(), timestamp, True) for name, payload, timestamp in nodes}, 1000.0)


def test_node_is_down_after_timeout() -> None:
    fresh, old = peer_states(("a", heartbeat(), 1000.0), ("b", heartbeat(), 1000.0 - HEARTBEAT_TIMEOUT - 0.1))
    assert (fresh.alive, old.alive) == (True, False)
    assert [node.alive for node in node_statuses([fresh, old])] == [True, False]


@pytest.mark.parametrize("serving", [True, False])
def test_heartbeat_shows_whether_a_node_serves(serving: bool) -> None:
    ready = heartbeat(serving=True)
    states = peer_states(("a", ready, 1000.0), ("b", ready, 1000.0), ("c", heartbeat(serving=serving), 1000.0))
    assert [node.serving for node in node_statuses(states)] == [True, True, serving]


@pytest.mark.parametrize("payload", [b"", b"{}", b"no json", b'{"instance": 1}', b"\xff"])
def test_unparsable_heartbeat_is_harmless(payload: bytes) -> None:
    (node,) = parse_heartbeats({"a": (payload, 1000.0, True)}, 1000.0)
    assert (node.heartbeat, node.alive) == (None, True)
    assert find_name_conflict([node], "a", "i") is None
    assert find_settings_conflict([node], "b", SETTINGS) is None
    assert public_urls([node]) == []
    assert clock_skew([node], "a") == 0.0


def test_broken_links_are_reported_by_direction_and_only_between_live_nodes() -> None:
    states = peer_states(
        ("a", heartbeat(receiving_from=("b", "c")), 1000.0),
        ("b", heartbeat(receiving_from=("c",)), 1000.0),
        ("c", heartbeat(receiving_from=None), 1000.0),
        ("down", heartbeat(receiving_from=()), 900.0),
    )
    assert describe_broken_links(states) == ["b receives nothing from a: check the network between them"]
    assert [node.silent_peers for node in node_statuses(states)] == [[], ["a"], [], []]


@pytest.mark.parametrize("sender", [{"receiving_from": None}, {"receiving_from": ("a",), "draining": True}])
def test_node_that_starts_or_stops_has_no_broken_link(sender):
    states = peer_states(("a", heartbeat(receiving_from=()), 1000.0), ("b", heartbeat(**sender), 1000.0))
    assert describe_broken_links(states) == []


def test_loss_is_reported_by_the_peers_even_while_its_node_is_down() -> None:
    states = peer_states(("a", heartbeat(), 1000.0), ("b", heartbeat(data_loss=True), 900.0))
    (reason,) = find_peer_problems(states, "a", removed=())
    assert (reason.text.partition(":")[0], reason.code) == (
        "b reports that the cluster has lost acknowledged data",
        "peer-data-loss",
    )
    assert find_peer_problems(states, "b", removed=()) == []


def test_removed_name_is_reported_only_while_it_has_a_heartbeat() -> None:
    states = peer_states(("a", heartbeat(), 1000.0), ("b", heartbeat(), 900.0))
    assert find_peer_problems(states, "a", removed={"c"}) == []
    assert [reason.code for reason in find_peer_problems(states, "a", removed={"b"})] == ["node-removed"]


def test_name_conflict_is_detected() -> None:
    assert find_name_conflict(peer_states(("a", heartbeat(), 1000.0)), "a", "i") is None
    result = find_name_conflict(peer_states(("a", heartbeat(instance="other"), 1000.0)), "a", "i")
    assert result == "another node of this cluster is called a: set a unique --node-name"


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({"bus_auth": "off"}, "bus auth is enforce here and off on b: they must match"),
        ({"tls": False}, "tls is on here and off on b: they must match"),
        ({"route_tls": False}, "route tls is on here and off on b: they must match"),
        ({"cluster": "d"}, "cluster is c here and d on b: they must match"),
    ],
)
def test_settings_conflict_names_the_setting(changes: dict[str, object], expected: str) -> None:
    other = heartbeat(settings=SETTINGS.model_copy(update=changes))
    assert (
        find_settings_conflict(peer_states(("a", heartbeat(), 1000.0), ("b", other, 999.0)), "a", SETTINGS) == expected
    )
    assert find_settings_conflict(peer_states(("b", other, 900.0)), "a", SETTINGS) is None  # a dead node is ignored


@pytest.mark.parametrize(
    ("min_protocol", "conflict"),
    [(1, None), (2, "b runs a newer unibus (2) that cannot work with this one: upgrade this node")],
)
def test_newer_node_conflicts_only_if_it_says_so(min_protocol: int, conflict: str | None) -> None:
    fields = heartbeat(version="2", protocol=2, min_protocol=min_protocol, url="https://b:8470").model_dump()
    fields |= {"level": 2, "settings": {**fields["settings"], "compression": True}}
    states = parse_heartbeats({"b": (json.dumps(fields).encode(), 1000.0, True)}, 1000.0)
    assert find_settings_conflict(states, "a", SETTINGS) == conflict
    assert public_urls(states) == ["https://b:8470"]


def test_only_live_undrained_nodes_are_advertised() -> None:
    states = peer_states(
        ("a", heartbeat(url="https://a:8470"), 1000.0),
        ("b", heartbeat(url="https://b:8470", draining=True), 1000.0),
        ("c", heartbeat(url="https://c:8470"), 900.0),
        ("d", heartbeat(), 1000.0),
    )
    assert public_urls(states) == ["https://a:8470"]


@pytest.mark.parametrize(
    ("clocks", "skew"),
    [
        ((1000.0, 1000.0, 1000.0), 0.0),
        ((1100.0, 1000.0, 1000.0), 100.0),
        ((900.0, 1000.0, 1000.0), -100.0),
        ((1000.0, 1100.0, 1100.0), -100.0),  # even if our clock timestamps the heartbeats
        ((1000.0, 1100.0, 1000.0), 0.0),
        ((1000.0, 1100.0), -50.0),
        ((1000.0,), 0.0),
    ],
)
def test_skew_is_relative_to_the_median(clocks: tuple[float, ...], skew: float) -> None:
    states = peer_states(*((name, heartbeat(now=now), 1000.0) for name, now in zip("abc", clocks, strict=False)))
    assert clock_skew(states, "a") == skew
