"""Sends the messages that the local page has handed over: once, in each room's order, and without an open page."""

import asyncio
import io
import logging
import mimetypes
import secrets
from collections.abc import Callable
from contextlib import AbstractContextManager, aclosing, suppress
from datetime import UTC, datetime, timedelta
from typing import Protocol

from pydantic import AwareDatetime, Field

from unibus import Client, Position
from unibus.apps.pager.changes import Changes
from unibus.apps.ui.session.answers import find_answer_problem
from unibus.apps.ui.session.sending import OutgoingMessage, UnsendableError, send_message
from unibus.apps.ui.session.timeline import RoomTimeline
from unibus.apps.ui.session.trust import Warnings
from unibus.apps.ui.session.unsent import ID_PATTERN, UnsentStore
from unibus.apps.ui.views.render_worker import run_job
from unibus.apps.ui.wording import describe_error
from unibus.client._state.frame_order import MAX_CLOCK_SKEW
from unibus.errors import KeyStoreError, RollbackError, UnavailableError, UnibusError, UnknownUserError

RETRY_INTERVAL = 0.5  # seconds
MAX_SENT_ENTRIES = 20  # which stay listed, in memory, until a page's timeline shows them
_PREFIX = "message-"
_ATTACHMENT = "file"
_log = logging.getLogger(__name__)


class OutboxEntry(OutgoingMessage, extra="allow"):
    """A message in the outbox. Its JSON is a stored format.

    Attributes:
        name: That of the attached file.
        answers: It is meant to answer a question, or to acknowledge or resolve an alert.
        number: Orders the entries.
        position: Set once the bus has stored it.
        error: Why it was rejected. It then waits for the user, and so do the room's later entries.
        failure: Why an answer did not count. It is listed until it is discarded, and blocks nothing.
    """

    id: str = Field(pattern=ID_PATTERN)
    room: str
    name: str | None = None
    answers: bool = False
    number: int = 0
    queued_at: AwareDatetime = Field(default_factory=lambda: datetime.now(UTC))
    position: str | None = None
    error: str | None = None
    failure: str | None = None


class _Session(Protocol):
    changes: Changes
    feeds: dict[str, RoomTimeline]
    warnings: Warnings

    @property
    def client(self) -> Client: ...

    @property
    def is_online(self) -> bool: ...

    def track_transfer(self, name: str) -> AbstractContextManager[Callable[[int, int], None]]: ...


class Outbox:
    """The messages in a store. A message leaves the disk only after the bus has stored it.

    Attributes:
        version: Changes whenever the entries do.
    """

    def __init__(self, session: _Session, store: UnsentStore) -> None:
        self.store = store
        self.version = secrets.token_hex(8)
        self._session = session
        self._entries: dict[str, OutboxEntry] = {}
        self._inherited_ids: set[str] | None = None  # of an earlier launch's entries; None until those are loaded
        self._changed = asyncio.Event()

    def list_entries(self) -> list[OutboxEntry]:
        """Return the entries in order, without those of a store that cannot be opened."""
        with suppress(KeyStoreError):
            self._load()
        return list(self._entries.values())

    def attach(self, entry_id: str, content: bytes) -> None:
        """Store the file of an entry that is added next. This blocks, and may run in a thread."""
        self.store.attach(_PREFIX + entry_id, _ATTACHMENT, content)

    def add(self, entry: OutboxEntry) -> None:
        """Store an entry, unless its id is known. Raise `KeyStoreError` if it cannot be stored."""
        self._load()
        if entry.id in self._entries:
            return
        entry.number = 1 + max((other.number for other in self._entries.values()), default=0)
        self._write(entry)
        self._entries[entry.id] = entry
        self._notify()

    def retry(self, entry_id: str) -> None:
        """Send a rejected entry again."""
        if entry := self._entries.get(entry_id):
            entry.error = None
            self._record(entry)

    def discard(self, entry_id: str) -> None:
        """Remove an entry that was sent or rejected."""
        entry = self._entries.get(entry_id)
        if entry and (entry.position or entry.error):
            self.store.remove(_PREFIX + entry.id)
            del self._entries[entry.id]
            self._notify()

    async def run(self) -> None:
        """Send until cancelled. Each room has a task, so that an upload holds back only its own room."""
        senders: dict[str, asyncio.Task[None]] = {}
        async with asyncio.TaskGroup() as group:
            while True:
                self._changed.clear()
                for room_id in {entry.room for entry in self.list_entries()}:
                    is_idle = room_id not in senders or senders[room_id].done()
                    if is_idle and self._find_next(room_id):
                        senders[room_id] = group.create_task(self._send_in_order(room_id), name=f"outbox {room_id}")
                        senders[room_id].add_done_callback(lambda _: self._changed.set())  # a closing feed cancels it
                await self._changed.wait()

    def _load(self) -> None:
        if self._inherited_ids is not None:
            return
        entries = map(OutboxEntry.model_validate_json, self.store.read_documents(_PREFIX).values())
        self._entries = {entry.id: entry for entry in sorted(entries, key=lambda entry: entry.number)}
        self._inherited_ids = set(self._entries)
        self._notify()

    def _write(self, entry: OutboxEntry) -> None:
        self.store.write(_PREFIX + entry.id, entry.model_dump_json().encode())

    def _record(self, entry: OutboxEntry) -> None:
        """Save and publish an entry's progress. If the disk fails, the next launch finds the outcome in the room."""
        try:
            if entry.position and not entry.failure:
                self.store.remove(_PREFIX + entry.id)
            else:
                self._write(entry)
        except KeyStoreError as error:
            _log.warning("%s", error.message)
        sent = [other for other in self._entries.values() if other.position and not other.failure]
        for other in sent[:-MAX_SENT_ENTRIES]:
            del self._entries[other.id]
        self._notify()

    def _notify(self) -> None:
        self.version = secrets.token_hex(8)
        self._changed.set()
        self._session.changes.notify()

    def _find_next(self, room_id: str) -> OutboxEntry | None:
        """Return a room's first unsent entry, unless that entry waits for the user."""
        unsent = (entry for entry in self._entries.values() if entry.room == room_id and not entry.position)
        first = next(unsent, None)
        return first if first and not first.error else None

    async def _send_in_order(self, room_id: str) -> None:
        while entry := self._find_next(room_id):
            await self._session.changes.wait_until(lambda: self._session.is_online)
            try:
                await self._send(entry)
            except UnavailableError, RollbackError, UnknownUserError:  # the session decides what a rejection means
                await asyncio.sleep(RETRY_INTERVAL)
                continue
            except UnibusError as error:
                self._session.warnings.report(error)
                entry.error = describe_error(error, "local")
            except UnsendableError as error:
                entry.error = str(error)
            except Exception as error:  # noqa: BLE001 - or one message would end the session, at every launch
                _log.exception("internal error while sending a message")
                entry.error = f"internal error {type(error).__name__}: see the log, and report it"
            self._record(entry)

    async def _send(self, entry: OutboxEntry) -> None:
        session = self._session
        feed = session.feeds.get(entry.room)
        if feed is None:
            raise UnsendableError("you are not in this room")
        position = await self._find_sent(feed, entry)
        if position is None:
            if entry.name and not entry.blob:
                await self._upload(feed, entry, entry.name)
            position = await send_message(session.client, feed, entry, run_job)
        if entry.answers and entry.reply_to:
            near = Position.parse(entry.reply_to.near)
            entry.failure = await find_answer_problem(feed, session.changes, entry.reply_to.id, near, position)
        entry.position = str(position)

    async def _find_sent(self, feed: RoomTimeline, entry: OutboxEntry) -> Position | None:
        """Find an entry that an earlier launch has sent. A client itself looks for a key only in recent messages."""
        if entry.id not in (self._inherited_ids or ()):
            return None
        since = entry.queued_at - timedelta(seconds=MAX_CLOCK_SKEW)
        async with aclosing(feed.room.messages(since, follow=False, on_rejected=lambda _: None)) as messages:
            async for message in messages:
                if message.idempotency_key == entry.id and message.sender_id == feed.user_id:
                    return message.position
        return None

    async def _upload(self, feed: RoomTimeline, entry: OutboxEntry, name: str) -> None:
        content = await asyncio.to_thread(self.store.read, f"{_PREFIX}{entry.id}.{_ATTACHMENT}")
        if content is None:
            raise UnsendableError("the stored file is missing or damaged: attach it again")
        media_type = mimetypes.guess_type(name)[0]
        with self._session.track_transfer(entry.id) as progress:
            blob = await feed.room.put_blob(io.BytesIO(content), name, media_type=media_type, progress=progress)
        feed.sender.last_upload = blob
        entry.blob = blob.id
        self._notify()
