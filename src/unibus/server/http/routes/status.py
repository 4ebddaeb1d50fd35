"""The status page at `/`. It shows only what `/healthz` publishes, and has no scripts or forms."""

from functools import cache
from importlib.resources import files

from aiohttp import hdrs, web
lazy from jinja2 import Environment, StrictUndefined, Template  # 2 MB, for a page that few nodes ever serve

from unibus._util.durations import format_duration
from unibus.model.api.health import Health
from unibus.model.sizes import format_size, pluralize
from unibus.server.http.forwarding import with_tls_proxy
from unibus.server.http.operations import Auth, ResponseSpec, RouteTable
from unibus.server.http.routing import Call

_HEADERS = {
    "Content-Security-Policy": (
        "default-src 'none'; style-src 'unsafe-inline'; img-src data:; "
        "base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
    ),
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "no-referrer",
    "Cache-Control": "no-store",
}

routes = RouteTable()


@routes.add("GET", "/", ResponseSpec(200, "The page", "text/html"), auth=Auth.NONE, allow_head=True)
async def status_page(call: Call) -> web.Response:
    """View the node's health in a browser. Monitors should use `/healthz`.

    A request with `X-Forwarded-For`, which proxies add, gets only the status.
    """
    health = with_tls_proxy(await call.api.health.report(), call.request)
    if hdrs.X_FORWARDED_FOR in call.request.headers:
        status = "healthy" if health.status == "ok" else "degraded"
        page = f"<!doctype html><title>unibus</title><p>This node is {status}.</p>"
    else:
        page = render_status(health)
    return web.Response(text=page, content_type="text/html", headers=_HEADERS)


def status_redirect(prefix: str) -> web.RouteDef:
    """Return the route that adds a trailing slash to the base path, which the page's relative links need."""

    async def redirect(_request: web.Request) -> web.Response:
        return web.Response(status=308, headers={"Location": f"{prefix}/"})

    return web.get(prefix, redirect)


def render_status(health: Health) -> str:
    """Render the page as HTML."""
    return _load_template().render(health=health)


@cache
def _load_template() -> Template:
    environment = Environment(autoescape=True, undefined=StrictUndefined, trim_blocks=True, lstrip_blocks=True)
    environment.filters.update(size=format_size, pluralize=pluralize, duration=format_duration)
    return environment.from_string((files("unibus.server.http.routes") / "status.html").read_text("utf-8"))
