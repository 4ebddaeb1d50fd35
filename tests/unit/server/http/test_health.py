"""Health and readiness as functions of component status."""

from typing import Any

import pytest

from unibus.model.health import BrokerStatus, Health, HeartbeatStatus, StoreStatus, TlsStatus
from unibus.server.http.routes.health import health, unready

NOW = 1_800_000_000.0
WELL = {"ready": True, "durable": True, "auth": "enforce", "reason": None, "stored_bytes": 1, "max_bytes": 100}
STORE = {"engine": "kv", "durable": True}


def with_models(arguments: dict[str, Any]) -> dict[str, Any]:
    models = {"store": StoreStatus, "broker": BrokerStatus, "nodes": HeartbeatStatus, "tls": TlsStatus}
    return {name: models[name](**value) if name in models else value for name, value in arguments.items()}


def shown(**more: Any) -> Health:
    said = {"store": STORE, "broker": WELL, **more}
    return health(node="n1", version="1", uptime=1.0, founded=True, now=NOW, **with_models(said))


@pytest.mark.parametrize(
    ("more", "told"),
    [
        ({"nodes": {"nodes": [], "reasons": ["node n3 was last seen 9 s ago"]}}, "node n3"),
        ({"tls": {"version": "TLSv1.3", "not_after": NOW + 3 * 86400, "reasons": []}}, "the certificate expires on"),
        ({"broker": {**WELL, "stored_bytes": 95}}, "reduce room retention"),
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
def test_what_an_operator_should_mend_is_no_reason_to_send_clients_away(more: dict[str, Any], told: str) -> None:
    found = shown(**more)
    assert found.status == "degraded"
    assert any(told in reason for reason in found.reasons)
    assert unready(records=None, broker=found.broker) == []


def test_a_bus_that_is_down_says_nothing_of_power_cuts() -> None:
    down = {**WELL, "ready": False, "durable": False, "reason": "the disk is full"}
    assert shown(store={**STORE, "durable": False}, broker=down).reasons == ["the broker is down: the disk is full"]
    reasons = shown(store={"engine": "sqlite", "durable": False}, broker=down).reasons
    assert "the store may lose acknowledged writes on power failure" in reasons


@pytest.mark.parametrize(
    ("more", "told"),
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
def test_who_cannot_serve_is_not_ready_and_says_why(more: dict[str, Any], told: str) -> None:
    assert unready(**with_models({"records": None, "broker": WELL, **more})) == [told]
