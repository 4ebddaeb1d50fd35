"""Serves the interface on loopback, to the one browser that has this launch's token.

The token is never put in a cookie, which browsers send to every port of a host, or on a command line, which other
local users can read. It reaches the page in a URL fragment and comes back only in the Authorization header.
"""

import base64
import hashlib
import html
import secrets
import tempfile
import threading
import webbrowser
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager
from copy import copy
from dataclasses import replace
from functools import cache, partial
from pathlib import Path

from aiohttp import web
from aiohttp.typedefs import Handler, Middleware
from yarl import URL

from unibus import Profile
from unibus._errors import StartupError
from unibus._machine.sd_notify import feed_watchdog
from unibus._machine.server_layout import ROOT, ServerLayout
from unibus._util import files
from unibus._util.tasks import cancel_tasks
from unibus.apps._json_file import new_secret
from unibus.apps._setup_link import find_owner
from unibus.apps._web import error_middleware, mark_authenticated, serve
from unibus.apps.pager.desktop import notify_desktop
from unibus.apps.pager.phones.pairing import Pairings
from unibus.apps.pager.phones.webpush import PushSender
from unibus.apps.pager.pinger import ping_monitor
from unibus.apps.ui.launch import Launch
from unibus.apps.ui.public.access import PublicAccess, PublicGuard, PublicOptions
from unibus.apps.ui.public.first_run import FirstRun
from unibus.apps.ui.public.hosting import Host
from unibus.apps.ui.public.server_health import ServerHealth
from unibus.apps.ui.routes import routes
from unibus.apps.ui.routes.table import BROWSER, LAUNCH, ON_STOP, PUBLIC_ORIGIN, SESSION, TAKE_TOKEN
from unibus.apps.ui.session.account import Account
from unibus.apps.ui.session.session import Session
from unibus.apps.ui.wording import describe_error
from unibus.errors import UnibusError, VerificationError

HOST = "127.0.0.1"  # not localhost, which may resolve to another user's listener on ::1
STATIC = Path(__file__).parent / "static"
_STATIC_FILES = {path.relative_to(STATIC).as_posix(): path for path in STATIC.rglob("*") if path.is_file()}


def _data_url(svg: Path) -> str:
    return f"data:image/svg+xml;base64,{base64.b64encode(svg.read_bytes()).decode()}"


# Images are inlined. One that an open page fetched later could come from another program on this port, which could
# redirect the request to a script's URL and so plant its own code in the browser's cache.
_LOGO = _data_url(STATIC / "logo.svg")
_ICONS = sorted(STATIC.glob("vendor/lucide/*.svg"))
_IMAGES_CSS = f".logo {{ background-image: url({_LOGO}) }}\n" + "".join(
    f'[data-icon="{path.stem}"] {{ mask-image: url({_data_url(path)}) }}\n' for path in _ICONS
)
_INDEX = (STATIC / "index.html").read_text("utf-8").replace("/static/logo.svg", _LOGO)
_IMPORT_MAP = _INDEX.partition('<script type="importmap">')[2].partition("</script>")[0]
_IMPORT_MAP_HASH = base64.b64encode(hashlib.sha256(_IMPORT_MAP.encode()).digest()).decode()
_HEADERS = {
    "Content-Security-Policy": (
        f"default-src 'none'; script-src 'self' 'sha256-{_IMPORT_MAP_HASH}'; style-src 'self'; font-src 'self'; "
        "img-src blob: data:; connect-src 'self'; worker-src 'none'; base-uri 'none'; form-action 'none'; "
        "frame-ancestors 'none'"
    ),
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "same-origin",
    "X-Content-Type-Options": "nosniff",
    "X-DNS-Prefetch-Control": "off",
}
# No other program can take the public origin, so its page may have a service worker, and fetch its icon.
_PUBLIC_INDEX = _INDEX.replace("<html ", "<html data-paired ").replace(
    "<title>",
    '<link rel="manifest" href="/static/manifest.json"><link rel="apple-touch-icon" href="/static/icon.png"><title>',
)
_PUBLIC_HEADERS = _HEADERS | {
    "Content-Security-Policy": _HEADERS["Content-Security-Policy"]
    .replace("worker-src 'none'", "worker-src 'self'; manifest-src 'self'")
    .replace("img-src", "img-src 'self'"),
    "Service-Worker-Allowed": "/",
    "Strict-Transport-Security": "max-age=31536000",
}


@asynccontextmanager
async def serve_ui(
    account: Account,
    port: int = 0,
    resume_key: str | None = None,
    on_stop: Callable[[], None] = lambda: None,
    public: PublicOptions | None = None,
    ping_url: str | None = None,
    *,
    is_port_fixed: bool = False,
) -> AsyncIterator[str]:
    """Serve the interface for the duration of the block, and yield its secret link.

    Pages that are still open from a launch with the same port and `resume_key` continue with this one. `on_stop` is
    called when `unibus ui --stop` asks the caller to leave the block. With `public`, it also serves paired browsers.
    `ping_url` is requested every minute while alerts can arrive. Unless `is_port_fixed`, pages say that they cannot
    continue after this launch.
    """
    launch = Launch(resume_key or new_secret())
    session = Session(account, server_origin=public.origin if public and public.in_server else None)
    index = _INDEX.replace("<html ", "<html data-fixed-port ") if is_port_fixed else _INDEX
    app = _create_app(_guard(launch.token, session), index, _HEADERS)
    app[LAUNCH] = launch
    app[ON_STOP] = on_stop
    app.router.add_get("/api/launch", _prove_launch, name="launch")
    app.add_routes(routes)
    tasks = session.tasks
    running = tasks.supervise(session.run, "session")
    if session.probes:
        tasks.supervise(partial(session.probes.run, session.refresh_outage), "self-test")
    tasks.supervise(feed_watchdog, "watchdog")
    try:
        async with AsyncExitStack() as stack:
            guard = None
            if public:
                app[PUBLIC_ORIGIN] = public.origin
                guard = await stack.enter_async_context(_serve_public(session, public))
            if ping_url:
                pings = partial(ping_monitor, URL(ping_url), session, lambda: guard is None or guard.pushes_work())
                stack.push_async_callback(cancel_tasks, tasks.supervise(pings, "pings"))
            url = await stack.enter_async_context(serve(app, HOST, port))
            yield await stack.enter_async_context(_notifying_desktop(session, launch.link(f"http://{HOST}:{url.port}")))
    finally:
        await cancel_tasks(running)  # first, because a second cancellation of its tasks would abort the last save
        await tasks.close()
        await account.cancel_linking()


@asynccontextmanager
async def _notifying_desktop(session: Session, link: str) -> AsyncIterator[str]:
    @cache
    def create_directory() -> Path:  # not at the start, which must work on a full disk
        return Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="unibus-ui-")))

    def open_route(route: str) -> None:
        page = write_redirect(f"{link}&route={route.removeprefix('#')}", create_directory())
        threading.Thread(target=webbrowser.open, args=[page], daemon=True).start()  # some browsers block

    with ExitStack() as stack:
        notify = partial(notify_desktop, session, session.local_outlet, open_route)
        task = session.tasks.supervise(notify, "desktop notifications")
        try:
            yield link
        finally:
            await cancel_tasks(task)


@asynccontextmanager
async def _serve_public(session: Session, options: PublicOptions) -> AsyncIterator[PublicGuard]:
    profile = session.account.profile
    if profile is None and options.in_server:
        profile = replace(find_owner(session.account.name), url=ServerLayout.load().node_url)  # the first run saves it
    if profile is None:
        raise StartupError("--public-url needs a profile that is on a bus: run unibus join")
    pairings = Pairings(profile)
    sender = PushSender(pairings.publish(options.origin), options.origin, options.push_services)
    access = PublicAccess(session, pairings, sender)
    host = Host(session, profile, options)
    guard = PublicGuard(access, host.users, options.origin)
    index = _PUBLIC_INDEX.replace("<html ", "<html data-hosting ") if options.host_users else _PUBLIC_INDEX
    command = _describe_command(profile, in_server=options.in_server)
    index = index.replace("<html ", f'<html data-command="{html.escape(command)}" ')
    app = _create_app(guard.check, index, _PUBLIC_HEADERS)
    app[PUBLIC_ORIGIN] = options.origin
    app.add_routes(guard.routes())
    async with sender.running(), AsyncExitStack() as stack:
        if options.in_server:
            app.add_routes(ServerHealth(session, guard.pushes_work).routes())
            first_run = FirstRun(session, profile, ServerLayout.load(), options.origin)
            app.add_routes(first_run.routes())
            app.middlewares.append(first_run.close_when_used)
            stack.push_async_callback(cancel_tasks, session.tasks.supervise(first_run.wait_for_profile, "first run"))
        if options.host_users:
            app[TAKE_TOKEN] = host.take_token
            app.add_routes(host.routes())
            await stack.enter_async_context(host.running())  # before the listener, which would refuse their cookies
        # With one request on each connection, no proxy can mix up two clients, however it parses them.
        listener = serve(app, HOST, options.port, keep_alive=False, bind_advice="choose another --public-port")
        await stack.enter_async_context(listener)
        stack.push_async_callback(cancel_tasks, session.tasks.supervise(access.run, "paired browsers"))
        yield guard


def _describe_command(profile: Profile, *, in_server: bool) -> str:
    """Return what to type on this machine to run `unibus` with this profile. Strangers can read the result."""
    program = "unibus"
    if in_server:
        layout = ServerLayout.load()
        if layout.in_compose:
            program = f"docker compose exec unibus {program}"
        elif layout.in_container:  # a container cannot learn its name, and its id changes with each upgrade
            program = f"docker exec unibus {program}"
        elif (layout.root / "current").exists():  # a service's release, which need not be on the PATH
            program = f"~/{ROOT}/current/bin/unibus"
    return f"{program} --profile {profile.name}"


def _create_app(guard: Middleware, index: str, headers: dict[str, str]) -> web.Application:
    """Create an application that has the page's files, and no API yet."""

    async def get_index(_request: web.Request) -> web.Response:
        return web.Response(text=index, content_type="text/html")

    async def add_headers(request: web.Request, response: web.StreamResponse) -> None:
        response.headers.update(headers)
        response.headers["Cache-Control"] = "no-cache" if _is_public(request) else "no-store"

    app = web.Application(middlewares=[error_middleware, guard, _word_errors, _report_verification_errors])
    app.router.add_get("/", get_index, name="index")
    app.router.add_get("/images.css", _get_images, name="images")
    app.router.add_get("/static/{name:.+}", _get_static_file, name="static")
    app.on_response_prepare.append(add_headers)
    return app


def write_redirect(link: str, directory: Path) -> str:
    """Write a private page that redirects to `link`, and return its URL, which is safe on a command line."""
    path = directory / "open.html"
    files.replace(path, f'<!doctype html><meta http-equiv="refresh" content="0;url={link}">'.encode())
    return path.as_uri()


def _is_public(request: web.Request) -> bool:
    return request.match_info.route.name in {"index", "images", "static", "launch"}


def _guard(token: str, session: Session) -> Middleware:
    expected = f"Bearer {token}".encode()

    @web.middleware
    async def guard(request: web.Request, handler: Handler) -> web.StreamResponse:
        host = f"{HOST}:{request.get_extra_info('sockname', (HOST, 0))[1]}"
        origin = f"http://{host}"
        if request.headers.get("Host") != host or request.headers.get("Origin", origin) != origin:
            raise web.HTTPForbidden(text=f"this server answers only its own page at {origin}")
        credentials = request.headers.get("Authorization", "").encode(errors="replace")
        if secrets.compare_digest(credentials, expected):
            mark_authenticated(request)
            request[SESSION] = session
        elif not _is_public(request):
            raise web.HTTPUnauthorized(text="open the link that unibus ui printed")
        return await handler(request)

    return guard


@web.middleware
async def _word_errors(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Give errors the page's wording. `hosting` does that for hosted users, also before they have a session."""
    try:
        return await handler(request)
    except UnibusError as error:
        if SESSION not in request or request[SESSION].hosted:
            raise
        worded = copy(error)  # the client may raise the original again
        worded.args = (describe_error(error, "phone" if BROWSER in request else "local"),)
        raise worded from error


@web.middleware
async def _report_verification_errors(request: web.Request, handler: Handler) -> web.StreamResponse:
    try:
        return await handler(request)
    except VerificationError as error:
        if SESSION in request:
            request[SESSION].warnings.report(error)
            request[SESSION].changes.notify()
        raise


async def _get_static_file(request: web.Request) -> web.FileResponse:
    if (path := _STATIC_FILES.get(request.match_info["name"])) is None:  # a stranger's path never reaches the disk
        raise web.HTTPNotFound
    return web.FileResponse(path)


async def _get_images(_request: web.Request) -> web.Response:
    return web.Response(text=_IMAGES_CSS, content_type="text/css")


async def _prove_launch(request: web.Request) -> web.Response:
    launch = request.app[LAUNCH]
    proof = launch.prove(f"http://{request.host}", request.query.get("nonce", ""))  # the guard has checked the host
    return web.json_response(proof.model_dump())
