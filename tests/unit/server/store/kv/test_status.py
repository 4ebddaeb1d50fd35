"""The KV engine's health status."""

from dataclasses import replace

from nats.js.api import StreamInfo

from unibus.model.api.health import HealthReason, StoreStatus
from unibus.server.store.kv.engine import build_status


def info(replicas: int, *others: dict[str, object]) -> StreamInfo:
    cluster = {"leader": "n0", "replicas": list(others)}
    state = {"messages": 20, "bytes": 2000, "first_seq": 1, "last_seq": 20, "consumer_count": 0}
    response = {"config": {"num_replicas": replicas}, "state": state, "cluster": cluster}
    stream_info: StreamInfo = StreamInfo.from_response(response)
    return stream_info


def test_three_current_replicas_are_ha() -> None:
    stream_info = info(3, {"name": "n1", "current": True}, {"name": "n2", "current": True})
    assert build_status(stream_info, None, 18, durable=True) == StoreStatus(
        engine="kv",
        durable=True,
        replicas=3,
        current_replicas=3,
        behind=[],
        leader="n0",
        quorum=True,
        lag=2,
        ha=True,
        reasons=[],
    )


def test_single_replica_is_healthy_but_not_ha() -> None:
    for stream_info in (info(1), replace(info(1), cluster=None)):
        status = build_status(stream_info, None, 25, durable=False)
        assert (status.ha, status.lag, status.durable, status.reasons) == (False, 0, False, [])


def test_unhealthy_replicas_are_listed() -> None:
    silent = {"name": "n2", "current": False, "active": 6_000_000_000}
    lagging = {"name": "n3", "current": False, "active": 1, "lag": 101}
    offline = {"name": "n1", "current": True, "offline": True}
    status = build_status(info(5, silent, lagging, offline, {"name": "n4", "current": True}), None, 20, durable=True)
    assert (status.current_replicas, status.quorum) == (2, True)
    assert status.reasons == [HealthReason("offline or lagging replicas: n1, n2, n3", "replica-missing")]
    assert status.behind == ["n1", "n2", "n3"]


def test_replica_that_a_new_leader_has_never_seen_is_listed() -> None:
    former_leader = {"name": "n1", "current": False, "active": 0, "lag": 20}
    status = build_status(info(3, former_leader, {"name": "n2", "current": True}), None, 20, durable=True)
    assert status.behind == ["n1"]


def test_small_lag_is_healthy() -> None:
    stream_info = info(3, {"name": "n1", "current": False, "active": 1000, "lag": 3}, {"name": "n2", "current": True})
    status = build_status(stream_info, None, 20, durable=True)
    assert (status.current_replicas, status.reasons) == (2, [])


def test_too_few_nodes_are_not_ha() -> None:
    status = build_status(info(3, {"name": "n1", "current": True}), None, 20, durable=True)
    assert status.ha is False
    assert status.reasons == [
        HealthReason("records need 3 replicas but only 2 nodes store them: add a node", "replica-missing")
    ]


def test_no_quorum_without_info_or_lease() -> None:
    assert build_status(None, None, 20, durable=True).reasons == [
        HealthReason("the cluster's record bucket is not responding")
    ]
    for stream_info in (None, info(3)):
        status = build_status(stream_info, "no proof", 20, durable=True)
        assert status.quorum is False
        assert status.reasons == [HealthReason("no proof")]
