"""HTTP plumbing for the local servers: startup and shutdown, error responses and server-sent events."""

import asyncio
import json
import logging
import signal
import ssl
import sys
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import asynccontextmanager, closing, suppress
from dataclasses import dataclass
from functools import partial
from typing import cast
from weakref import WeakSet

from aiohttp import web
from aiohttp.typedefs import Handler
from pydantic import ValidationError
from yarl import URL

from unibus._errors import StartupError, describe_errno, http_status
from unibus.errors import InvalidInputError, RollbackError, UnavailableError, UnibusError

KEEPALIVE_INTERVAL = 15.0  # seconds
SHUTDOWN_TIMEOUT = 5.0  # seconds that requests in flight get to finish
_STREAM_TASKS = web.AppKey("stream_tasks", WeakSet[asyncio.Task[object]])
_log = logging.getLogger(__name__)


@asynccontextmanager
async def serve(
    app: web.Application,
    host: str = "127.0.0.1",
    port: int = 0,
    *,
    tls: ssl.SSLContext | None = None,
    protocol: Callable[[web.Server], asyncio.Protocol] | None = None,
) -> AsyncIterator[URL]:
    """Serve `app` for the duration of the block and yield its URL. Port 0 picks a free port.

    A handler is cancelled when its client disconnects. There is no access log, because URLs may contain tokens.
    `protocol` creates connections in place of aiohttp, and then also performs their TLS handshakes.

    Raises:
        StartupError: The address cannot be bound.
    """
    app[_STREAM_TASKS] = WeakSet()
    app.on_shutdown.append(_cancel_streams)
    runner = web.AppRunner(app, access_log=None, handler_cancellation=True, shutdown_timeout=SHUTDOWN_TIMEOUT)
    await runner.setup()
    try:
        server = cast("web.Server", runner.server)
        factory, context = (server, tls) if protocol is None else (partial(protocol, server), None)
        try:
            listener = await asyncio.get_running_loop().create_server(factory, host, port, ssl=context, backlog=128)
        except OSError as error:
            raise StartupError(
                f"cannot listen on {host} port {port}: {describe_errno(error)}; choose another address or --port"
            ) from error
        with closing(listener):
            yield URL.build(scheme="https" if tls else "http", host=host, port=listener.sockets[0].getsockname()[1])
    finally:
        await runner.cleanup()


def cancel_on_shutdown(request: web.Request) -> None:
    """Mark the current handler as endless, so that the server does not wait for it when it stops."""
    if (task := asyncio.current_task()) and _STREAM_TASKS in request.config_dict:
        request.config_dict[_STREAM_TASKS].add(task)


async def _cancel_streams(app: web.Application) -> None:
    for task in app[_STREAM_TASKS]:
        task.cancel()


async def wait_for_stop(stop: asyncio.Event | None = None) -> None:
    """Wait for SIGTERM or SIGINT, or until `stop` is set."""
    loop, stop = asyncio.get_running_loop(), stop or asyncio.Event()
    signals = () if sys.platform == "win32" else (signal.SIGTERM, signal.SIGINT)  # there, Ctrl-C cancels the task
    for number in signals:
        loop.add_signal_handler(number, stop.set)
    try:
        await stop.wait()
    finally:
        for number in signals:
            loop.remove_signal_handler(number)


def error_response(status: int, code: str, message: str) -> web.Response:
    """Build an error response in the format of `unibus --json`: `{"error": code, "message": text}`."""
    return web.json_response(text=json.dumps({"error": code, "message": message}) + "\n", status=status)


def describe_validation_error(error: ValidationError) -> str:
    """Describe the first problem in one line, without repeating the input."""
    first = error.errors()[0]
    field = ".".join(map(str, first["loc"]))
    return f"{field}: {first['msg']}" if field else first["msg"]


@web.middleware
async def error_middleware(
    request: web.Request, handler: Handler, respond: Callable[[int, str, str], web.Response] = error_response
) -> web.StreamResponse:
    """Turn unibus, pydantic and aiohttp errors into a response. `respond` is called like `error_response`."""
    try:
        return await handler(request)
    except Exception as error:
        if request.writer.output_size:
            # The status is already sent. Only a broken connection tells the client that the body is incomplete.
            _log.warning("response aborted: %s", error)
            if request.transport is not None:
                request.transport.abort()
            return web.Response(status=500)
        if isinstance(error, UnibusError):
            status = http_status(error)
            if status == 500 and isinstance(error, UnavailableError):  # it arose here, so it has no status of its own
                status = 503
            if isinstance(error, RollbackError):
                _log.warning("%s", error.message)
                status = 503  # callers should retry, because the request succeeds once the rollback is accepted
            return respond(status, error.code, error.message)
        if isinstance(error, ValidationError):
            return respond(400, InvalidInputError.code, describe_validation_error(error))
        if isinstance(error, web.RequestPayloadError):
            return respond(400, InvalidInputError.code, "the body does not match its declared encoding")
        if isinstance(error, web.HTTPError):
            response = respond(error.status, error.reason.lower().replace(" ", "-"), error.text or error.reason)
            response.headers.extend((name, value) for name, value in error.headers.items() if name != "Content-Type")
            return response
        raise


@dataclass(frozen=True, slots=True)
class ServerSentEvent:
    """One event. `data` is sent as JSON; `event` and `id` must not contain line breaks."""

    data: object
    event: str | None = None
    id: str | None = None

    def encode(self) -> bytes:
        """Return the event in the `text/event-stream` format."""
        fields = {"event": self.event, "id": self.id, "data": json.dumps(self.data)}
        return "".join(f"{name}: {value}\n" for name, value in fields.items() if value is not None).encode() + b"\n"


async def stream_events(request: web.Request, events: AsyncGenerator[ServerSentEvent, None]) -> web.StreamResponse:
    """Stream `events` until they end, the client disconnects or the server stops.

    A `UnibusError` ends the stream with an event named `error`.
    """
    response = web.StreamResponse(
        headers={"Content-Type": "text/event-stream", "Cache-Control": "no-store", "X-Accel-Buffering": "no"}
    )
    await response.prepare(request)
    cancel_on_shutdown(request)
    keepalive = asyncio.create_task(_send_keepalives(response))
    with suppress(ConnectionError):
        try:
            async for event in events:
                await response.write(event.encode())
        except UnibusError as error:
            await response.write(ServerSentEvent({"error": error.code, "message": error.message}, "error").encode())
        finally:
            keepalive.cancel()
            await events.aclose()
    return response


async def _send_keepalives(response: web.StreamResponse) -> None:
    with suppress(ConnectionError):
        while True:
            await response.write(b": keepalive\n\n")
            await asyncio.sleep(KEEPALIVE_INTERVAL)
