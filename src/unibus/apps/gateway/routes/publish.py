"""Handlers that publish. A 200 means that the bus has stored the message, and the file that was uploaded with it."""

import asyncio
import hashlib
import io
import mimetypes
import time
import warnings
from collections.abc import Mapping
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from typing import Any, BinaryIO

from aiohttp import BodyPartReader, MultipartReader, StreamReader, web
from aiohttp.http_exceptions import HttpProcessingError
from cachetools import LRUCache

from unibus import Alert
from unibus._errors import StorageUnavailableError, describe_os_error
from unibus._machine.disk_reserve import open_buffer
from unibus._util.decoding import decode_text, is_binary, is_utf8
from unibus._util.text import MARKDOWN, shorten
from unibus.apps._rendering.fields import list_fields
from unibus.apps._rendering.images import guess_image_suffix
from unibus.apps._sources.checks import check_name
from unibus.apps._sources.tokens import Token
from unibus.apps.gateway import events
from unibus.apps.gateway.access import FILE_LOAD, AccessControl, read_chunk
from unibus.apps.gateway.checks import TokenChecks
from unibus.apps.gateway.drafts import Draft, Upload
from unibus.apps.gateway.formats import ntfy, payload
from unibus.apps.gateway.formats.alerts import TruncatedGroup
from unibus.apps.gateway.formats.gotify import GotifyMessage, from_gotify
from unibus.apps.gateway.formats.payload import MAX_FORM_FIELDS, MAX_JSON_BYTES, MAX_TEXT_BYTES
from unibus.apps.gateway.formats.webhooks import WEBHOOKS
from unibus.apps.gateway.publisher import Publisher, PublishResult
from unibus.apps.gateway.routes.request import files_url, read_options, read_query
from unibus.errors import InvalidInputError, TooLargeError

PREVIEW_LENGTH = 1000  # characters of a text that is attached as a file
MAX_RECEIPT_BYTES = 4096  # ntfy's command line reads no more
_JSON = "application/json"
_ALERT_OPTIONS = {"title", "message", "priority", "tags", "filename", "sequence_id"}
_MAX_REMEMBERED_GROUPS = 10_000


class PublishRoutes:
    """Accepts ntfy's and Gotify's messages, and webhooks."""

    def __init__(self, access: AccessControl, publisher: Publisher, checks: TokenChecks, max_upload_bytes: int) -> None:
        self._access = access
        self._publisher = publisher
        self._checks = checks
        self._max_upload_bytes = max_upload_bytes
        self._group_priorities: LRUCache[str, int] = LRUCache(_MAX_REMEMBERED_GROUPS)

    def routes(self) -> list[web.RouteDef]:
        """Return the routes, in the order in which they must be tried."""
        templates = "|".join(name for name, webhook in WEBHOOKS.items() if not webhook.body_prefix)
        handlers = {
            "/{topic}": self._publish,
            "/": self._publish_json,
            "/message": self._publish_gotify,
            "/{topic}/message": self._publish_gotify,
            f"/{{topic}}/{{template:{templates}}}": self._publish,
            "/{topic}/{verb:publish|send|trigger}": self._publish,
            "/{topic}/{sequence_id}": self._publish,
        }
        protect = self._access.protect
        return [
            *(route(path, protect(handler)) for path, handler in handlers.items() for route in (web.post, web.put)),
            web.get("/{topic}/{verb:publish|send|trigger}", protect(self._publish), allow_head=False),
            web.put("/{topic}/{sequence_id}/{verb:clear|read}", protect(self._resolve)),
            web.get("/{topic}/{sequence_id}/{verb:clear|read|delete}", protect(self._resolve), allow_head=False),
            web.delete("/{topic}/{sequence_id}", protect(self._resolve)),
        ]

    async def _publish(self, request: web.Request, token: Token) -> web.Response:
        topic = request.match_info.get("topic", "message")
        room_id = token.authorize("write", topic)
        if request.content_type == "multipart/form-data":
            raise web.HTTPUnsupportedMediaType(text="send the file as the body: curl -T FILE -H 'Filename: FILE'")
        options = read_options(request)
        if options.get("template", "").lower() not in {"", "0", "no", "false"}:
            return await self._publish_template(request, token, topic, options)
        head = await self._access.read_body(request, MAX_TEXT_BYTES)
        is_file = head and options.get("filename") and not options.get("attach")
        if not is_file and _may_be_ntfy_json(head, request.charset):
            head += await self._access.read_body(request, MAX_JSON_BYTES)
            body = decode_text(head, request.charset).encode()
            if (fields := ntfy.find_json_message(body, {topic, room_id})) is not None:
                options = ntfy.merge_options((*options.items(), *fields))
                return await self._respond(request, token, topic, ntfy.apply_options(options, Alert("")))
        text = None if is_file else _find_text(request, head)
        webhook = WEBHOOKS.get(options.get("sequence_id", ""))
        if text and webhook and webhook.body_prefix and text.startswith(webhook.body_prefix):
            template = options.pop("sequence_id")
            return await self._publish_webhook(request, token, topic, options, template, text.encode())
        if text is not None:
            content_type = request.content_type if request.content_type in {MARKDOWN, _JSON} else None
            alert = ntfy.apply_options(options, Alert(text, content_type=content_type))
            return await self._respond(request, token, topic, alert)
        suffix = guess_image_suffix(head) or mimetypes.guess_extension(request.content_type) or ""
        name = options.get("filename") or f"attachment{suffix}"
        alert = ntfy.apply_options({"message": name} | options, Alert(""))  # validate before uploading
        name = name.replace("/", "_").replace("\\", "_")  # scripts send a path
        await self._access.authorize(request, token, "write", [room_id])
        try:
            with self._access.reserve(request, token, FILE_LOAD), open_buffer() as file:
                upload = await self._buffer_upload(request, name, head, file)
                upload = replace(upload, is_essential=_is_only_content(head, request.content_type, options))
                result = await self._send(request, token, topic, alert, upload)
        except OSError as error:
            raise StorageUnavailableError(f"cannot buffer the upload: {describe_os_error(error)}") from error
        if result.attachment is None:  # senders do not retry a 413, so the text is not repeated
            cause = f", because {result.upload_problem}" if result.upload_problem else ""
            raise TooLargeError(
                f"the message is stored, but its file is not{cause}: keep the file until there is space"
            )
        return _format_receipt(request, topic, result)

    async def _buffer_upload(self, request: web.Request, name: str, head: bytes, file: BinaryIO) -> Upload:
        """Copy the body to `file`. Read on if the disk is full, because the digest identifies the request's retries."""
        digest = hashlib.sha256()
        size = 0
        problem = None
        chunk = head
        while chunk:
            size += len(chunk)
            if max(size, request.content_length or 0) > self._max_upload_bytes:
                raise TooLargeError(f"the file exceeds the gateway's --max-upload of {self._max_upload_bytes} bytes")
            digest.update(chunk)
            if problem is None:
                try:
                    await asyncio.to_thread(file.write, chunk)
                except OSError as error:
                    problem = f"the gateway cannot buffer it: {describe_os_error(error)}"
                    file.truncate(0)
            chunk = await read_chunk(request)
        file.seek(0)
        return Upload(name, file, digest.hexdigest(), size, problem)

    async def _publish_template(
        self, request: web.Request, token: Token, topic: str, options: dict[str, str]
    ) -> web.Response:
        template = options["template"].lower()
        if template in WEBHOOKS:
            body = await self._read_json(request, WEBHOOKS[template].max_bytes)
            return await self._publish_webhook(request, token, topic, options, template, body)
        if not ntfy.is_true(template):
            raise InvalidInputError(f"unknown template {template!r:.40}: use {', '.join(WEBHOOKS)} or yes")
        fields = payload.parse_object(await self._read_json(request), request.charset)
        options = ntfy.fill_options(options, fields)
        alert = Alert("" if options.get("message") else "\n".join(list_fields(fields)))
        return await self._respond(request, token, topic, ntfy.apply_options(options, alert))

    async def _publish_webhook(
        self, request: web.Request, token: Token, topic: str, options: dict[str, str], template: str, body: bytes
    ) -> web.Response:
        # 1. Convert the body.
        webhook = WEBHOOKS[template]
        try:
            alert = webhook.convert(payload.parse_object(body, request.charset), request.headers)
        except TooLargeError:
            if webhook.summarize is None:
                raise
            alert = await asyncio.to_thread(webhook.summarize, body)
        if webhook.empty_error and not (alert.text or alert.title):
            raise InvalidInputError(webhook.empty_error)

        # 2. Keep a truncated group's priority, because the alert that set it may be among those left out.
        series = payload.hash_values(token.name, topic, options.get("sequence_id"), alert.sequence_id)
        if isinstance(alert, TruncatedGroup):
            alert = replace(alert, priority=max(alert.priority, self._group_priorities.get(series, 0)))
        if alert.sequence_id:
            self._group_priorities[series] = alert.priority

        # 3. Store the alert, and respond.
        suffix = ".txt" if body.startswith(b"payload=") else ".json"
        upload = _upload_bytes(template + suffix, body) if webhook.attach_body else None
        result = await self._send(request, token, topic, ntfy.apply_options(options, alert), upload)
        if webhook.response_text:
            return web.Response(text=webhook.response_text)
        return _format_receipt(request, topic, result)

    async def _resolve(self, request: web.Request, token: Token) -> web.Response:
        alert = ntfy.apply_options(read_options(request) | {"status": "resolved"}, Alert(""))
        event = "message_clear" if request.match_info.get("verb") in {"clear", "read"} else "message_delete"
        return await self._respond(request, token, request.match_info["topic"], alert, kind=event)

    async def _publish_json(self, request: web.Request, token: Token) -> web.Response:
        topic, fields = ntfy.parse_json_message(await self._read_json(request))
        options = ntfy.merge_options((*read_options(request).items(), *fields.items()))
        return await self._respond(request, token, topic, ntfy.apply_options(options, Alert("")))

    async def _publish_gotify(self, request: web.Request, token: Token) -> web.Response:
        if "topic" in request.match_info:
            topic = request.match_info["topic"]
        elif "message" in token.write:
            return await self._publish(request, token)
        elif len(token.write) > 1:
            raise InvalidInputError(f"token {token.name!r} writes to several rooms: add /ROOM to the server's URL")
        else:
            topic = next(iter(token.write), "any room")
        token.authorize("write", topic)
        fields: Mapping[str, Any]
        if request.content_type == "multipart/form-data":
            body = await self._access.read_body(request, MAX_TEXT_BYTES)
            fields = await _parse_multipart(request, body)
        else:
            body = await self._read_json(request)
            is_json = body.lstrip().startswith(b"{")
            fields = payload.parse_object(body) if is_json else payload.parse_form(body, request.charset)
        query = {name: value for name, value in read_query(request) if name in GotifyMessage.model_fields}
        message = payload.validate_parts(GotifyMessage, {**query, **fields})
        options = {name: value for name, value in read_options(request).items() if name not in query}
        result = await self._send(request, token, topic, ntfy.apply_options(options, from_gotify(message)))
        stored = {"id": events.gotify_id(result.position), "appid": 1, "date": datetime.now(UTC).isoformat()}
        content = {"message": message.message, "title": message.title or token.name, "priority": message.priority or 0}
        return web.json_response(stored | content)

    async def _read_json(self, request: web.Request, limit: int = MAX_JSON_BYTES) -> bytes:
        """Return the body in UTF-8."""
        if (request.content_length or 0) <= limit:
            body = await self._access.read_body(request, limit)
            if len(body) <= limit:
                return decode_text(body, request.charset).encode()
        raise TooLargeError(f"the body exceeds the size limit of {limit} bytes: split it, or send it as a file")

    async def _respond(
        self, request: web.Request, token: Token, topic: str, alert: Alert, kind: str = ""
    ) -> web.Response:
        result = await self._send(request, token, topic, alert, kind=kind)
        return _format_receipt(request, topic, result)

    async def _send(
        self, request: web.Request, token: Token, topic: str, alert: Alert, upload: Upload | None = None, kind: str = ""
    ) -> PublishResult:
        room_id = token.authorize("write", topic)
        body, headers = ntfy.to_message(alert)
        if token.heartbeat and headers.get("sequence-id") == check_name(token.source):
            raise InvalidInputError(
                "this sequence id belongs to the token's check: choose another, or request its ping URL"
            )
        if upload is None and len(alert.text) + len(alert.title) > MAX_TEXT_BYTES:
            upload = _upload_bytes("message.txt", body.encode())
            # The checksum makes a change beyond the preview count as one, which needs a new acknowledgement.
            text = f"{shorten(alert.text, PREVIEW_LENGTH)}\n(checksum {upload.digest[:16]})"
            body, _ = ntfy.to_message(replace(alert, text=text, title=headers.get("title", "")))
        headers |= {ntfy.EVENT_HEADER: kind} if kind else {}
        content_type = alert.content_type
        if content_type == _JSON and body != alert.text:
            content_type = None
        if not (body or alert.title):
            body = "triggered"  # as in ntfy, for webhooks that send nothing
        key = request.headers.get("Idempotency-Key", "")
        draft = Draft(token.name, token.source, key, room_id, body, content_type, headers, upload, alert.status)
        draft = replace(draft, parts=alert.parts)
        if isinstance(alert, ntfy.Reply):
            draft = replace(draft, reply_to=alert.reply_to)
        # A caller can hold back the body until after a revocation.
        check_access = await self._access.authorize(request, token, "write", [room_id])
        result = await self._publisher.publish(token, draft, check_access)
        await self._checks.report_message(token, room_id, result.position)
        return result


def _format_receipt(request: web.Request, topic: str, result: PublishResult) -> web.Response:
    draft = result.draft
    event = events.describe_event("message", topic, result.position, time.time())
    event |= events.describe_content(draft.body, draft.headers, draft.content_type)
    event |= events.describe_origin(result.position.id, draft.reply_to, draft.source, bot=bool(draft.reply_to))
    files = partial(files_url, request, draft.room_id)
    if result.attachment is not None:
        event["attachment"] = events.describe_file(result.attachment, files())
    return web.Response(body=events.encode_event(event, MAX_RECEIPT_BYTES, files), content_type=_JSON)


def _upload_bytes(name: str, data: bytes) -> Upload:
    return Upload(name, io.BytesIO(data), hashlib.sha256(data).hexdigest(), len(data))


def _is_only_content(head: bytes, content_type: str, options: Mapping[str, str]) -> bool:
    """Return whether a request says nothing without its body, like a batch of log lines.

    A picture does not count: a camera rarely retries, and that it sent anything is already an alert.
    """
    return not _is_picture(head, content_type) and _ALERT_OPTIONS.isdisjoint(options)


def _is_picture(head: bytes, content_type: str) -> bool:
    return guess_image_suffix(head) is not None or content_type.startswith("image/")


def _may_be_ntfy_json(head: bytes, charset: str | None) -> bool:
    text = decode_text(head, charset)
    return text.lstrip().startswith("{") and '"topic"' in text


def _find_text(request: web.Request, body: bytes) -> str | None:
    """Return the text of a body, or None if it is a file."""
    if len(body) > MAX_TEXT_BYTES:
        return None
    text = decode_text(body, request.charset)
    is_file = not is_utf8(body) and (is_binary(text) or _is_picture(body, request.content_type))
    return None if is_file else text


async def _parse_multipart(request: web.Request, body: bytes) -> dict[str, str]:
    if len(body) > MAX_TEXT_BYTES:
        raise TooLargeError(f"a multipart form has at most {MAX_TEXT_BYTES} bytes: send JSON instead")
    stream = StreamReader(request.protocol, MAX_TEXT_BYTES, loop=asyncio.get_running_loop())
    stream.feed_data(body)
    stream.feed_eof()
    fields: dict[str, str] = {}
    try:
        # aiohttp's warnings would copy a sender's malformed headers to the log, without any limit.
        with warnings.catch_warnings(action="ignore", category=RuntimeWarning):
            async for part in MultipartReader(request.headers, stream):
                if not isinstance(part, BodyPartReader) or part.name in fields or len(fields) == MAX_FORM_FIELDS:
                    break
                fields[(part.name or "").encode().decode()] = decode_text(
                    bytes(await part.read()), part.get_charset("")
                )
            else:
                return fields
    except (ValueError, AssertionError, RuntimeError, HttpProcessingError) as error:
        raise InvalidInputError("the multipart form is malformed: send JSON instead") from error
    raise InvalidInputError(f"a form has at most {MAX_FORM_FIELDS} distinct text fields: send JSON instead")
