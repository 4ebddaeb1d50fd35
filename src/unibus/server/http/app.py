"""Builds the aiohttp application: routes, middlewares and common response headers."""

from collections.abc import Iterable

from aiohttp import HttpVersion11, hdrs, web
from aiohttp.typedefs import Handler, Middleware

from unibus.server.http.nonces import HEADER, ServerNonces

UNSUPPORTED_EXPECTATION = "the only supported Expect value is 100-continue"
_NONCES = web.AppKey("nonces", ServerNonces)


def create_app(routes: Iterable[web.RouteDef], errors: Middleware, nonces: ServerNonces) -> web.Application:
    """Create the control plane's application.

    Args:
        routes: The routes to serve.
        errors: The middleware that converts errors to responses; see `problems.error_middleware`.
        nonces: Source of the server nonce that every response carries.
    """
    app = web.Application(middlewares=[errors, _expect_middleware])
    app[_NONCES] = nonces
    app.on_response_prepare.append(_on_response_prepare)
    app.add_routes(
        web.route(entry.method, entry.path, entry.handler, expect_handler=_defer_expect, **entry.kwargs)
        for entry in routes
    )
    return app


def set_common_headers(app: web.Application, response: web.StreamResponse) -> None:
    """Set the headers that every response of `app` has."""
    response.headers[hdrs.SERVER] = "unibus"  # the default reveals the aiohttp and Python versions
    response.headers[HEADER] = app[_NONCES].current()


async def _on_response_prepare(request: web.Request, response: web.StreamResponse) -> None:
    set_common_headers(request.app, response)


async def _defer_expect(_request: web.Request) -> None:
    """Leave `Expect` to the middleware: aiohttp's expect handlers run before rate limits apply."""


@web.middleware
async def _expect_middleware(request: web.Request, handler: Handler) -> web.StreamResponse:
    expectation = request.headers.get(hdrs.EXPECT)
    # For a request without a route, aiohttp's default expect handler has already run.
    if expectation is not None and request.match_info.http_exception is None:
        if expectation.lower() != "100-continue":
            raise web.HTTPExpectationFailed(text=UNSUPPORTED_EXPECTATION)
        if request.version == HttpVersion11 and request.transport is not None:
            request.transport.write(b"HTTP/1.1 100 Continue\r\n\r\n")
    return await handler(request)
