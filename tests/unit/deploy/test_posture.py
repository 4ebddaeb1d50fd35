"""Tests for the faults that `unibus cluster posture` reports."""

from typing import Any

import pytest

from unibus.deploy.hosts.posture import (
    HEADER,
    NodeReport,
    describe_unchecked,
    find_availability_problem,
    find_faults,
    format_row,
    select_learned,
)
from unibus.model.api.health import Health

HEALTHY: dict[str, Any] = {
    "status": "ok",
    "reasons": [],
    "node": "a",
    "version": "1.0",
    "build": "abc",
    "bus_auth": "enforce",
    "acl": True,
    "tls": True,
    "route_tls": True,
    "store": {"engine": "kv", "durable": True, "replicas": 3, "leader": "a", "quorum": True, "lag": 0},
    "broker": {"up": True, "version": "2.15.1"},
    "cluster": {"name": "unibus"},
}


def node(name: str, store: dict[str, Any] | None = None, **changes: object) -> NodeReport:
    health = HEALTHY | {"node": name} | changes
    health["store"] = HEALTHY["store"] | (store or {})
    return NodeReport(f"https://{name}:8470", Health.model_validate(health))


def test_healthy_cluster_has_no_faults() -> None:
    nodes = [node(name) for name in "abc"]
    assert find_faults(nodes) == []
    assert [format_row(report)[0] for report in nodes] == ["a", "b", "c"]
    assert dict(zip(HEADER, format_row(nodes[0]), strict=True)) == {
        "node": "a",
        "status": "ok",
        "auth": "enforce",
        "acl": "yes",
        "tls": "yes",
        "routes": "yes",
        "store": "kv",
        "replicas": "3",
        "leader": "a",
        "quorum": "yes",
        "lag": "0",
        "version": "1.0 (build abc)",
    }


@pytest.mark.parametrize(
    ("third", "messages"),
    [
        (NodeReport("https://c:8470", None, "no answer"), ["https://c:8470: no answer"]),
        (
            node("c", bus_auth="off"),
            [
                "c: bus auth is off, not enforce: set --bus-auth enforce",
                "c: auth is off, but most nodes have enforce",
            ],
        ),
        (
            node("c", acl=False),
            ["c: NATS subjects are not limited to room members (acl)", "c: acl is no, but most nodes have yes"],
        ),
        (
            node("c", tls=False, tls_optional=True),
            [
                "c: other machines use TLS, but the node also accepts cleartext, which --tls auto would refuse",
                "c: tls is no, but most nodes have yes",
            ],
        ),
        (node("c", tls=False), ["c: clients are not served over TLS", "c: tls is no, but most nodes have yes"]),
        (
            node("c", route_tls=None),
            [
                "c: cluster routes do not use mutual TLS: set the --route-tls-* flags",
                "c: route tls is -, but most nodes have yes",
            ],
        ),
        (node("c", {"quorum": False}), ["c: no quorum: check that a majority of nodes is running and connected"]),
        (node("c", {"quorum": None}), ["c: no quorum: check that a majority of nodes is running and connected"]),
        (node("c", {"replicas": 1}), ["c: replicas is 1, but most nodes have 3"]),
        (node("c", {"durable": False}), ["c: durability is no, but most nodes have yes"]),
        (node("c", version="0.9", build="def"), []),
        (node("c", cluster={"name": "other"}), ["c: cluster is other, but most nodes have unibus"]),
        (node("c", broker={"version": "2.14.0"}), []),
        (node("c", status="degraded", reasons=["the disk is full"]), ["c: the disk is full"]),
        (
            node(
                "c",
                status="degraded",
                reasons=["the broker is down"],
                broker={"up": False},
                bus_auth="unknown",
                tls=False,
            ),
            ["c: the broker is down"],
        ),
        (node("c", status="degraded"), ["c: degraded, no reason given"]),
        (node("a"), ["2 addresses report the node name a: list each node once, and give each its own --node-name"]),
    ],
)
def test_fault_names_the_node(third: NodeReport, messages: list[str]) -> None:
    assert find_faults([node("a"), node("b"), third]) == messages


def test_lists_all_values_without_majority() -> None:
    assert find_faults([node("a"), node("b", {"replicas": 1})]) == ["the nodes differ in replicas: a 3, b 1"]


def test_missing_fields_are_faults() -> None:
    messages = find_faults([NodeReport("https://a:8470", Health(status="ok"))])
    assert len(messages) == 3
    assert format_row(NodeReport("https://a:8470", Health(status="ok")))[1:4] == ("ok", "unknown", "no")


def test_node_that_a_profile_knows_by_another_name_is_listed_once() -> None:
    alias = NodeReport("https://bus.example:8470", node("a").health)
    dead = NodeReport("https://c:8470", None, "no answer")
    assert select_learned([alias], [node("a"), node("b"), dead]) == [node("b"), dead]


def test_nodes_behind_a_proxy_are_left_out_while_the_cluster_is_healthy() -> None:
    hidden = [NodeReport(f"https://{name}:8470", None, "no answer") for name in "abc"]
    assert select_learned([node("a")], hidden) == []
    assert select_learned([node("a", status="degraded")], hidden) == hidden


def members(*, alive: str, dead: str = "") -> dict[str, object]:
    common = {"last_seen_seconds": 0, "version": None, "draining": None}
    return {"name": "unibus", "nodes": [{"name": name, "alive": name in alive, **common} for name in alive + dead]}


def test_running_member_without_a_report_is_named() -> None:
    reports = [node(name, cluster=members(alive="abc", dead="d")) for name in "ab"]
    (unchecked,) = describe_unchecked(reports)
    assert unchecked.startswith("c is a member of the cluster, but was not checked")
    assert describe_unchecked([*reports, node("c")]) == []


def test_old_address_is_left_out_once_every_member_has_responded() -> None:
    a, b, c = (node(name, cluster=members(alive="abc")) for name in "abc")
    old = NodeReport("https://old-c:8470", None, "no answer")
    assert select_learned([a], [b, old]) == [b, old]
    assert select_learned([a], [b, old, c]) == [b, c]


def replicated_node(name: str, serving: dict[str, bool | None], dead: str = "") -> NodeReport:
    """Return the report of a node that has a replica on every member, and knows which members serve."""
    common = {"last_seen_seconds": 0, "version": None, "draining": None}
    nodes = [{"name": peer, "alive": peer not in dead, "serving": state, **common} for peer, state in serving.items()]
    cluster = {"name": "unibus", "quorum": True, "ha": True, "nodes": nodes}
    return node(name, {"ha": True, "replicas": len(nodes)}, cluster=cluster)


def test_node_that_does_not_serve_counts_like_one_that_is_down() -> None:
    three: dict[str, bool | None] = {"a": True, "b": None, "c": False}
    five = three | {"d": True, "e": True}
    assert "c cannot serve clients" in str(find_availability_problem([replicated_node("a", three)]))
    assert find_availability_problem([replicated_node("a", three | {"c": None})]) is None
    assert find_availability_problem([replicated_node("a", five)]) is None
    assert "c, d cannot serve clients" in str(find_availability_problem([replicated_node("a", five, dead="d")]))


def test_own_report_is_newer_than_a_heartbeat() -> None:
    before: dict[str, bool | None] = {"a": True, "b": True, "c": False}
    after = before | {"c": True}
    assert find_availability_problem([replicated_node("a", before), replicated_node("c", after)]) is None
    assert find_availability_problem([replicated_node("a", after), replicated_node("c", before)]) is not None


def with_members(report: NodeReport, **changes: dict[str, object]) -> NodeReport:
    """Change what a report says about the named members."""
    assert report.health is not None
    health = report.health.model_dump()
    for member in health["cluster"]["nodes"]:
        member.update(changes.get(member["name"], {}))
    return NodeReport(report.url, Health.model_validate(health))


@pytest.mark.parametrize(
    ("names", "changes", "problem"),
    [
        ("abc", {"c": {"history_served": None}}, None),
        ("abc", {"c": {"history_served": False}}, "c cannot serve history yet"),
        ("abc", {"c": {"silent_peers": ["b"]}}, "the link between b and c is broken"),
        ("abcde", {"b": {"silent_peers": ["c"]}, "c": {"silent_peers": ["b"]}}, None),
        ("abcde", {"c": {"silent_peers": ["b"], "serving": False}}, None),
        (
            "abcde",
            {"c": {"silent_peers": ["b"]}, "d": {"history_served": False}},
            "d cannot serve history yet, the link between b and c is broken",
        ),
    ],
)
def test_missing_history_and_a_broken_link_each_count_as_one_lost_node(
    names: str, changes: dict[str, dict[str, object]], problem: str | None
) -> None:
    report = with_members(replicated_node("a", dict.fromkeys(names, True)), **changes)
    expected = problem and f"not highly available: {problem}, and losing another node can stop the bus"
    assert find_availability_problem([report]) == expected


def test_node_that_has_just_begun_to_serve_history_is_believed() -> None:
    a, c = (replicated_node(name, dict.fromkeys("abc", True)) for name in "ac")
    reports = [with_members(a, c={"history_served": False}), with_members(c, c={"history_served": True})]
    assert find_availability_problem(reports) is None


@pytest.mark.parametrize("is_alive", [True, False])
def test_five_replicas_on_four_members_tolerate_one_loss(is_alive: bool) -> None:
    report = with_members(replicated_node("a", dict.fromkeys("abcd", True)), d={"alive": is_alive})
    assert report.health is not None
    health = report.health.model_dump()
    health["store"]["replicas"] = 5
    health["cluster"]["size"] = 4
    assert (Health.model_validate(health).availability_problem is None) == is_alive


@pytest.mark.parametrize(
    ("names", "dead", "voters", "problem"),
    [
        ("abc", "", 3, None),
        ("abc", "", 4, "the cluster has 4 voters but 3 nodes"),
        ("abcde", "", 6, None),
        ("abcde", "e", 6, "a node is down"),
    ],
)
def test_voter_without_a_heartbeat_counts_as_lost(names: str, dead: str, voters: int, problem: str | None) -> None:
    report = replicated_node("a", dict.fromkeys(names, True), dead)
    assert report.health is not None
    health = report.health.model_dump()
    health["cluster"]["size"] = voters
    actual = Health.model_validate(health).availability_problem
    assert actual is None if problem is None else problem in str(actual)


@pytest.mark.parametrize(
    ("voters", "problem"), [(3, None), (4, "the cluster has 4 voters but 3 nodes")], ids=["ignored", "votes"]
)
def test_heartbeat_of_a_removed_node_adds_no_margin(voters: int, problem: str | None) -> None:
    report = replicated_node("a", dict.fromkeys("abcd", True), "")
    assert report.health is not None
    health = report.health.model_dump()
    health["cluster"]["size"] = voters
    for node in health["cluster"]["nodes"]:
        node["voter"] = node["name"] != "d"
    actual = Health.model_validate(health).availability_problem
    assert actual is None if problem is None else problem in str(actual)
