"""ntfy's subscribe API (https://docs.ntfy.sh/subscribe/api/), and the files that its messages refer to."""

import asyncio
import json
import logging
import time
from collections import deque
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping, Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass
from itertools import cycle
from operator import itemgetter
from urllib.parse import quote

from aiohttp import WSCloseCode, hdrs, web

from unibus import Message, OpenItems, Position, RejectedFrame
from unibus._errors import StorageUnavailableError, describe_os_error
from unibus._machine.disk_reserve import open_buffer
from unibus._util.iterators import read_ahead
from unibus._util.tasks import wait_first
from unibus.apps._sources.tokens import Token
from unibus.apps._web import ServerSentEvent, cancel_on_shutdown
from unibus.apps.gateway import events
from unibus.apps.gateway.access import FILE_LOAD, STREAM_LOAD, AccessControl
from unibus.apps.gateway.bus import Bus
from unibus.apps.gateway.events import Event
from unibus.apps.gateway.feed import Feed, open_feed
from unibus.apps.gateway.formats.ntfy import is_true
from unibus.apps.gateway.routes.request import files_url, read_options
from unibus.errors import ForbiddenError, InvalidInputError, NotFoundError, TooLargeError, UnibusError

KEEPALIVE_INTERVAL = 45.0  # seconds; the Android app gives up after 77, and proxies after 60
MAX_TOPICS = 50
MAX_LINE_BYTES = 60_000  # ntfy's command line stops at a line of 64 KiB
MAX_PENDING_WARNINGS = 100
_CONTENT_TYPES = {"json": "application/x-ndjson", "sse": "text/event-stream", "raw": "text/plain"}
_FILE_HEADERS = {"Cache-Control": "no-store", "Content-Security-Policy": "sandbox", "X-Content-Type-Options": "nosniff"}
_log = logging.getLogger(__name__)
_BATCH_BYTES = 64 * 1024
_EVENT_OVERHEAD = 512  # bytes
_MESSAGES_PER_TURN = 128  # of the event loop; a frame can hold thousands, and a filter can drop them all
Send = Callable[[Sequence[Event]], Awaitable[None]]


@dataclass(frozen=True, slots=True)
class _Subscription:
    """One request's stream. `topics` maps room ids to the names in its URL."""

    request: web.Request
    token: Token
    topics: Mapping[str, str]
    feed: Feed
    matches: Callable[[Event], bool]
    follow: bool
    starts_now: bool
    check_access: Callable[[], None]
    bus: Bus

    def status(self, kind: str) -> Event:
        return events.describe_event(kind, self.request.match_info["topics"], self.feed.end, time.time())

    async def send_messages(self, send: Send) -> None:
        """Send the events that arrive together in one call, which checks the token once."""
        batches = read_ahead(self._describe_messages(), itemgetter(1), _BATCH_BYTES)
        async with aclosing(batches):
            async for batch in batches:
                await send([event for event, _ in batch])

    async def _describe_messages(self) -> AsyncGenerator[tuple[Event, int]]:
        """Yield each event with its approximate size."""
        turn = cycle(range(_MESSAGES_PER_TURN))
        rejections: deque[RejectedFrame] = deque(maxlen=MAX_PENDING_WARNINGS)
        files = {room_id: files_url(self.request, room_id) for room_id in self.topics}
        rooms = {room.id: room for room in self.feed.starts}
        items = {room.id: OpenItems(room.may_write) for room in self.feed.starts}
        user_id = (await self.bus.client()).user_id

        def on_rejected(rejection: RejectedFrame) -> None:
            _log.warning("%s in %s: %s", rejection.summary, self.topics[rejection.room_id], rejection.error.message)
            rejections.append(rejection)

        async with aclosing(self.feed.messages(on_rejected, follow=self.follow)) as messages:
            async for message in messages:
                while rejections:
                    rejection = rejections.popleft()
                    warning = self.status("warning") | {"error": rejection.error.code, "message": rejection.summary}
                    yield warning, _EVENT_OVERHEAD
                event = events.describe_message(self.topics[message.room_id], message, files[message.room_id])
                if "sequence_id" in event and not _track_series(items[message.room_id], message):
                    del event["sequence_id"]  # or it would replace the notification of the failure
                event = events.scope_sequence_id(event, user_id, self.token.source)
                if message.bot:
                    self.bus.bot_depths[message.id] = message.bot_depth
                if message.device_revoked:
                    event["revoked"] = True
                if self.matches(event) and self.token.may_see(rooms[message.room_id], message):
                    yield event, message.footprint + _EVENT_OVERHEAD
                if next(turn) == _MESSAGES_PER_TURN - 1:
                    await asyncio.sleep(0)

    async def send_keepalives(self, send: Send) -> None:
        while True:
            await asyncio.sleep(KEEPALIVE_INTERVAL)
            await send([self.status("keepalive")])


class SubscribeRoutes:
    """Streams rooms as JSON lines, server-sent events, plain text or over a WebSocket."""

    def __init__(self, access: AccessControl, bus: Bus, max_file_bytes: int) -> None:
        self._access = access
        self._bus = bus
        self._max_file_bytes = max_file_bytes

    def routes(self) -> list[web.RouteDef]:
        """Return the routes."""
        protect = self._access.protect
        return [
            web.get("/{topics}/{format:json|sse|raw|ws}", protect(self._subscribe), allow_head=False),
            web.get("/{topics}/auth", protect(self._check_access)),
            web.get("/file/{topic}/{name}", protect(self._download)),
        ]

    async def _check_access(self, request: web.Request, token: Token) -> web.Response:
        await self._access.authorize(request, token, "read", _authorize_topics(request, token))
        return web.json_response({"success": True})

    async def _subscribe(self, request: web.Request, token: Token) -> web.StreamResponse:
        topics = _authorize_topics(request, token)
        options = read_options(request)
        follow = not is_true(options.get("poll", ""))
        matches = events.parse_filter(options)
        since = events.parse_since(
            request.headers.get(hdrs.LAST_EVENT_ID) or options.get("since") or ("none" if follow else "all")
        )
        self._access.charge_reads(request, token, len(topics))
        with self._access.reserve(request, token, STREAM_LOAD * len(topics)):
            check_access = await self._access.authorize(request, token, "read", topics)
            rooms = [await self._bus.room(room_id) for room_id in topics]
            feed = await self._bus.call(open_feed(rooms, since))
            subscription = _Subscription(
                request,
                token,
                topics,
                feed,
                matches,
                follow=follow,
                starts_now=since == "none",
                check_access=check_access,
                bus=self._bus,
            )
            cancel_on_shutdown(request)
            if request.match_info["format"] == "ws":
                return await self._stream_websocket(subscription)
            return await self._stream_http(subscription)

    async def _stream_http(self, subscription: _Subscription) -> web.StreamResponse:
        request = subscription.request
        kind = subscription.request.match_info["format"]
        content_type = f"{_CONTENT_TYPES[kind]}; charset=utf-8"
        response = web.StreamResponse(
            headers={"Content-Type": content_type, "Cache-Control": "no-store", "X-Accel-Buffering": "no"}
        )
        room_ids = {topic: room_id for room_id, topic in subscription.topics.items()}

        def encode(event: Event) -> bytes:
            name = event["event"].partition("_")[0]  # message_clear and message_delete are sent like a message
            if kind == "sse":
                resumable = name == "message" or (name == "open" and subscription.starts_now)
                data = ServerSentEvent(event, None if name == "message" else name, event["id"] if resumable else None)
                return data.encode()
            if name == "warning":  # ntfy clients fail on events that they do not know
                return b""
            if kind == "raw":
                return " ".join(event.get("message", "").splitlines()).encode() + b"\n"
            return events.encode_event(event, MAX_LINE_BYTES, lambda: files_url(request, room_ids[event["topic"]]))

        async def send(batch: Sequence[Event]) -> None:
            await response.write(b"".join(map(encode, batch)))

        await response.prepare(request)
        with suppress(ConnectionError):
            try:
                await self._stream(subscription, send)
            except UnibusError as error:
                if kind != "sse":
                    raise  # aborts the connection, so that a poll does not look complete
                await response.write(ServerSentEvent({"error": error.code, "message": error.message}, "error").encode())
        return response

    async def _stream_websocket(self, subscription: _Subscription) -> web.StreamResponse:
        socket = web.WebSocketResponse(compress=False, max_msg_size=1024)
        if not socket.can_prepare(subscription.request):
            raise InvalidInputError("this path needs a WebSocket client: use /json or /sse for plain HTTP")

        async def send(batch: Sequence[Event]) -> None:
            for event in batch:
                if event["event"] != "warning":
                    await socket.send_str(json.dumps(event))

        async def answer_pings() -> None:
            async for _ in socket:
                pass

        await socket.prepare(subscription.request)
        with suppress(ConnectionError):
            try:
                await wait_first(self._stream(subscription, send), answer_pings())
            except UnibusError as error:
                await socket.close(code=WSCloseCode.POLICY_VIOLATION, message=error.code.encode())
        return socket

    async def _stream(self, subscription: _Subscription, send: Send) -> None:
        async def send_checked(batch: Sequence[Event]) -> None:
            try:
                subscription.check_access()
            except web.HTTPError as error:
                raise ForbiddenError("the token was revoked: ask the gateway's operator for a new one") from error
            await send(batch)

        if subscription.follow:
            await send_checked([subscription.status("open")])
        await wait_first(subscription.send_messages(send_checked), subscription.send_keepalives(send_checked))

    async def _download(self, request: web.Request, token: Token) -> web.StreamResponse:
        room = await self._bus.room(token.authorize("read", request.match_info["topic"]))
        self._access.charge_reads(request, token, 1)
        check_access = await self._access.authorize(request, token, "read", [room.id])
        name = request.match_info["name"]
        if position := events.parse_id(name):
            page = await self._bus.call(room.history(1, before=Position(position.sequence, position.offset + 1)))
            check_access()
            if not page or page[0].position != position or not token.may_see(room, page[0]):
                raise NotFoundError(f"the room has no message {name}: it may have expired")
            return web.Response(body=page[0].data, content_type="text/plain", charset="utf-8", headers=_FILE_HEADERS)
        blob = await self._bus.call(room.blob(name))
        if blob.size > self._max_file_bytes:
            raise TooLargeError(f"the file exceeds the gateway's --max-upload: run unibus blob get {room.id} {blob.id}")
        headers = _FILE_HEADERS | {
            "Content-Type": events.describe_file(blob, request.url)["type"],
            "Content-Disposition": f"attachment; filename*=UTF-8''{quote(blob.name)}",
            "Content-Length": str(blob.size),
        }
        response = web.StreamResponse(headers=headers)
        if request.method == hdrs.METH_HEAD:
            return response
        try:
            with self._access.reserve(request, token, FILE_LOAD), open_buffer() as file:
                await room.get_blob(blob, file)
                file.seek(0)
                await response.prepare(request)
                with suppress(ConnectionError):
                    while chunk := await asyncio.to_thread(file.read, 2**18):
                        check_access()
                        await response.write(chunk)
        except OSError as error:
            raise StorageUnavailableError(f"cannot buffer the download: {describe_os_error(error)}") from error
        return response


def _track_series(items: OpenItems, message: Message) -> bool:
    """Apply a message to `items`. Return False for a resolution that leaves its series open, because it is older."""
    items.add(message)
    state = items.alerts.get(items.series_of(message))
    is_resolution = message.alert is not None and message.alert.status == "resolved"
    return not (is_resolution and state and state.is_open)


def _authorize_topics(request: web.Request, token: Token) -> dict[str, str]:
    names = request.match_info["topics"]
    topics = {token.authorize("read", name): name for name in ([names] if names in token.read else names.split(","))}
    if len(topics) > MAX_TOPICS:
        raise InvalidInputError(f"a subscription has at most {MAX_TOPICS} topics, got {len(topics)}: split it")
    return topics
