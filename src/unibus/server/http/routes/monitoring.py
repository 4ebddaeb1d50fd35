"""The health and metrics endpoints. Only `/v1/health` is signed, so the others reveal no secrets or users.

Ready means that the node can serve clients. A degraded node usually can: a load balancer must not drop all nodes
because one is down. Live means that the event loop is running.
"""

from aiohttp import hdrs, web
from prometheus_client import CONTENT_TYPE_LATEST

from unibus.model.api.health import (
    BriefHealth,
    Health,
    PublicHealth,
)
from unibus.server.http.forwarding import FORWARDED_SCHEME, with_tls_proxy
from unibus.server.http.operations import Auth, ResponseSpec, RouteTable
from unibus.server.http.routing import Call, SignedCall

routes = RouteTable()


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
    """Get the node's full health report, also through a proxy. Only admins get `heavy_users` and `last_backup`."""
    report = await call.api.health.report()
    if (heavy_users := await call.api.membership.heavy_users(call.user)) is not None:
        report = report.model_copy(update={"heavy_users": heavy_users, "last_backup": call.api.last_backup()})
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


def _response(status: int, text: str, content_type: str) -> web.Response:
    return web.Response(
        status=status, text=text + "\n", content_type=content_type, headers={"Cache-Control": "no-store"}
    )
