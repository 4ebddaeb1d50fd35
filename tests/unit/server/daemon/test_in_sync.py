"""`in_sync` tells a rollout which degradations it may ignore."""

from typing import Any

from unibus.model.api.health import (
    BlobStatus,
    BrokerStatus,
    Health,
    HealthReason,
    HeartbeatStatus,
    StoreStatus,
    TlsStatus,
)
from unibus.server.daemon.health_report import build_health

STORE, BROKER = StoreStatus(durable=True), BrokerStatus(ready=True, durable=True)


def report(**parts: Any) -> Health:
    healthy: dict[str, Any] = {"store": STORE, "broker": BROKER, "nodes": HeartbeatStatus(nodes=[], connected=True)}
    return build_health(node="n1", version="1", uptime=1, initialized=True, **healthy | parts)


def test_warnings_leave_a_node_in_sync() -> None:
    for health in (
        report(blobs=BlobStatus(largest_user_bytes=10, max_user_bytes=10)),
        report(tls=TlsStatus(version="TLSv1.3", not_after=60)),
    ):
        assert (health.status, health.in_sync) == ("degraded", True)


def test_replication_problems_do_not() -> None:
    assert not report(store=StoreStatus(reasons=[HealthReason("offline or lagging replicas: n2")])).in_sync
    assert not report(broker=BrokerStatus(ready=False)).in_sync
    assert not report(broker=BrokerStatus(ready=True, write_error=True)).in_sync
    assert not report(nodes=HeartbeatStatus(nodes=[], connected=False)).in_sync
    assert not report(closed="an import is in progress").in_sync
