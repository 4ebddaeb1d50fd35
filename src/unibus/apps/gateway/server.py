"""The gateway's HTTP handlers.

Every handler checks the token before it reads the body. A 200 means that the bus has stored the message.
"""

import asyncio
import base64
import json
import logging
import mimetypes
import ssl
import tempfile
import time
from collections import deque
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Mapping
from contextlib import AbstractAsyncContextManager, AsyncExitStack, aclosing, suppress
from dataclasses import dataclass
from typing import TypeVar

from aiohttp import hdrs, web

from unibus import START, Blob, Client, Message, Position, RejectedFrame, Room, parse_position
from unibus.apps._web import ServerSentEvent, error_middleware, serve, stream_events, wait_for_stop
from unibus.apps.gateway import formats
from unibus.apps.gateway.formats import Notification
from unibus.apps.gateway.tokens import Token, TokenStore
from unibus.errors import (
    ForbiddenError,
    InvalidInputError,
    StorageUnavailableError,
    TooLargeError,
    UnibusError,
    UnreachableError,
    describe_os_error,
    is_rollback,
)

MAX_TEXT_BYTES = 64 * 1024  # a longer body becomes an attachment
MAX_JSON_BYTES = 4 * 2**20
MAX_PENDING_WARNINGS = 100
_UNAVAILABLE_STATUSES = {401, 408, 503, 504}  # from the bus; callers do not retry a 4xx, and it is not their fault
_log = logging.getLogger(__name__)
T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class GatewayOptions:
    """The gateway's settings. `timeout` is the number of seconds that a request waits for the bus."""

    connect: Callable[[], AbstractAsyncContextManager[Client]]
    tokens: TokenStore
    timeout: float
    max_upload_bytes: int


async def run_gateway(
    options: GatewayOptions, host: str, port: int, tls: ssl.SSLContext | None, on_ready: Callable[[str], None]
) -> None:
    """Serve until SIGTERM or SIGINT. `on_ready` is called with the gateway's URL."""
    async with serve(create_app(options), host, port, tls=tls) as url:
        # Deferred until the signal handlers are installed.
        asyncio.get_running_loop().call_soon(on_ready, str(url))
        await wait_for_stop()


def create_app(options: GatewayOptions) -> web.Application:
    """Create the gateway. It starts even if the bus is unreachable."""
    gateway = _Gateway(options)
    app = web.Application(middlewares=[error_middleware], client_max_size=MAX_JSON_BYTES)
    app.cleanup_ctx.append(gateway.lifespan)
    for method in (hdrs.METH_POST, hdrs.METH_PUT):
        app.router.add_route(method, "/", gateway.publish_json)
        app.router.add_route(method, "/{room}", gateway.publish)
    app.router.add_post("/{room}/slack", gateway.publish_slack)
    app.router.add_post("/{room}/alertmanager", gateway.publish_alerts)
    app.router.add_get("/{room}/sse", gateway.subscribe, allow_head=False)
    return app


class _Gateway:
    def __init__(self, options: GatewayOptions) -> None:
        self._options = options
        self._stack = AsyncExitStack()
        self._connecting = asyncio.Lock()
        self._client: Client | None = None
        self._rooms: dict[str, Room] = {}

    async def lifespan(self, _app: web.Application) -> AsyncIterator[None]:
        async with self._stack:
            try:
                await self._call_bus(self._connect())
            except UnibusError as error:
                if not (isinstance(error, UnreachableError) or is_rollback(error)):
                    raise
                _log.warning("%s; responding with 503 until the bus is reachable", error.message)
            yield

    async def publish(self, request: web.Request) -> web.Response:
        topic = request.match_info["room"]
        room_id = self._authenticate(request).authorize("write", topic)
        if request.content_type == "multipart/form-data":
            raise web.HTTPUnsupportedMediaType(text="send the file as the body: curl -T FILE -H 'Filename: FILE'")
        options = _ntfy_options(request)
        head = b""
        while len(head) <= MAX_TEXT_BYTES and (chunk := await request.content.readany()):
            head += chunk
        text = None if head and options.get("filename") else _decode_text(head)
        if text is not None:
            return await self._send(request, room_id, topic, formats.from_ntfy(options, text, request.content_type))
        name = options.get("filename") or f"attachment{mimetypes.guess_extension(request.content_type) or ''}"
        notification = formats.from_ntfy({"message": name} | options)  # validate before uploading
        return await self._send(request, room_id, topic, notification, await self._upload(room_id, name, head, request))

    async def publish_json(self, request: web.Request) -> web.Response:
        token = self._authenticate(request)
        topic, options = formats.parse_ntfy_json(await request.read())
        return await self._send(
            request, token.authorize("write", topic), topic, formats.from_ntfy(_ntfy_options(request) | options)
        )

    async def publish_slack(self, request: web.Request) -> web.Response:
        await self._publish_webhook(request, formats.from_slack)
        return web.Response(text="ok")  # Slack clients check for this body

    async def publish_alerts(self, request: web.Request) -> web.Response:
        return await self._publish_webhook(request, formats.from_alertmanager)

    async def subscribe(self, request: web.Request) -> web.StreamResponse:
        room = await self._room(self._authenticate(request).authorize("read", request.match_info["room"]))
        # Besides fixing "now" before the response begins, this proves that the room can be read.
        latest = await self._call_bus(room.history(limit=1))
        named = {"now": latest[-1].position if latest else START, "start": START, "all": START}
        since = request.headers.get(hdrs.LAST_EVENT_ID) or request.query.get("since", "now")
        start = named[since] if since in named else parse_position(since)
        return await stream_events(request, self._events(request, room, start))

    async def _events(self, request: web.Request, room: Room, start: Position) -> AsyncGenerator[ServerSentEvent, None]:
        topic, secret = request.match_info["room"], _read_secret(request)
        rejections: deque[RejectedFrame] = deque(maxlen=MAX_PENDING_WARNINGS)

        def on_rejected(rejection: RejectedFrame) -> None:
            _log.warning("%s in %s: %s", rejection.summary, topic, rejection.error.message)
            rejections.append(rejection)

        yield ServerSentEvent({"event": "open", "topic": topic}, "open", str(start))
        async with aclosing(room.messages(start, on_rejected=on_rejected)) as messages:
            async for message in messages:
                if self._options.tokens.find(secret) is None:
                    raise ForbiddenError("the token was revoked: ask the gateway's operator for a new one")
                while rejections:
                    rejection = rejections.popleft()
                    yield ServerSentEvent({"error": rejection.error.code, "message": rejection.summary}, "warning")
                yield ServerSentEvent(_describe_message(topic, message), id=str(message.position))

    def _authenticate(self, request: web.Request) -> Token:
        token = self._options.tokens.find(_read_secret(request))
        if token is None:
            # No Basic challenge: a browser would cache the answer and attach it to requests from other sites.
            raise web.HTTPUnauthorized(
                text="missing or unknown token: send 'Authorization: Bearer TOKEN' (see unibus gateway token add)",
                headers={hdrs.WWW_AUTHENTICATE: "Bearer"},
            )
        return token

    async def _publish_webhook(self, request: web.Request, parse: Callable[[bytes], Notification]) -> web.Response:
        topic = request.match_info["room"]
        room_id = self._authenticate(request).authorize("write", topic)
        return await self._send(request, room_id, topic, parse(await request.read()))

    async def _send(
        self, request: web.Request, room_id: str, topic: str, notification: Notification, blob: Blob | None = None
    ) -> web.Response:
        text, headers = notification.text, notification.headers
        if not (text or notification.title or blob):
            raise InvalidInputError("the message is empty: send it as the request body")
        room = await self._room(room_id)
        self._authenticate(request)  # a caller can hold back the body until after a revocation
        position = await self._call_bus(
            room.send(text, content_type=notification.content_type, attachment=blob, headers=headers),
            " and the message may still be stored",
        )
        event = _describe(topic, position, time.time(), text, headers)
        if blob is not None:
            event["attachment"] = {"id": blob.id, "name": blob.name, "size": blob.size}
        return web.json_response(text=json.dumps(event) + "\n")

    async def _upload(self, room_id: str, name: str, head: bytes, request: web.Request) -> Blob:
        room, limit, chunk = await self._room(room_id), self._options.max_upload_bytes, head
        try:
            with tempfile.TemporaryFile() as file:
                while chunk:
                    if max(file.tell() + len(chunk), request.content_length or 0) > limit:
                        raise TooLargeError(f"the file exceeds the gateway's --max-upload of {limit} bytes")
                    await asyncio.to_thread(file.write, chunk)
                    chunk = await request.content.readany()
                file.seek(0)
                blob_id = await room.put_blob(file, name, media_type=mimetypes.guess_type(name)[0])
        except OSError as error:
            raise StorageUnavailableError(f"cannot buffer the upload: {describe_os_error(error)}") from error
        return await self._call_bus(room.blob(blob_id))

    async def _room(self, room_id: str) -> Room:
        if room_id not in self._rooms:
            client = await self._call_bus(self._connect())
            self._rooms[room_id] = await self._call_bus(client.room(room_id))
        return self._rooms[room_id]

    async def _connect(self) -> Client:
        async with self._connecting:
            if self._client is None:
                self._client = await self._stack.enter_async_context(self._options.connect())
            return self._client

    async def _call_bus(self, call: Awaitable[T], consequence: str = "") -> T:
        try:
            async with asyncio.timeout(self._options.timeout):
                return await call
        except TimeoutError as error:
            raise UnreachableError(
                f"the bus did not respond within {self._options.timeout:g} s{consequence}; run unibus health"
            ) from error
        except UnibusError as error:
            if error.status in _UNAVAILABLE_STATUSES:
                raise UnreachableError(error.message) from error
            raise


def _read_secret(request: web.Request) -> str:
    """Return the bearer token, the Basic password, or `?token=` for webhooks that cannot set headers."""
    scheme, _, credentials = request.headers.get(hdrs.AUTHORIZATION, "").partition(" ")
    if scheme.lower() == "bearer":
        return credentials.strip()
    if scheme.lower() == "basic":
        with suppress(ValueError):
            return base64.b64decode(credentials).decode().partition(":")[2]
    return request.query.get("token", "")


def _ntfy_options(request: web.Request) -> dict[str, str]:
    return formats.parse_ntfy_options((*request.query.items(), *request.headers.items()))


def _decode_text(body: bytes) -> str | None:
    try:
        return body.decode() if len(body) <= MAX_TEXT_BYTES else None
    except UnicodeDecodeError:
        return None


def _describe(
    topic: str, position: Position, sent_at: float, text: str, headers: Mapping[str, str]
) -> dict[str, object]:
    """Describe a message in ntfy's JSON format. Any member can set any header, so only known ones are copied."""
    event: dict[str, object] = {"id": str(position), "time": int(sent_at), "event": "message", "topic": topic}
    event["message"] = text
    for name, value in headers.items():
        if name in {"title", "click"}:
            event[name] = value
        elif name == "tags":
            event[name] = value.split(",")
        elif name == "priority" and value in formats.PRIORITIES:
            event[name] = int(formats.PRIORITIES[value])
    return event


def _describe_message(topic: str, message: Message) -> dict[str, object]:
    event = _describe(topic, message.position, message.sent_at.timestamp(), message.text, message.headers)
    event |= {"handle": message.handle, "sender": message.sender}
    if message.text.encode() != message.data:
        event |= {"message": base64.b64encode(message.data).decode(), "encoding": "base64"}
    if message.content_type:
        event["content_type"] = message.content_type
    if (file := message.attachment) is not None:
        event["attachment"] = {"id": file.id, "name": file.name, "size": file.size}
    return event
