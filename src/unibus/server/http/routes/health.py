"""The health endpoints. Only `/v1/health` is signed, so the others reveal no secrets or users.

Health is a pure function of the status that the running components report. Ready means that the node can serve clients.
A degraded node usually can: a load balancer must not drop all nodes because one is down. Live means that the event loop
is running.
"""

from datetime import UTC, datetime

from aiohttp import hdrs, web
from prometheus_client import CONTENT_TYPE_LATEST

from unibus.model.api.health import (
    BlobStatus,
    BriefHealth,
    BrokerStatus,
    Health,
    HeartbeatStatus,
    PublicHealth,
    StoreStatus,
    TlsStatus,
)
from unibus.model.sizes import format_size
from unibus.server.http.forwarding import FORWARDED_SCHEME, with_tls_proxy
from unibus.server.http.operations import Auth, ResponseSpec, RouteTable
from unibus.server.http.routing import Call, SignedCall

EXPIRY_WARNING_SECONDS = 7 * 86_400
STORAGE_WARNING_RATIO = 0.9
MAX_CLOCK_ROLLBACK_SECONDS = 60.0

routes = RouteTable()


def readiness_errors(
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


def build_health(
    *,
    node: str,
    version: str,
    uptime: float,
    initialized: bool,
    store: StoreStatus,
    broker: BrokerStatus,
    build: str = "unknown",
    blobs: BlobStatus | None = None,
    tls: TlsStatus | None = None,
    nodes: HeartbeatStatus | None = None,
    route_error: str = "",
    damage: str | None = None,
    closed: str | None = None,
    low_space: str | None = None,
    loopback_only: bool = False,
    now: float = 0.0,
) -> Health:
    """Combine the components' statuses into the `/healthz` report.

    `uptime` is in seconds and `now` in Unix seconds. `tls` is None without TLS, and `nodes` on a single node. `closed`
    explains why signed requests are rejected during a migration or after a restore.
    """
    cluster = broker.cluster
    reasons = list(dict.fromkeys(reason for part in (store, tls, nodes) if part for reason in part.reasons))
    reasons += [reason for reason in (closed, route_error, damage, low_space) if reason]
    expiries = [expiry for expiry in (tls.not_after if tls else None, broker.tls_not_after) if expiry is not None]
    route_expiry = cluster.route_tls_not_after if cluster else None
    for label, expiry in (("certificate", min(expiries, default=None)), ("route certificate", route_expiry)):
        if expiry is not None and expiry - now < EXPIRY_WARNING_SECONDS:
            state = "expires" if expiry > now else "has expired"
            reasons.append(f"the {label} {state} on {_format_time(expiry)}: renew it, then send the daemon SIGHUP")
    behind = (store.claims_pruned_until or now) - now
    if behind > MAX_CLOCK_ROLLBACK_SECONDS:
        reasons.append(f"this node's clock went back by {behind:.0f} s: check time synchronization")
    # The KV store is as durable as the broker, which is unknown while the broker is down.
    if not store.durable and (broker.ready or store.engine != "kv"):
        reasons.append("the store may lose acknowledged writes on power failure")
    if not broker.ready:
        reasons.append(f"the broker is down: {broker.reason}")
    elif not broker.durable:
        reasons.append(
            "the broker may lose acknowledged writes on power failure: "
            "set sync_interval: always in nats-server's jetstream block"
        )
    if (
        broker.ready
        and broker.max_bytes
        and broker.stored_bytes
        and broker.stored_bytes > broker.max_bytes * STORAGE_WARNING_RATIO
    ):
        capacity, usage = format_size(broker.max_bytes), format_size(broker.stored_bytes)
        reasons.append(f"message storage is nearly full ({usage} of {capacity}): reduce room retention")
    reasons += _blob_quota_warnings(blobs) if blobs else []
    if broker.data_loss:
        reasons.append(broker.data_loss)
    reasons += broker.reasons
    impaired = store.reasons or closed or broker.write_error or any(replica.damaged for replica in broker.replicas)
    return Health(
        status="degraded" if reasons else "ok",
        reasons=reasons,
        in_sync=broker.ready and not impaired and (nodes is None or nodes.connected),
        node=node,
        version=version,
        build=build,
        uptime_seconds=round(uptime, 1),
        time=round(now, 1),
        loopback_only=loopback_only,
        initialized=initialized,
        bus_auth=broker.auth,
        acl=broker.auth == "enforce",
        tls=tls is not None and tls.version is not None and broker.tls,
        tls_expires=_format_time(min(expiries)) if expiries else None,
        route_tls=cluster.route_tls if cluster else None,
        route_tls_expires=_format_time(route_expiry) if route_expiry is not None else None,
        store=store,
        broker=broker,
        blobs=blobs or BlobStatus(),
        cluster=cluster.model_copy(update={"nodes": nodes.nodes}) if nodes and cluster else None,
    )


def _blob_quota_warnings(blobs: BlobStatus) -> list[str]:
    return [
        f"{whose} blob quota is nearly full ({format_size(used)} of {format_size(quota)}): "
        f"delete blobs, set an age limit with `unibus room retention`, or raise {flag}"
        for whose, used, quota, flag in (
            ("the bus's", blobs.stored_bytes, blobs.max_bytes, "--blob-quota-total"),
            ("a user's", blobs.largest_user_bytes, blobs.max_user_bytes, "--blob-quota-per-user"),
        )
        if used > quota * STORAGE_WARNING_RATIO
    ]


@routes.add(
    "GET",
    "/healthz",
    ResponseSpec(200, "Healthy", PublicHealth),
    ResponseSpec(503, "Degraded", PublicHealth),
    auth=Auth.NONE,
    allow_head=True,
)
async def healthz(call: Call) -> web.Response:
    """Get the node's health and its effective security posture.

    A request with `X-Forwarded-For`, which proxies add, gets only the status and the time.
    """
    report: Health | BriefHealth = with_tls_proxy(await call.api.health.report(), call.request)
    if hdrs.X_FORWARDED_FOR in call.request.headers:  # from any peer, so that it does not depend on --trusted-proxy
        report = BriefHealth(status=report.status, time=report.time)
    return _response(200 if report.status == "ok" else 503, report.model_dump_json(indent=2), "application/json")


@routes.add("GET", "/v1/health", ResponseSpec(200, "Healthy or degraded", Health))
async def get_full_health(call: SignedCall) -> web.Response:
    """Get the node's full health report, also through a proxy. Any user may; only admins get `heavy_users`."""
    report = await call.api.health.report()
    report = report.model_copy(update={"heavy_users": await call.api.membership.heavy_users(call.user)})
    return _response(200, with_tls_proxy(report, call.request).model_dump_json(), "application/json")


@routes.add(
    "GET",
    "/readyz",
    ResponseSpec(200, "`ready`", "text/plain"),
    ResponseSpec(503, "One reason per line", "text/plain"),
    auth=Auth.NONE,
    allow_head=True,
)
async def readyz(call: Call) -> web.Response:
    """Check whether the node can serve clients. A degraded node may still be ready."""
    reasons = call.api.health.readiness_errors()
    return _response(503 if reasons else 200, "\n".join(reasons) or "ready", "text/plain")


@routes.add("GET", "/livez", ResponseSpec(200, "`live`", "text/plain"), auth=Auth.NONE, allow_head=True)
async def livez(_call: Call) -> web.Response:
    """Check whether the process is responsive."""
    return _response(200, "live", "text/plain")


@routes.add(
    "GET", "/metrics", ResponseSpec(200, "Metrics in the text format", "text/plain"), auth=Auth.NONE, allow_head=True
)
async def metrics(call: Call) -> web.Response:
    """Get this node's Prometheus metrics."""
    body = await call.api.metrics.render(tls_proxy=call.request.get(FORWARDED_SCHEME) == "https")
    return web.Response(body=body, headers={"Content-Type": CONTENT_TYPE_LATEST})


def _format_time(timestamp: float) -> str:
    return f"{datetime.fromtimestamp(timestamp, UTC):%Y-%m-%dT%H:%M:%SZ}"


def _response(status: int, text: str, content_type: str) -> web.Response:
    return web.Response(
        status=status, text=text + "\n", content_type=content_type, headers={"Cache-Control": "no-store"}
    )
