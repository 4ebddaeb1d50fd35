"""Deriving the cluster's state from server responses."""

from collections.abc import Mapping
from dataclasses import replace

import pytest
from nats.js.api import ClusterInfo, PeerInfo, StreamConfig, StreamInfo, StreamState

from unibus._errors import BrokerUnavailableError
from unibus.model.subjects import STREAM
from unibus.server.broker.cluster.view import (
    RoutePeer,
    build_status,
    find_quorum_problem,
    find_stream_problem,
    parse_peers,
)
from unibus.server.broker.consumers.listing import ConsumerSettings, ListedConsumer, select_orphans
from unibus.server.broker.consumers.registry import SERVER_ID_KEY
from unibus.server.broker.process.status import NatsClusterStatus
from unibus.server.broker.stream.replicas import ReplicationState, replication_state

ROUTES = NatsClusterStatus(cluster="trio", tls=True, tls_not_after=None, size=3, leader="two")
TWO, THREE = RoutePeer("two", "NTWO", "1ms"), RoutePeer("three", "NTHREE", "1ms")
HEALTHY = ReplicationState(replicas=3, leader="two", behind=(), lag=0)


def test_majority_with_leader_is_available() -> None:
    assert find_quorum_problem(ROUTES, [TWO, THREE], 3) == find_quorum_problem(ROUTES, [TWO], 3) == ""


def test_quorum_problems_are_described() -> None:
    assert find_quorum_problem(ROUTES, [], 3) == "waiting for the cluster: 1 of 3 nodes"
    assert find_quorum_problem(replace(ROUTES, size=5), [TWO], 3) == "waiting for the cluster: 2 of 5 nodes"
    assert find_quorum_problem(replace(ROUTES, size=0, leader=None), [], 3) == "waiting for the cluster: 1 of 3 nodes"
    assert "electing a leader" in find_quorum_problem(replace(ROUTES, leader=None), [TWO], 3)


def test_isolated_leader_has_no_quorum() -> None:
    assert find_quorum_problem(replace(ROUTES, leader="one"), [], 3) == "waiting for the cluster: 1 of 3 nodes"


def test_messages_need_a_stream_with_a_leader() -> None:
    assert find_stream_problem(HEALTHY) == ""
    assert "does not exist" in find_stream_problem(None)
    assert "too few of the 3" in find_stream_problem(replace(HEALTHY, leader=None))


def test_a_server_with_many_routes_is_one_peer() -> None:
    route = {"remote_id": "NTWO", "remote_name": "two", "rtt": "1ms"}
    assert parse_peers({"data": {"routes": [route, route]}}) == (TWO,)
    assert parse_peers({"data": {}}) == ()


def test_all_replicas_are_behind_without_leader() -> None:
    replicas = [PeerInfo("one", current=True), PeerInfo("three", current=False, lag=7)]
    info = StreamInfo(
        StreamConfig(num_replicas=3), StreamState(0, 0, 0, 0, 0), cluster=ClusterInfo("two", replicas=replicas)
    )
    assert replication_state(info) == ReplicationState(3, "two", ("three",), 7)
    leaderless = info.evolve(cluster=ClusterInfo(replicas=replicas))
    assert replication_state(leaderless) == ReplicationState(3, None, ("one", "three"), 7)
    assert not replication_state(leaderless).quorum


@pytest.mark.parametrize("response", [{}, {"data": {"routes": [{}]}}, {"data": None}])
def test_malformed_routez_is_rejected(response: Mapping[str, object]) -> None:
    with pytest.raises(BrokerUnavailableError):
        parse_peers(response)


def test_quorum_requires_all_stream_leaders() -> None:
    assert build_status(ROUTES, [], {}).quorum is False
    assert build_status(ROUTES, [TWO], {STREAM: HEALTHY}).quorum is True
    assert build_status(ROUTES, [TWO], {STREAM: HEALTHY, "KV_unibus": replace(HEALTHY, leader=None)}).quorum is False


def test_single_replica_is_not_ha() -> None:
    assert build_status(ROUTES, [TWO], {STREAM: HEALTHY}).ha is True
    assert build_status(ROUTES, [TWO], {STREAM: replace(HEALTHY, replicas=1)}).ha is False
    assert build_status(ROUTES, [TWO], {STREAM: HEALTHY, "KV_unibus": replace(HEALTHY, replicas=1)}).ha is False


def test_consumers_of_offline_servers_are_orphans() -> None:
    owners = {"kept": {SERVER_ID_KEY: "NTWO"}, "left": {SERVER_ID_KEY: "NGONE"}, "not a delivery": {}}
    consumers = [
        ListedConsumer(name=name, config=ConsumerSettings(metadata=metadata)) for name, metadata in owners.items()
    ]
    assert select_orphans(consumers, {"NONE", "NTWO"}) == ["left"]
    assert select_orphans(consumers, set()) == ["kept", "left"]
