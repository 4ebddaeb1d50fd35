"""Assembles and runs the gateway."""

import asyncio
import json
import logging
import re
import signal
import ssl
import sys
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, aclosing, asynccontextmanager, suppress
from dataclasses import dataclass
from functools import partial
from http import HTTPStatus

from aiohttp import web
from aiohttp.typedefs import Handler
from yarl import URL

from unibus import Client
from unibus._errors import StartupError
from unibus._machine.sd_notify import feed_watchdog
from unibus._machine.server_layout import SHADOWED_ROOMS, ServerLayout
from unibus._util.addresses import connect_host
from unibus._util.tasks import BackgroundTasks, log_internal_errors
from unibus._util.tls import switch_context
from unibus.apps._public_address import probe_address
from unibus.apps._sources.check_state import CheckFiles
from unibus.apps._sources.status import StatusFile
from unibus.apps._sources.tokens import TokenStore
from unibus.apps._web import error_middleware, serve, wait_for_stop
from unibus.apps.gateway.access import AccessControl
from unibus.apps.gateway.activity import ActivityLog
from unibus.apps.gateway.budgets import Budgets
from unibus.apps.gateway.bus import Bus
from unibus.apps.gateway.checks import TokenChecks
from unibus.apps.gateway.health import HealthMonitor
from unibus.apps.gateway.outages import OutageDetector
from unibus.apps.gateway.overruns import OverrunAlerts
from unibus.apps.gateway.publisher import Publisher
from unibus.apps.gateway.revocations import resolve_revoked
from unibus.apps.gateway.routes.account import account_routes, explain_unsupported
from unibus.apps.gateway.routes.ask import AskRoutes
from unibus.apps.gateway.routes.jobs import JobRoutes
from unibus.apps.gateway.routes.ping import PingRoutes
from unibus.apps.gateway.routes.publish import PublishRoutes
from unibus.apps.gateway.routes.request import PUBLIC_URL
from unibus.apps.gateway.routes.source_test import source_test_route
from unibus.apps.gateway.routes.subscribe import SubscribeRoutes
from unibus.errors import QuotaExceededError, RollbackError, UnavailableError, UnknownUserError

_NTFY_CODES = {401: 40101, 403: 40301, 404: 40401, 413: 41301, 429: 42901}  # others are the status and 00
_EMPTY_SEQUENCE_ID = re.compile(r"/+[^/]+//+(clear|read|delete)/*")  # its plain form would publish an alert
_ACTIVITY = web.AppKey("activity", ActivityLog)
_HEALTH = web.AppKey("health", HealthMonitor)
_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class GatewayOptions:
    """The gateway's settings.

    Attributes:
        timeout: Seconds that a request waits for the bus.
        rate: Requests per second and token, or 0 for no limit.
        public_url: The URL that clients use, if requests do not show it.
        in_server: Whether it is part of a whole server, whose origin is `public_url`.
    """

    connect: Callable[[], AbstractAsyncContextManager[Client]]
    tokens: TokenStore
    status: StatusFile
    checks: CheckFiles
    timeout: float
    max_upload_bytes: int
    rate: float
    public_url: URL | None
    in_server: bool = False


async def run_gateway(
    options: GatewayOptions,
    host: str,
    port: int,
    load_tls: Callable[[], ssl.SSLContext | None],
    on_ready: Callable[[str], None],
) -> None:
    """Serve until SIGTERM or SIGINT, and call `load_tls` again on SIGHUP. `on_ready` is called with the URL."""
    loop = asyncio.get_running_loop()
    tls = load_tls()

    def reload_certificate() -> None:
        try:
            if tls and (renewed := load_tls()):
                switch_context(tls, renewed)
            _log.warning("certificate renewed" if tls else "nothing to renew: there is no certificate")
        except StartupError as error:
            _log.warning("certificate not renewed: %s", error.message)

    if sys.platform != "win32":
        loop.add_signal_handler(signal.SIGHUP, reload_certificate)
    if options.in_server:
        _report_shadowed_rooms(options.tokens)
    async with listen(options, host, port, tls) as url:
        loop.call_soon(on_ready, str(url))  # deferred until the other signal handlers are installed
        await wait_for_stop()


@asynccontextmanager
async def listen(
    options: GatewayOptions, host: str = "127.0.0.1", port: int = 0, tls: ssl.SSLContext | None = None
) -> AsyncIterator[URL]:
    """Serve for the duration of the block, and save the address at which `LocalGateway` reaches the gateway."""
    app = create_app(options)
    async with serve(app, host, port, tls=tls) as url:
        local_url = url.with_host(connect_host(host))
        await app[_ACTIVITY].record_start(str(local_url), in_server=options.in_server)
        yield url


def _report_shadowed_rooms(tokens: TokenStore) -> None:
    for token in tokens.list():
        rooms = token.read | token.write
        for name in SHADOWED_ROOMS.intersection(rooms):
            _log.warning(
                "token %r cannot rely on /%s, which this server uses itself: give its client the room's id, /%s",
                token.name,
                name,
                rooms[name],
            )


def create_app(options: GatewayOptions) -> web.Application:
    """Create the gateway. It starts even if the bus is unreachable or has revoked it."""
    tasks = BackgroundTasks(log_internal_errors(_log))
    bus = Bus(options.connect, options.timeout)
    access = AccessControl(options.tokens, options.rate, bus)
    overruns = OverrunAlerts(bus, options.tokens, options.status)
    budgets = Budgets(overruns)
    publisher = Publisher(bus, budgets)
    server_origin = str(options.public_url.origin()) if options.in_server and options.public_url else None
    health = HealthMonitor(bus, options.tokens, options.status, tasks, server_origin)
    activity = ActivityLog(options.status, options.tokens)
    outages = OutageDetector(activity, health.can_deliver, partial(_is_reachable, server_origin))
    token_checks = TokenChecks(bus, options.tokens, options.checks, activity, outages, budgets, tasks)

    async def lifespan(_app: web.Application) -> AsyncIterator[None]:
        async with aclosing(bus):
            with suppress(UnavailableError, RollbackError, UnknownUserError):  # the health check reports these
                await bus.client()
            tasks.supervise(health.run, "health checks")
            tasks.supervise(activity.run, "save activity")
            tasks.supervise(token_checks.run, "watch deadlines")
            tasks.supervise(overruns.run, "alerts about budgets")
            tasks.supervise(partial(resolve_revoked, bus, options.tokens), "resolve revoked alerts")
            tasks.supervise(feed_watchdog, "watchdog")
            yield
            await tasks.close()
            await token_checks.save()
            await outages.save()

    app = web.Application(middlewares=[_ignore_extra_slashes, _format_errors])
    app[_ACTIVITY] = activity
    app[_HEALTH] = health
    if options.public_url is not None:
        app[PUBLIC_URL] = options.public_url
    app.cleanup_ctx.append(lifespan)
    app.on_response_prepare.append(_allow_any_origin)
    app.add_routes(health.routes())
    app.add_routes(AskRoutes(access, bus, budgets).routes())
    app.add_routes(JobRoutes(access, bus, publisher).routes())
    app.add_routes(PingRoutes(access, token_checks).routes())
    app.add_routes([source_test_route(access, options.tokens, bus)])
    app.add_routes(account_routes(access))
    app.add_routes(PublishRoutes(access, publisher, token_checks, options.max_upload_bytes).routes())
    app.add_routes(SubscribeRoutes(access, bus, options.max_upload_bytes).routes())
    app.router.add_route("*", "/{path:.*}", explain_unsupported)
    return app


async def _is_reachable(server_origin: str | None) -> bool:
    """Return False if this is part of a whole server whose public address has stopped working."""
    if server_origin is None:
        return True
    result = await probe_address(server_origin, ServerLayout.load())
    return result.state != "fails"


async def _allow_any_origin(_request: web.Request, response: web.StreamResponse) -> None:
    response.headers["Access-Control-Allow-Origin"] = "*"  # safe, because browsers never attach a token by themselves


@web.middleware
async def _ignore_extra_slashes(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Serve a path with a final or doubled slash as its plain form. Most senders do not follow a redirect."""
    path = request.rel_url.raw_path
    plain = "/" + "/".join(filter(None, path.split("/")))
    if plain == path or not path.startswith("/") or _EMPTY_SEQUENCE_ID.fullmatch(path):
        return await handler(request)
    url = URL.build(path=plain, query_string=request.rel_url.raw_query_string, encoded=True)
    plain_request = request.clone(rel_url=url)
    match = await request.app.router.resolve(plain_request)
    match.add_app(request.app)
    plain_request._match_info = match  # noqa: SLF001 - aiohttp has no public way to route a request again
    return await _format_errors(plain_request, match.handler)


@web.middleware
async def _format_errors(request: web.Request, handler: Handler) -> web.StreamResponse:
    def respond(status: int, code: str, message: str) -> web.Response:
        if code == QuotaExceededError.code:
            status = 503  # the quota is the gateway's, not the sender's, and senders do not retry a 413
        request.app[_HEALTH].record_refusal(request, status, message)
        if request.path.endswith("/message"):
            body = {"error": HTTPStatus(status).phrase, "errorCode": status, "errorDescription": message}
        else:  # some ntfy clients fail on any further member
            body = {"code": _NTFY_CODES.get(status, status * 100), "http": status, "error": message}
        response = web.json_response(text=json.dumps(body) + "\n", status=status)
        if status == HTTPStatus.TOO_MANY_REQUESTS:
            response.force_close()
        return response

    return await error_middleware(request, handler, respond)
