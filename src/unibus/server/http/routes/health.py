"""The health of this node: `/healthz`, `/livez`, `/readyz`. Anybody may ask, so there is no secret and no user in it.

Health is a pure function of what the store and the bus report, read back from what really runs. Ready means that
clients can be served here now, which is mostly true of a degraded node as well: a load balancer must not drop all nodes
because one of them is down. Live means that the event loop runs.
"""

from collections.abc import Awaitable, Callable
from datetime import UTC, datetime

from aiohttp import web

from unibus.model.health import BrokerStatus, Health, HeartbeatStatus, StoreStatus, TlsStatus
from unibus.model.sizes import show_size
from unibus.server.http.operations import Answer, Asker, Operation

EXPIRES_SOON = 7 * 86_400
"""Seconds before its end from which on a certificate should have been replaced."""
NEARLY_FULL = 0.9
SET_BACK = 60.0
"""Seconds by which a clock may have been set back without a warning."""
Look = Callable[[], Awaitable[Health]]


def unready(
    *,
    records: str | None,
    bus: BrokerStatus,
    joined: bool = True,
    draining: bool = False,
    clock: str | None = None,
    closed: str | None = None,
) -> list[str]:
    """Why clients should not be sent to this node now; empty when it is ready.

    `records` is why its records may be out of date, `clock` and `closed` why it refuses signed requests, each None if
    all is well. `bus` is the bus's status. A single node always has `joined`.
    """
    return [
        *([records] if records else []),
        *([] if bus.ready else [f"the bus is down: {bus.reason}"]),
        *([] if joined else ["this node has not joined the others yet"]),
        *(["this node is about to end: use another one"] if draining else []),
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
    bus: BrokerStatus,
    tls: TlsStatus | None = None,
    nodes: HeartbeatStatus | None = None,
    route_trouble: str = "",
    damage: str | None = None,
    closed: str | None = None,
    now: float = 0.0,
) -> Health:
    """The answer of `/healthz`, with `status` (`ok` or `degraded`) and `reasons`.

    `uptime` is in seconds, `now` in Unix seconds. `tls` is None without TLS, `nodes` on a single node.
    `closed` is why no signed request is taken yet, during a move or after a restore.
    """
    cluster = bus.cluster
    reasons = list(dict.fromkeys(reason for part in (store, tls, nodes) if part for reason in part.reasons))
    reasons += [reason for reason in (closed, route_trouble, damage) if reason]
    ends = [end for end in (tls.not_after if tls else None, bus.tls_not_after) if end is not None]
    route_end = cluster.route_tls_not_after if cluster else None
    for what, end in (("certificate", min(ends, default=None)), ("route certificate", route_end)):
        if end is not None and end - now < EXPIRES_SOON:
            state = "expires" if end > now else "has expired"
            reasons.append(f"the {what} {state} on {_day(end)}: renew it, then send the daemon SIGHUP")
    behind = (store.claims_pruned_until or now) - now
    if behind > SET_BACK:
        reasons.append(f"this node's clock is {behind:.0f} s behind where it was: see that it is right")
    # Records in JetStream are as safe as the bus says: while it is down, nobody knows.
    if not store.durable and (bus.ready or store.engine != "kv"):
        reasons.append("the store does not keep what it acknowledged through a power cut")
    if not bus.ready:
        reasons.append(f"the bus is down: {bus.reason}")
    elif not bus.durable:
        reasons.append("the bus does not keep what it acknowledged through a power cut")
    if bus.ready and bus.max_bytes and bus.stored_bytes and bus.stored_bytes > bus.max_bytes * NEARLY_FULL:
        room, kept = show_size(bus.max_bytes), show_size(bus.stored_bytes)
        reasons.append(f"the bus has room for {room} of messages and keeps {kept}: let rooms keep less")
    if bus.data_loss:
        reasons.append(bus.data_loss)
    reasons += bus.reasons
    return Health(
        status="degraded" if reasons else "ok",
        reasons=reasons,
        node=node,
        version=version,
        uptime_seconds=round(uptime, 1),
        initialized=founded,
        bus_auth=bus.auth,
        acl=bus.auth == "enforce",
        tls=tls is not None and tls.version is not None and bus.tls,
        tls_expires=_day(min(ends)) if ends else None,
        route_tls=cluster.route_tls if cluster else None,
        route_tls_expires=_day(route_end) if route_end is not None else None,
        store=store,
        broker=bus,
        cluster=cluster.model_copy(update={"nodes": nodes.nodes}) if nodes and cluster else None,
    )


def health_operations(look: Look, hindrances: Callable[[], list[str]]) -> list[Operation]:
    """The three operations. `look` gathers the facts and calls `health`; `hindrances` does the same for `unready`."""

    async def healthz(_request: web.Request) -> web.Response:
        """The node's health and its security posture, read back from what runs."""
        found = await look()
        return _answer(200 if found.status == "ok" else 503, found.model_dump_json(indent=2), "application/json")

    async def readyz(_request: web.Request) -> web.Response:
        """Whether clients can be served by this node now; if not, why not. A degraded node may well be ready."""
        reasons = hindrances()
        return _answer(503 if reasons else 200, "\n".join(reasons) or "ready", "text/plain")

    async def livez(_request: web.Request) -> web.Response:
        """Whether the process turns."""
        return _answer(200, "live", "text/plain")

    well, ill = Answer(200, "all is well", Health), Answer(503, "degraded, with reasons", Health)
    ready, not_ready = Answer(200, "`ready`", "text/plain"), Answer(503, "the reasons, one a line", "text/plain")
    return [
        Operation("GET", "/healthz", healthz, Asker.ANYBODY, [well, ill], head=True),
        Operation("GET", "/readyz", readyz, Asker.ANYBODY, [ready, not_ready], head=True),
        Operation("GET", "/livez", livez, Asker.ANYBODY, [Answer(200, "`live`", "text/plain")], head=True),
    ]


def _day(at: float) -> str:
    return f"{datetime.fromtimestamp(at, UTC):%Y-%m-%dT%H:%M:%SZ}"


def _answer(status: int, text: str, kind: str) -> web.Response:
    return web.Response(status=status, text=text + "\n", content_type=kind, headers={"Cache-Control": "no-store"})
