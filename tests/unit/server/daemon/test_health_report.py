"""Health and readiness as functions of component status."""

from typing import Any

import pytest

from unibus.model.api.health import (
    BlobStatus,
    BrokerStatus,
    Health,
    HealthReason,
    HeartbeatStatus,
    StoreStatus,
    TlsStatus,
)
from unibus.server.daemon.health_report import build_health, readiness_errors

NOW = 1_800_000_000.0
HEALTHY_BROKER = {
    "ready": True,
    "durable": True,
    "auth": "enforce",
    "reason": None,
    "stored_bytes": 1,
    "max_bytes": 100,
}
STORE = {"engine": "kv", "durable": True}


def with_models(arguments: dict[str, Any]) -> dict[str, Any]:
    models = {"store": StoreStatus, "broker": BrokerStatus, "nodes": HeartbeatStatus, "tls": TlsStatus}
    return {name: models[name](**value) if name in models else value for name, value in arguments.items()}


def health_report(**overrides: Any) -> Health:
    arguments = {"store": STORE, "broker": HEALTHY_BROKER, **overrides}
    return build_health(node="n1", version="1", uptime=1.0, initialized=True, now=NOW, **with_models(arguments))


@pytest.mark.parametrize(
    ("overrides", "expected"),
    [
        ({"nodes": {"nodes": [], "reasons": [HealthReason("node n3 was last seen 9 s ago")]}}, "node n3"),
        ({"tls": {"version": "TLSv1.3", "not_after": NOW + 3 * 86400, "reasons": []}}, "the certificate expires on"),
        ({"broker": {**HEALTHY_BROKER, "stored_bytes": 95}}, "reduce room retention"),
        ({"store": {**STORE, "durable": False}}, "power failure"),
        ({"store": {**STORE, "claims_pruned_until": int(NOW) + 7200}}, "clock went back by 7200 s"),
    ],
    ids=[
        "a peer is dead",
        "a certificate expires soon",
        "nine tenths are full",
        "not durable",
        "the clock was set back",
    ],
)
def test_degraded_node_is_still_ready(overrides: dict[str, Any], expected: str) -> None:
    report = health_report(**overrides)
    assert report.status == "degraded"
    assert any(expected in reason for reason in report.reasons)
    assert readiness_errors(records=None, broker=report.broker) == []


@pytest.mark.parametrize(
    ("overrides", "code"),
    [
        ({"blobs": BlobStatus(stored_bytes=95, max_bytes=100)}, "blobs-nearly-full"),
        ({"broker": {**HEALTHY_BROKER, "ready": False, "reason": "a certificate is damaged"}}, "broker-down"),
        ({"broker": {**HEALTHY_BROKER, "stored_bytes": 95}}, "messages-nearly-full"),
        ({"broker": {**HEALTHY_BROKER, "durable": False}}, "not-durable"),
        ({"broker": {**HEALTHY_BROKER, "reasons": [HealthReason("a", "disk-low")]}}, "disk-low"),
        ({"store": {**STORE, "durable": False}}, "not-durable"),
        ({"store": {**STORE, "claims_pruned_until": int(NOW) + 7200}}, "clock"),
        ({"store": {**STORE, "reasons": [HealthReason("a", "data-damaged")]}}, "data-damaged"),
        ({"nodes": {"nodes": [], "reasons": [HealthReason("a", "node-down")]}}, "node-down"),
        ({"tls": {"version": "TLSv1.3", "not_after": NOW}}, "certificate"),
        (
            {"tls": {"version": "TLSv1.3", "not_after": None, "reasons": [HealthReason("a", "certificate")]}},
            "certificate",
        ),
        ({"node_reasons": [HealthReason("a path that is not UTF-8: \udcff", "certificate")]}, "certificate"),
        ({"node_reasons": [HealthReason("a", "disk-low"), HealthReason("a")]}, "disk-low"),
        ({"closed": "a"}, None),
    ],
)
def test_response_has_the_code_of_each_reason(overrides: dict[str, Any], code: str | None) -> None:
    received = Health.model_validate_json(health_report(**overrides).model_dump_json())
    (reason,) = received.reasons
    assert received.reason_codes == ({reason: code} if code else {})


def test_kv_durability_is_not_reported_while_broker_is_down() -> None:
    down = {**HEALTHY_BROKER, "ready": False, "durable": False, "reason": "the disk is full"}
    assert health_report(store={**STORE, "durable": False}, broker=down).reasons == [
        "the broker is down: the disk is full"
    ]
    reasons = health_report(store={"engine": "sqlite", "durable": False}, broker=down).reasons
    assert "the store may lose acknowledged writes on power failure" in reasons


@pytest.mark.parametrize(
    ("overrides", "expected"),
    [
        ({"broker": {"ready": False, "reason": "nats-server ended"}}, "the broker is down: nats-server ended"),
        ({"records": "no quorum"}, "no quorum"),
        ({"joined": False}, "this node has not joined the cluster yet"),
        ({"draining": True}, "this node is shutting down: use another node"),
        ({"clock": "this node's clock is 90 s ahead"}, "this node's clock is 90 s ahead"),
        ({"closed": "the bus was restored a moment ago"}, "the bus was restored a moment ago"),
    ],
    ids=["broker", "records", "joining", "draining", "clock", "restored"],
)
def test_unready_node_gives_the_reason(overrides: dict[str, Any], expected: str) -> None:
    assert readiness_errors(**with_models({"records": None, "broker": HEALTHY_BROKER, **overrides})) == [expected]
