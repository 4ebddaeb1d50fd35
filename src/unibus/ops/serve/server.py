"""Starts the components in order, reports when the server is ready, and stops them in reverse."""

import asyncio
import os
import secrets
import shutil
import socket
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial

from aiohttp import web
from yarl import URL

from unibus._errors import StartupError, UnreachableError
from unibus._machine.server_layout import BUS_PATH, INSTANCE_HEADER, INSTANCE_VARIABLE
from unibus._util import files
from unibus._util.addresses import host_port
from unibus._util.tasks import BackgroundTasks
from unibus._util.version import full_version
from unibus.apps import outbound
from unibus.apps._server import has_gateway
from unibus.apps._web import serve
from unibus.ops.serve import checks, components
from unibus.ops.serve.backups import take_backups
from unibus.ops.serve.components import Component
from unibus.ops.serve.settings import Settings
from unibus.ops.serve.spares import Spare
from unibus.ops.serve.supervisor import Log, Supervisor, log_internal_error, reap_orphans

NAME = "serve"  # the source of the server's own log lines
SPARE_COUNT = 3  # for the node, the web interface and the gateway
# In seconds.
_GATEWAY_POLL_INTERVAL = 0.5
_DOMAIN_TIMEOUT = 10.0


async def run_server(
    settings: Settings, spares: list[Spare], log: Log, on_ready: Callable[[], Awaitable[None]]
) -> None:
    """Run the server until cancelled. Do not cancel it twice.

    Args:
        settings: The server's settings, whose owner must have passed `checks.check_profiles`.
        spares: `SPARE_COUNT` processes for the components.
        log: Called with the components' warnings, and with notes about their restarts.
        on_ready: Called once each component has responded, or has failed for the first time.

    Raises:
        StartupError: A check failed, or Caddy or the node did not start. The other components are restarted instead, so
            that one component's damaged file does not stop the whole server.
    """
    caddy = checks.find_caddy()
    if settings.has_node:
        checks.check_node_settings(settings.environment)
    checks.check_writable(settings)
    with checks.lock_data(settings):
        checks.check_ports(settings)
        for line in describe_start(settings):
            log(NAME, line)
        settings = replace(settings, environment={**settings.environment, INSTANCE_VARIABLE: secrets.token_hex(8)})
        caddyfile = components.render_caddyfile(settings, has_ipv6=_has_ipv6())
        files.replace_if_changed(settings.layout.caddyfile_path, caddyfile)
        files.replace_if_changed(settings.layout.origin_path, settings.address.origin)
        try:
            await _run_components(settings, components.describe_caddy(settings, caddy), spares, log, on_ready)
        except ExceptionGroup as group:
            error: Exception = group
            while isinstance(error, ExceptionGroup):
                error = error.exceptions[0]
            raise error from None


def describe_start(settings: Settings) -> list[str]:
    """Return the first lines of the log. Call this before saving the address, to detect a changed address."""
    address = settings.address
    layout = settings.layout
    place = f"data in {layout.data_dir}" if settings.has_node else "no node, because the bus is elsewhere"
    owner = f", profile {settings.owner}" if settings.owner else ""
    lines = [f"unibus {full_version()}{owner}, {place}"]
    last_origin = files.read_text(layout.origin_path)
    if settings.owner and last_origin not in {"", address.origin}:
        lines.append(
            f"warning: the address was {last_origin}, and browsers must be paired again. "
            f"for the first, run unibus --profile {settings.owner} ui pair NAME --admin"
        )
    if not last_origin and layout.has_live_bus() and not settings.environment.get("UNIBUS_HTTP_BIND"):
        lines.append(
            "warning: the node now listens only on loopback. if clients use its own port, "
            f"set UNIBUS_HTTP_BIND=0.0.0.0:{layout.ports.node}, or move them to {address.origin}{BUS_PATH}"
        )
    if layout.has_bus() and settings.owner is None:
        lines.append("warning: the web interface has no user: get an admin's invite, and run unibus join TOKEN here")
    if shutil.which("age") is None:
        lines.append("warning: every backup will fail, because the age program is missing: run sudo apt install age")
    if address.is_behind_proxy:
        lines.append(f"point your proxy at {host_port(address.host, address.port)}")
        if not settings.trusted_proxies:
            lines.append("warning: without --trusted-proxy, all visitors share one address and its rate limits")
    return lines


async def _run_components(
    settings: Settings, caddy: Component, spares: list[Spare], log: Log, on_ready: Callable[[], Awaitable[None]]
) -> None:
    # The node's task group ends last, because the other components need the node to finish their requests.
    async with asyncio.TaskGroup() as node_tasks, asyncio.TaskGroup() as tasks:
        if os.getpid() == 1:
            tasks.create_task(_supervise(reap_orphans, "reap orphans", log))
        proxy = Supervisor(caddy, log, is_required=True)
        tasks.create_task(proxy.run())
        if settings.has_node:
            node = Supervisor(components.describe_node(settings), log, spares.pop(), is_required=True)
            node_tasks.create_task(node.run())
            await _require_start(node)
        await _require_start(proxy)
        interface = Supervisor(components.describe_interface(settings), log, spares.pop())
        gateway = Supervisor(components.describe_gateway(settings), log, spares.pop() if has_gateway() else None)
        for unused in spares:
            unused.discard()
        tasks.create_task(interface.run())
        tasks.create_task(_run_gateway(gateway, settings.layout.ports.gateway))
        starting = [interface, gateway] if has_gateway() else [interface]
        await asyncio.wait([app.first_start for app in starting])
        failed = [app.component.name for app in starting if app.first_start.result()]
        state = f"running without the {' and the '.join(failed)}" if failed else "ready"
        log(NAME, f"{state} at {settings.address.origin}")
        await on_ready()
        tasks.create_task(_supervise(partial(take_backups, settings, partial(log, "backup")), "backups", log))
        if settings.address.domain and (problem := await _check_domain(settings)):
            log(NAME, f"warning: {problem}; for a certificate, it must lead here on TCP ports 80 and 443")


async def _supervise(run: Callable[[], Awaitable[None]], name: str, log: Log) -> None:
    """Keep a task running, whose failure is no reason to stop the server."""
    await BackgroundTasks(partial(log_internal_error, log, NAME)).supervise(run, name)


async def _require_start(supervisor: Supervisor) -> None:
    outcome = await asyncio.shield(supervisor.first_start)
    if outcome:
        raise StartupError(f"the server cannot start, because its {supervisor.component.name} {outcome}: see above")


async def _run_gateway(gateway: Supervisor, port: int) -> None:
    if not has_gateway():
        await _wait_for_gateway(port)
    await gateway.run()


async def _wait_for_gateway(port: int) -> None:
    """Answer senders with 404 until the gateway is set up.

    Otherwise Caddy would respond with 503, which tells senders to retry although nothing is down.
    """

    async def refuse(request: web.Request) -> web.Response:
        if has_gateway():
            if request.path == "/v1/health" and request.transport:
                request.transport.abort()  # any response would tell `/readyz` that the gateway already runs
            return web.Response(status=503, text="the gateway is starting: try again\n")
        return web.Response(status=404, text="this server has no gateway: see Status in its web interface\n")

    app = web.Application()
    app.router.add_route("*", "/{path:.*}", refuse)
    async with serve(app, port=port, keep_alive=False, bind_advice="stop the program that uses it"):
        while not has_gateway():  # noqa: ASYNC110 - another process creates it
            await asyncio.sleep(_GATEWAY_POLL_INTERVAL)


async def _check_domain(settings: Settings) -> str:
    """Return why the domain does not seem to lead to this server, or "" if it does.

    Behind NAT, comparing addresses proves nothing, so this sends a request to the domain.
    """
    domain = settings.address.domain
    url = URL(f"http://{domain}:{settings.layout.ports.http}/")
    try:
        async with outbound.request("GET", url, timeout=_DOMAIN_TIMEOUT) as response:
            is_here = response.headers.get(INSTANCE_HEADER) == settings.environment[INSTANCE_VARIABLE]
    except UnreachableError as error:
        return f"{domain} cannot be reached from this machine ({error.message})"
    return "" if is_here else f"{domain} seems to point to another server, or a proxy has refused the request"


def _has_ipv6() -> bool:
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        return False
    return True
