"""Stores each notification once, however often its request is retried.

A request that fails before its message is published withdraws the message. If it fails afterwards, the outcome is
unknown, and the next identical request takes over that message instead of sending another. But an alert whose
series was resolved meanwhile is a new failure.

The idempotency key is stored in the message, so the gateway needs no database and no queue on disk.
"""

import asyncio
import secrets
import time
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from mimetypes import guess_type
from typing import Literal
from weakref import WeakValueDictionary

from cachetools import FIFOCache

from unibus import Attachment, Blob, Position, Receipt, Room, SendOptions
from unibus._errors import StorageUnavailableError, UnreachableError
from unibus.apps._sources.tokens import Token
from unibus.apps.gateway.budgets import Budgets
from unibus.apps.gateway.bus import Bus
from unibus.apps.gateway.drafts import (
    ORIGINAL_HEADER,
    Draft,
    Upload,
    choose_reserve,
    drop_upload,
    hash_content,
    measure_draft,
    shorten_draft,
)
from unibus.apps.gateway.formats.payload import NEW_PART, hash_values
from unibus.client.room import address_to_queue
from unibus.errors import ConstraintError, QuotaExceededError, RollbackError, TooLargeError, UnibusError
from unibus.model.sizes import FILE_OVERHEAD

RETRY_WINDOW = 600  # seconds after a failed request in which an identical one counts as its retry
MAX_BOT_DEPTH = 5
MAX_ATTEMPTS = 50_000  # failed requests that are remembered; the oldest are forgotten first


@dataclass(frozen=True, slots=True)
class PublishResult:
    """A stored message. `draft` lacks what this request had to leave out, and `upload_problem` says why."""

    draft: Draft
    position: Receipt
    attachment: Attachment | Blob | None
    upload_problem: str | None


@dataclass(slots=True)
class _Attempt:
    """What the retries of a request share. The times are in Unix seconds."""

    key: str
    started_at: float = field(default_factory=time.time)
    attachment: Blob | None = None
    failed_at: float = 0.0
    charged_as: Literal["whole", "shortened"] | None = None


def _hash_draft(draft: Draft) -> str:
    """Identify a request for its retries. This is slow enough to be worth avoiding while nothing has failed."""
    upload = (draft.upload.name, draft.upload.digest) if draft.upload else None
    return hash_values(replace(draft, upload=None), upload)


def _hash_series(draft: Draft) -> int:
    return hash((draft.source, draft.room_id, draft.headers.get("sequence-id")))


class Publisher:
    """Sends drafts with an idempotency key: one that is derived from the caller's, or else a random one."""

    def __init__(self, bus: Bus, budgets: Budgets) -> None:
        self._bus = bus
        self._budgets = budgets
        self._failed: FIFOCache[str, _Attempt] = FIFOCache(MAX_ATTEMPTS)
        self._resolved_at: FIFOCache[int, float] = FIFOCache(MAX_ATTEMPTS)  # by `_hash_series`
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    async def publish(self, token: Token, draft: Draft, check_access: Callable[[], object]) -> PublishResult:
        """Store a draft, unless an earlier request did. `check_access` is called right before it is queued.

        Raises:
            UnreachableError: The caller should retry.
            QuotaExceededError: The caller should retry too. A file that was already stored is not stored again.
            ConstraintError: The key was used for another message.
            HTTPTooManyRequests: The token is over its budget.
        """
        room = await self._bus.room(draft.room_id)
        if draft.queue is not None:
            room = address_to_queue(room, draft.queue)
        if not draft.key:
            return await self._publish(token, room, draft, secrets.token_urlsafe(16), check_access)
        if draft.upload is not None:  # lets `_compare` tell a retry from another file without a download
            digest = hash_values(draft.upload.name, draft.upload.digest)
            draft = replace(draft, headers={**draft.headers, "attachment-digest": digest})
        key = hash_values(draft.caller, room.id, draft.key)
        await self._bus.call(room.idempotent_sender().load())
        lock = self._locks.setdefault(key, asyncio.Lock())  # concurrent repeats must be compared, and not upload
        await self._bus.call(lock.acquire())
        try:
            return await self._publish(token, room, draft, key, check_access)
        finally:
            lock.release()

    async def _publish(
        self, token: Token, room: Room, draft: Draft, key: str, check_access: Callable[[], object]
    ) -> PublishResult:
        sender = room.idempotent_sender()
        depth = self._bus.bot_depths.get(draft.reply_to, 0) + 1 if draft.reply_to else 0
        if depth > MAX_BOT_DEPTH:  # a subscriber that answers everything would loop, even with itself
            raise ConstraintError(
                f"cut off a chain of {MAX_BOT_DEPTH} bot messages: do not answer events that have the field `bot`"
            )
        if draft.status == "resolved":
            self._resolved_at[_hash_series(draft)] = time.time()
        attempt = self._find_failed(draft) or _Attempt(key)
        stored = draft
        problem = None
        try:
            may_be_stored = draft.key or attempt.failed_at  # otherwise the key is new
            position = await self._bus.call(sender.find_stored(attempt.key)) if may_be_stored else None
            if position:
                attachment = await self._compare(room, draft, position) if draft.key else attempt.attachment
            else:
                stored = self._fit_to_budget(token, draft, attempt)
                if draft.upload is not None and attempt.attachment is None:
                    problem = draft.upload.problem or await self._store_file(token, room, draft.upload, attempt)
                    if problem:
                        stored = drop_upload(stored, problem)
                check_access()
                attachment = attempt.attachment
                new_part = (attempt.key, datetime.now(UTC))
                options = SendOptions(
                    bot_depth=depth,
                    reply_to=draft.reply_to,
                    content_type=stored.content_type,
                    attachment=attachment,
                    headers=stored.headers,
                    source=draft.source,
                    status=draft.status,
                    parts=[new_part if part == NEW_PART else part for part in draft.parts],
                )
                position = await self._bus.call(sender.send(attempt.key, stored.body, **options | draft.delay_options))
        # A request is cancelled if its sender disconnects.
        except UnreachableError, QuotaExceededError, RollbackError, asyncio.CancelledError:
            attempt.failed_at = time.time()
            self._failed[_hash_draft(draft)] = attempt
            raise
        if attempt.failed_at:
            request = _hash_draft(draft)
            if self._failed.get(request) is attempt:
                del self._failed[request]  # without a key, the next identical request is a new alert
        elif not draft.key:
            sender.forget(key)  # no other request knows it
        return PublishResult(stored, position, attachment, problem)

    def _fit_to_budget(self, token: Token, draft: Draft, attempt: _Attempt) -> Draft:
        """Return the form of a draft that its token has paid for. Retries are free, so an outage drains no budget."""
        upload = draft.upload
        if upload is not None and upload.is_essential and attempt.attachment is None:
            # This comes first, so that a refused request costs nothing, however often it is retried.
            self._budgets.require(token, draft.room_id, "files", upload.size + FILE_OVERHEAD)
        if attempt.charged_as is None:
            attempt.charged_as = self._charge(token, draft)
        return draft if attempt.charged_as == "whole" else shorten_draft(draft)

    def _charge(self, token: Token, draft: Draft) -> Literal["whole", "shortened"]:
        reserve = choose_reserve(draft)
        if reserve is None:
            self._budgets.charge(token, draft.room_id, "messages", measure_draft(draft))
            return "whole"
        if self._budgets.try_charge(token, draft.room_id, "messages", measure_draft(draft)):
            return "whole"
        self._budgets.charge(token, draft.room_id, reserve, measure_draft(shorten_draft(draft)))
        return "shortened"

    async def _store_file(self, token: Token, room: Room, upload: Upload, attempt: _Attempt) -> str | None:
        """Set the attempt's attachment, or return why the message must go without it."""
        size = upload.size + FILE_OVERHEAD
        if not self._budgets.try_charge(token, room.id, "files", size):
            return "this source is over its budget for files"
        try:
            attempt.attachment = await room.put_blob(upload.file, upload.name, media_type=guess_type(upload.name)[0])
        except UnibusError as error:
            self._budgets.refund(token, "files", size)
            if isinstance(error, QuotaExceededError | TooLargeError | StorageUnavailableError):
                # The gateway signs this text, so it must not quote `error.message`, which the node chooses.
                return f"the server cannot store it: {error.title.lower()}"
            raise
        return None

    def _find_failed(self, draft: Draft) -> _Attempt | None:
        """Return the attempt that a draft retries, if any."""
        attempt = self._failed.get(_hash_draft(draft)) if self._failed else None
        if attempt is None or time.time() - attempt.failed_at > RETRY_WINDOW:
            return None
        has_recovered = self._resolved_at.get(_hash_series(draft), 0) > attempt.started_at
        return None if has_recovered and draft.status != "resolved" else attempt

    async def _compare(self, room: Room, draft: Draft, position: Position) -> Attachment | Blob | None:
        """Check that the message at `position` is the draft's, unless it was deleted, and return its attachment."""
        for message in await self._bus.call(room.frame_messages(position)):
            if message.position == position:
                status = message.alert.status if message.alert else None
                stored = message.text, message.content_type, message.headers, status, message.reply_to
                is_same = stored == (draft.body, draft.content_type, draft.headers, draft.status, draft.reply_to)
                if not is_same and message.headers.get(ORIGINAL_HEADER) != hash_content(draft):
                    raise ConstraintError("this Idempotency-Key was used for another message: send a new key")
                return message.attachment
        return None
