"""Handlers that submit a job to a named queue, look the job up, and cancel it."""

import base64
import re
import time
from collections.abc import Callable
from contextlib import suppress
from datetime import datetime
from functools import cache, partial

from aiohttp import web

from unibus import Message, Room
from unibus._util.decoding import is_utf8
from unibus._util.durations import parse_duration
from unibus.apps._sources.tokens import QueueAccess, Token
from unibus.apps.gateway import events
from unibus.apps.gateway.access import AccessControl
from unibus.apps.gateway.bus import Bus
from unibus.apps.gateway.drafts import Draft
from unibus.apps.gateway.formats.payload import hash_values
from unibus.apps.gateway.publisher import Publisher
from unibus.apps.gateway.routes.request import files_url, read_options
from unibus.client._job_polling import poll_job
from unibus.client._queues.job import Job, delay_options, format_job_id, parse_job_id
from unibus.client.room import is_deleted
from unibus.errors import ForbiddenError, InvalidInputError, NotFoundError, TooLargeError, UnlistedWorkersError

MAX_JOB_BYTES = 512 * 1024
DELAY_HEADER = "requested-delay"  # lets the publisher refuse an idempotency key that returns with another delay
_JSON = "application/json"
_PARAMETERS = {"delay", "at", "queue", "token", "auth", "authorization"}


class JobRoutes:
    """Submits jobs, and looks up and cancels a token's own jobs. The token says whose results count."""

    def __init__(self, access: AccessControl, bus: Bus, publisher: Publisher) -> None:
        self._access = access
        self._bus = bus
        self._publisher = publisher

    def routes(self) -> list[web.RouteDef]:
        """Return the routes."""
        return [
            web.post("/v1/jobs/{topic}/{name}", self._access.protect(self._submit, takes_job_options=True)),
            web.get("/v1/jobs/{topic}/{name}/{job}", self._access.protect(self._look_up)),
            web.delete("/v1/jobs/{topic}/{name}/{job}", self._access.protect(self._cancel)),
        ]

    async def _submit(self, request: web.Request, token: Token) -> web.Response:
        queue = token.authorize_queue(request.match_info["topic"], request.match_info["name"])
        requested_delay = _read_delay(request, queue.name)
        delay, due_at = _parse_delay(requested_delay)
        body = await self._read_payload(request)
        room = await self._bus.room(queue.room_id)
        key = request.headers.get("Idempotency-Key", "")
        draft = Draft(
            caller=token.name,
            source=token.source,
            key=key and hash_values(token.created_at, key),  # a later token with this name must not get these jobs
            room_id=room.id,
            body=body,
            content_type=_JSON if request.content_type == _JSON else None,
            headers={DELAY_HEADER: requested_delay} if requested_delay else {},
            upload=None,
            status=None,
            queue=queue.name,
            delay_options=delay_options(delay, due_at, time.time(), room.retention.max_age),
        )
        # A caller can hold back the body until after a revocation.
        check_access = await self._access.authorize(request, token, "write", [room.id])
        receipt = (await self._publisher.publish(token, draft, check_access)).position
        return web.json_response({"id": format_job_id(receipt.sequence, receipt.id)})

    async def _read_payload(self, request: web.Request) -> str:
        """Return the body unchanged, because a program reads it."""
        if request.content_type == "multipart/form-data":
            raise web.HTTPUnsupportedMediaType(text="send the job itself as the body, as text or JSON")
        body = await self._access.read_body(request, MAX_JOB_BYTES)
        if len(body) > MAX_JOB_BYTES:
            raise TooLargeError(f"a job has at most {MAX_JOB_BYTES} bytes: send a reference to the data instead")
        if not is_utf8(body):
            raise InvalidInputError("the job is not valid UTF-8: convert it, or encode binary data as Base64")
        return body.decode()

    async def _look_up(self, request: web.Request, token: Token) -> web.Response:
        queue = token.authorize_queue(request.match_info["topic"], request.match_info["name"])
        check_access = await self._access.authorize(request, token, "read", [queue.room_id], is_poll=True)
        room = await self._bus.room(queue.room_id)
        charge = partial(self._access.charge_reads, request, token, 1, "look up at most one further job a second")
        job = await self._find_own_job(request, token, room, queue, cache(charge))  # a request is charged once
        check_access()
        body = {
            "id": job.id,
            "state": job.state,
            "attempts": job.attempts,
            "due_at": job.due_at and job.due_at.isoformat(),
            "progress": job.progress,
            "error": job.error,
            "result": None if job.reply is None else _describe_result(request, job.reply),
        }
        return web.json_response(body, headers={"Cache-Control": "no-store"})

    async def _cancel(self, request: web.Request, token: Token) -> web.Response:
        queue = token.authorize_queue(request.match_info["topic"], request.match_info["name"])
        self._access.charge_reads(request, token, 1, "cancel at most one job a second")
        check_access = await self._access.authorize(request, token, "write", [queue.room_id])
        room = await self._bus.room(queue.room_id)
        job_id = request.match_info["job"]
        is_cancelled = is_deleted(room, (await self._bus.client()).user_id, parse_job_id(job_id).id)
        job = None if is_cancelled else await self._find_own_job(request, token, room, queue, lambda: None)
        check_access()
        if job is not None:
            await self._bus.call(room.queue(queue.name, workers=queue.workers).cancel(job))
        return web.json_response({"id": job_id})

    async def _find_own_job(
        self, request: web.Request, token: Token, room: Room, queue: QueueAccess, before_read: Callable[[], None]
    ) -> Job:
        job_id = request.match_info["job"]
        try:
            job = await self._bus.call(poll_job(room.queue(queue.name, workers=queue.workers), job_id, before_read))
        except UnlistedWorkersError as error:  # a 404 would say that the job is gone
            trusted = ", ".join(queue.workers) or "the declared workers"
            raise ForbiddenError(
                f"token {token.name!r} trusts only the results of {trusted}, but only other users "
                f"run queue {queue.name}: check the token's --worker"
            ) from error
        is_own = job.message.sender_id == (await self._bus.client()).user_id and job.message.source == token.source
        if not (is_own and token.may_see(room, job.message)):
            raise NotFoundError(f"token {token.name!r} has not submitted this job, so it cannot see or cancel the job")
        return job


def _read_delay(request: web.Request, queue: str) -> str:
    """Return the requested delay, or "" for none. Refuse a mistyped parameter, or a job could start too early."""
    for name, value in request.query.items():
        if name not in _PARAMETERS or not value:
            raise InvalidInputError(f"unknown or empty parameter {name!r:.40}: a job takes only a delay, or a time at")
    options = read_options(request)
    if options.get("queue", queue) != queue:
        raise InvalidInputError(f"the option queue contradicts the path, which names the queue {queue}: omit it")
    return options.get("delay", "")


def _parse_delay(text: str) -> tuple[float | None, datetime | None]:
    """Return either the seconds or the time that `text` gives, or neither if it is empty."""
    if not text:
        return None, None
    if re.fullmatch(r"[0-9]+(\.[0-9]+)?", text):
        return float(text), None
    with suppress(InvalidInputError):
        return parse_duration(text), None
    with suppress(ValueError):
        if (due_at := datetime.fromisoformat(text)).tzinfo is not None:
            return None, due_at
    raise InvalidInputError(
        f"invalid delay or time {text!r:.80}: give one number of seconds, duration such as 30m, or time with a zone "
        "such as 2030-01-31T09:00Z (in a URL, write + as %2B)"
    )


def _describe_result(request: web.Request, reply: Message) -> dict[str, object]:
    result: dict[str, object] = {"handle": reply.handle, "content_type": reply.content_type}
    if is_utf8(reply.data):
        result["text"] = reply.text
    else:
        result["base64"] = base64.b64encode(reply.data).decode()
    if reply.attachment is not None:
        result["attachment"] = events.describe_file(reply.attachment, files_url(request, reply.room_id))
    return result
