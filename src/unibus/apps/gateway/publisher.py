"""Stores each notification once, however often its request is retried.

A request that fails before its message is published withdraws the message. If it fails afterwards, the outcome is
unknown, and the next identical request takes over that message instead of sending another.
"""

import asyncio
import hashlib
import time
from collections import OrderedDict
from collections.abc import AsyncGenerator, Callable, Mapping
from contextlib import aclosing
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from mimetypes import guess_type
from typing import BinaryIO
from weakref import WeakValueDictionary

from unibus import Attachment, Blob, Message, Position, PublishFuture, Room
from unibus._errors import UnreachableError
from unibus._util.tasks import cancel_tasks, retrieve_exception
from unibus.apps.gateway.bus import Bus
from unibus.errors import ConstraintError, UnibusError

KEY_HEADER = "idempotency-key"
KEY_LIFETIME = 3600  # seconds
RETRY_WINDOW = 600  # seconds after a failed request in which an identical one counts as its retry
MAX_ATTEMPTS = 50_000  # remembered; the oldest are forgotten first
CLOCK_SKEW = 300  # seconds by which the server's clock may be behind


@dataclass(frozen=True, slots=True)
class Upload:
    """A file to attach, and the SHA-256 of its content."""

    name: str
    file: BinaryIO
    digest: str


@dataclass(frozen=True, slots=True)
class Draft:
    """What one request asks to store. `caller` is its token's name, and `key` its `Idempotency-Key`, if any."""

    caller: str
    key: str
    room_id: str
    body: str
    content_type: str | None
    headers: Mapping[str, str]
    upload: Upload | None


@dataclass(frozen=True, slots=True)
class PublishResult:
    """A stored message."""

    position: Position
    attachment: Attachment | Blob | None


@dataclass(frozen=True, slots=True)
class _Attempt:
    """An earlier request. `request` and `message` are digests, and times are Unix seconds."""

    request: str
    message: str
    outcome: PublishFuture | Position
    attachment: Attachment | Blob | None
    sent_at: float
    expires_at: float


class Publisher:
    """Sends drafts. Keys are stored with their messages, so they are recognized after a restart too."""

    def __init__(self, bus: Bus) -> None:
        self._bus = bus
        self._attempts: OrderedDict[str, _Attempt] = OrderedDict()
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._key_loaders: dict[str, asyncio.Task[None]] = {}

    async def aclose(self) -> None:
        """Stop reading keys from rooms."""
        await cancel_tasks(*self._key_loaders.values())

    async def publish(self, draft: Draft, check_access: Callable[[], object]) -> PublishResult:
        """Store a draft, unless an earlier request did. `check_access` is called right before it is queued.

        Raises:
            UnreachableError: The caller should retry.
            ConstraintError: The key was used for another message.
        """
        room, upload = await self._bus.room(draft.room_id), draft.upload
        request = _digest(draft.body, draft.content_type, draft.headers, upload and (upload.name, upload.digest))
        if not draft.key:
            return await self._publish(room, draft, _digest(draft.caller, room.id, request), request, check_access)
        name = _digest(KEY_HEADER, draft.caller, room.id, draft.key)
        draft = replace(draft, headers={**draft.headers, KEY_HEADER: f"{name}.{request}"})
        await self._bus.call(asyncio.shield(self._start_loading_keys(room)))
        lock = self._locks.setdefault(name, asyncio.Lock())
        await self._bus.call(lock.acquire())
        try:
            return await self._publish(room, draft, name, request, check_access)
        finally:
            lock.release()

    async def _publish(
        self, room: Room, draft: Draft, name: str, request: str, check_access: Callable[[], object]
    ) -> PublishResult:
        lifetime = KEY_LIFETIME if draft.key else RETRY_WINDOW
        attachment = None
        if (earlier := self._attempts.get(name)) and earlier.expires_at > time.time():
            self._remember(name, replace(earlier, expires_at=time.time() + lifetime))
            if position := await self._bus.call(self._find_outcome(room, earlier)):
                if earlier.request != request:
                    raise ConstraintError("this Idempotency-Key was used for another message: send a new key")
                if not draft.key:
                    self._attempts.pop(name, None)  # the next identical request is a new alert
                return PublishResult(position, earlier.attachment)
            attachment = earlier.attachment if earlier.request == request else None
            self._attempts.pop(name, None)
        if draft.upload is not None and attachment is None:
            file = draft.upload
            attachment = await room.put_blob(file.file, file.name, media_type=guess_type(file.name)[0])
        check_access()
        sent_at = time.time() - 0.001  # frames have timestamps in whole milliseconds
        future = room.send_nowait(
            draft.body, content_type=draft.content_type, attachment=attachment, headers=draft.headers
        )

        def remember(outcome: PublishFuture | Position) -> None:
            message = _digest_message(draft.body, draft.headers, attachment)
            self._remember(name, _Attempt(request, message, outcome, attachment, sent_at, time.time() + lifetime))

        try:
            position = await self._bus.call(future)
        except (UnreachableError, asyncio.CancelledError):  # the latter if the HTTP client disconnects
            if not future.withdraw() or attachment is not None:  # a retry also reuses the upload
                remember(future)
            raise
        if draft.key:
            remember(position)
        return PublishResult(position, attachment)

    def _remember(self, name: str, attempt: _Attempt) -> None:
        self._attempts[name] = attempt
        self._attempts.move_to_end(name)
        if len(self._attempts) > MAX_ATTEMPTS:
            self._attempts.popitem(last=False)

    async def _find_outcome(self, room: Room, attempt: _Attempt) -> Position | None:
        """Return the position of an attempt's message, or None if it was not stored."""
        if isinstance(attempt.outcome, Position):
            return attempt.outcome
        try:
            return await attempt.outcome
        except UnibusError:
            if attempt.outcome.withdraw():
                return None
        # The client gave up on the acknowledgement, so only the room can tell.
        async with aclosing(self._read_own_messages(room, attempt.sent_at)) as messages:
            async for message in messages:
                if _digest_message(message.text, message.headers, message.attachment) == attempt.message:
                    return message.position
        return None

    def _start_loading_keys(self, room: Room) -> "asyncio.Task[None]":
        task = self._key_loaders.get(room.id)
        if task is None or (task.done() and task.exception()):
            task = self._key_loaders[room.id] = asyncio.create_task(self._load_keys(room), name="load keys")
            task.add_done_callback(retrieve_exception)
        return task

    async def _load_keys(self, room: Room) -> None:
        async with aclosing(self._read_own_messages(room, time.time() - KEY_LIFETIME)) as messages:
            async for message in messages:
                name, _, request = message.headers.get(KEY_HEADER, "").partition(".")
                if request:
                    at = message.sent_at.timestamp()
                    self._remember(
                        name, _Attempt(request, "", message.position, message.attachment, at, at + KEY_LIFETIME)
                    )

    async def _read_own_messages(self, room: Room, since: float) -> AsyncGenerator[Message, None]:
        user, start = (await self._bus.client()).user_id, datetime.fromtimestamp(since - CLOCK_SKEW, UTC)
        async with aclosing(room.messages(start, follow=False)) as messages:
            async for message in messages:
                if message.sender_id == user and message.sent_at.timestamp() >= since:
                    yield message


def _digest_message(body: str, headers: Mapping[str, str], attachment: Attachment | Blob | None) -> str:
    return _digest(body, sorted(headers.items()), attachment and attachment.id)


def _digest(*values: object) -> str:
    return hashlib.sha256(ascii(values).encode()).hexdigest()[:32]
