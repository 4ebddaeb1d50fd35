"""Serves the OpenAPI document and Swagger UI.

The document is generated on first request, to keep startup fast.
"""

import json
from collections.abc import Sequence
from functools import cache
from importlib.resources import files

from aiohttp import hdrs, web

from unibus.server.http.openapi import build_document
from unibus.server.http.operations import Auth, Operation, ResponseSpec

_PAGE = b"""<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>unibus HTTP API</title>
<link rel="icon" href="data:,">
<link rel="stylesheet" href="./docs/swagger-ui.css">
<div id="api"></div>
<script src="./docs/swagger-ui-bundle.js"></script>
<script src="./docs/init.js"></script>
</html>
"""
# "Try it out" is disabled because Swagger UI cannot sign requests, the validator because it is an external service.
_INIT_SCRIPT = (
    'SwaggerUIBundle({url: "./openapi.json", dom_id: "#api", supportedSubmitMethods: [], validatorUrl: null});'
)
_CONTENT_SECURITY_POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; "
    "base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
)


def asset_routes() -> list[web.RouteDef]:
    """Create the routes for the files that `/docs` loads. Swagger UI comes from the swagger-ui-py package."""

    async def init_script(_request: web.Request) -> web.Response:
        return web.Response(text=_INIT_SCRIPT, content_type="text/javascript")

    def asset_route(name: str) -> web.RouteDef:
        async def send(_request: web.Request) -> web.FileResponse:
            return web.FileResponse(str(files("swagger_ui") / "static" / name))

        return web.get(f"/docs/{name}", send)

    return [web.get("/docs/init.js", init_script), asset_route("swagger-ui.css"), asset_route("swagger-ui-bundle.js")]


def with_docs(operations: Sequence[Operation], version: str) -> list[Operation]:
    """Return `operations` plus the `/openapi.json` and `/docs` operations."""

    async def openapi(_request: web.Request) -> web.Response:
        """Get this OpenAPI 3.1 document."""
        return web.Response(body=document(), content_type="application/json")

    async def docs(_request: web.Request) -> web.Response:
        """Browse this API in Swagger UI."""
        headers = {
            hdrs.CONTENT_TYPE: "text/html; charset=utf-8",
            "Content-Security-Policy": _CONTENT_SECURITY_POLICY,
            "X-Content-Type-Options": "nosniff",
            "Referrer-Policy": "no-referrer",
        }
        return web.Response(body=_PAGE, headers=headers)

    document_response = ResponseSpec(200, "The OpenAPI document", "application/json")
    all_operations = [
        *operations,
        Operation("GET", "/openapi.json", openapi, Auth.NONE, [document_response], etag=True, allow_head=True),
        Operation(
            "GET", "/docs", docs, Auth.NONE, [ResponseSpec(200, "The page", "text/html")], etag=True, allow_head=True
        ),
    ]

    @cache
    def document() -> bytes:
        return json.dumps(build_document(all_operations, version)).encode()

    return all_operations
