"""The `/healthz`, `/readyz` and `/livez` endpoints. They are public, so they reveal no secrets or users.

Health is a pure function of the status that the running components report. Ready means that the node can serve clients.
A degraded node usually can: a load balancer must not drop all nodes because one is down. Live means that the event loop
is running.
"""

from collections.abc import Awaitable, Callable
from datetime import UTC, datetime

from aiohttp import web

from unibus.model.health import BrokerStatus, Health, HeartbeatStatus, StoreStatus, TlsStatus
from unibus.model.sizes import show_size
from unibus.server.http.operations import Answer, Asker, Operation

EXPIRES_SOON = 7 * 86_400
NEARLY_FULL = 0.9
SET_BACK = 60.0
Look = Callable[[], Awaitable[Health]]


def unready(
    *,
    records: str | None,
    broker: BrokerStatus,
    joined: bool = True,
    draining: bool = False,
    clock: str | None = None,
    closed: str | None = None,
) -> list[str]:
    """Return the reasons why this node cannot serve clients; empty if it is ready.

    Args:
        records: Why the records may be stale, if so.
        broker: The broker's status.
        joined: Whether the node has joined its cluster. Always True for a standalone node.
        draining: Whether the node is shutting down.
        clock: The clock skew error, if any.
        closed: The restore cooldown error, if any.
    """
    return [
        *([records] if records else []),
        *([] if broker.ready else [f"the broker is down: {broker.reason}"]),
        *([] if joined else ["this node has not joined the cluster yet"]),
        *(["this node is shutting down: use another node"] if draining else []),
        *([clock] if clock else []),
        *([closed] if closed else []),
    ]


def health(
    *,
    node: str,
    version: str,
    uptime: float,
    founded: bool,
    store: StoreStatus,
    broker: BrokerStatus,
    tls: TlsStatus | None = None,
    nodes: HeartbeatStatus | None = None,
    route_trouble: str = "",
    damage: str | None = None,
    closed: str | None = None,
    now: float = 0.0,
) -> Health:
    """Combine the components' statuses into the `/healthz` report.

    `uptime` is in seconds and `now` in Unix seconds. `tls` is None without TLS, and `nodes` on a single node. `closed`
    explains why signed requests are rejected during a migration or after a restore.
    """
    cluster = broker.cluster
    reasons = list(dict.fromkeys(reason for part in (store, tls, nodes) if part for reason in part.reasons))
    reasons += [reason for reason in (closed, route_trouble, damage) if reason]
    ends = [end for end in (tls.not_after if tls else None, broker.tls_not_after) if end is not None]
    route_end = cluster.route_tls_not_after if cluster else None
    for what, end in (("certificate", min(ends, default=None)), ("route certificate", route_end)):
        if end is not None and end - now < EXPIRES_SOON:
            state = "expires" if end > now else "has expired"
            reasons.append(f"the {what} {state} on {_day(end)}: renew it, then send the daemon SIGHUP")
    behind = (store.claims_pruned_until or now) - now
    if behind > SET_BACK:
        reasons.append(f"this node's clock went back by {behind:.0f} s: check time synchronization")
    # The KV store is as durable as the broker, which is unknown while the broker is down.
    if not store.durable and (broker.ready or store.engine != "kv"):
        reasons.append("the store may lose acknowledged writes on power failure")
    if not broker.ready:
        reasons.append(f"the broker is down: {broker.reason}")
    elif not broker.durable:
        reasons.append("the broker may lose acknowledged writes on power failure")
    if (
        broker.ready
        and broker.max_bytes
        and broker.stored_bytes
        and broker.stored_bytes > broker.max_bytes * NEARLY_FULL
    ):
        room, kept = show_size(broker.max_bytes), show_size(broker.stored_bytes)
        reasons.append(f"message storage is nearly full ({kept} of {room}): reduce room retention")
    if broker.data_loss:
        reasons.append(broker.data_loss)
    reasons += broker.reasons
    return Health(
        status="degraded" if reasons else "ok",
        reasons=reasons,
        node=node,
        version=version,
        uptime_seconds=round(uptime, 1),
        initialized=founded,
        bus_auth=broker.auth,
        acl=broker.auth == "enforce",
        tls=tls is not None and tls.version is not None and broker.tls,
        tls_expires=_day(min(ends)) if ends else None,
        route_tls=cluster.route_tls if cluster else None,
        route_tls_expires=_day(route_end) if route_end is not None else None,
        store=store,
        broker=broker,
        cluster=cluster.model_copy(update={"nodes": nodes.nodes}) if nodes and cluster else None,
    )


def health_operations(look: Look, hindrances: Callable[[], list[str]]) -> list[Operation]:
    """Return the health, readiness and liveness operations."""

    async def healthz(_request: web.Request) -> web.Response:
        """Get the node's health and its effective security posture."""
        found = await look()
        return _answer(200 if found.status == "ok" else 503, found.model_dump_json(indent=2), "application/json")

    async def readyz(_request: web.Request) -> web.Response:
        """Check whether the node can serve clients. A degraded node may still be ready."""
        reasons = hindrances()
        return _answer(503 if reasons else 200, "\n".join(reasons) or "ready", "text/plain")

    async def livez(_request: web.Request) -> web.Response:
        """Check whether the process is responsive."""
        return _answer(200, "live", "text/plain")

    well, ill = Answer(200, "Healthy", Health), Answer(503, "Degraded, with reasons", Health)
    ready, not_ready = Answer(200, "`ready`", "text/plain"), Answer(503, "One reason per line", "text/plain")
    return [
        Operation("GET", "/healthz", healthz, Asker.ANYBODY, [well, ill], head=True),
        Operation("GET", "/readyz", readyz, Asker.ANYBODY, [ready, not_ready], head=True),
        Operation("GET", "/livez", livez, Asker.ANYBODY, [Answer(200, "`live`", "text/plain")], head=True),
    ]


def _day(at: float) -> str:
    return f"{datetime.fromtimestamp(at, UTC):%Y-%m-%dT%H:%M:%SZ}"


def _answer(status: int, text: str, kind: str) -> web.Response:
    return web.Response(status=status, text=text + "\n", content_type=kind, headers={"Cache-Control": "no-store"})
