"""An HTTP proxy that observes blob uploads and can reject parallel parts."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from io import BytesIO

import aiohttp
from aiohttp import web
from yarl import URL

from unibus._errors import UploadConflictError, http_status
from unibus.model.api.problem import to_problem

_HOP_HEADERS = {"content-length", "transfer-encoding", "connection", "date", "server"}


class UploadProxy:
    """Forwards requests to `target`. Without `allow_parallel`, it rejects a part while another is in flight.

    Attributes:
        acked_offset: The end of the last part that the node acknowledged.
        on_ack: Awaited before an acknowledgement is forwarded, with the number of other parts in flight.
    """

    def __init__(self, target: str, *, allow_parallel: bool = True) -> None:
        self._target = target
        self._allow_parallel = allow_parallel
        self.on_ack: Callable[[int], Awaitable[None]] | None = None
        self.in_flight = self.max_in_flight = self.rejected = self.acked_offset = 0
        self.url = ""

    async def serve(self, request: web.Request, session: aiohttp.ClientSession) -> web.StreamResponse:
        """Forward or reject a request. Disconnect the client if the node is unreachable."""
        is_part = request.method == "PATCH"
        if is_part and self.in_flight and not self._allow_parallel:
            self.rejected += 1
            error = UploadConflictError("another request has taken over this upload", offset=self.acked_offset)
            return web.json_response(
                to_problem(error), status=http_status(error), content_type="application/problem+json"
            )
        self.in_flight += is_part
        self.max_in_flight = max(self.max_in_flight, self.in_flight)
        try:
            return await self._forward(request, session, is_part=is_part)
        except aiohttp.ClientError, OSError:
            if request.transport is not None:
                request.transport.abort()
            return web.Response(status=502)
        finally:
            self.in_flight -= is_part

    async def _forward(self, request: web.Request, session: aiohttp.ClientSession, *, is_part: bool) -> web.Response:
        body = await request.read()
        url = URL(self._target + request.raw_path, encoded=True)
        async with session.request(
            request.method, url, data=BytesIO(body) if body else None, headers=request.headers
        ) as response:
            response_body = await response.read()
        if is_part and response.status < 300:
            self.acked_offset = max(self.acked_offset, int(request.query["offset"]) + len(body))
            if self.on_ack is not None:
                await self.on_ack(self.in_flight - 1)
        headers = {name: value for name, value in response.headers.items() if name.lower() not in _HOP_HEADERS}
        return web.Response(status=response.status, body=response_body, headers=headers)


@asynccontextmanager
async def upload_proxy(target: str, *, allow_parallel: bool = True) -> AsyncIterator[UploadProxy]:
    """Run an `UploadProxy` on a free port."""
    proxy = UploadProxy(target, allow_parallel=allow_parallel)
    async with aiohttp.ClientSession() as session:

        async def serve(request: web.BaseRequest) -> web.StreamResponse:
            assert isinstance(request, web.Request)
            return await proxy.serve(request, session)

        app = web.Application(client_max_size=2**25)
        app.router.add_route("*", "/{path:.*}", serve)
        runner = web.AppRunner(app, shutdown_timeout=1.0)
        await runner.setup()
        try:
            site = web.TCPSite(runner, "127.0.0.1", 0)
            await site.start()
            proxy.url = f"http://127.0.0.1:{runner.addresses[0][1]}"
            yield proxy
        finally:
            await runner.cleanup()
            await asyncio.sleep(0)  # closed transports release their sockets in the next loop iteration
