"""The command line's log."""

import io
import logging
from contextlib import redirect_stderr

import pytest
from aiohttp import ClientSession, ClientTimeout, web

from unibus.apps._web import serve
from unibus.cli.log_handler import configure_logging


async def test_a_request_is_answered_while_the_log_cannot_be_written(monkeypatch: pytest.MonkeyPatch) -> None:
    async def respond(_request: web.Request) -> web.Response:
        logging.getLogger("unibus").warning("the disk is full")
        return web.Response(status=507)

    app = web.Application()
    app.router.add_get("/", respond)
    full_disk = io.TextIOWrapper(io.FileIO("/dev/full", "w"), encoding="utf-8", write_through=True)
    with full_disk, redirect_stderr(full_disk), monkeypatch.context() as patch:
        patch.setattr(logging.root, "handlers", [])
        patch.setattr(logging.getLogger("unibus.client.devices"), "filters", [])
        configure_logging()
        async with serve(app) as url, ClientSession(timeout=ClientTimeout(20)) as http, http.get(url) as response:
            assert response.status == 507
