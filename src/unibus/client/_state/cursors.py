"""Named durable cursors: one locked file per room and name, in a directory beside the state file."""

import asyncio
import logging
import re
import threading
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple, Self

import filelock  # loads its async locks, which are slow to import, on first use

from unibus._errors import describe_os_error
from unibus._machine.profile_files import ProfileFile
from unibus._util.tasks import cancel_tasks
from unibus._util.versions import FileFormat
from unibus.client._checkpoint import Checkpoint, Watermark
from unibus.client.messages import Bookmark, Position
from unibus.errors import CursorInUseError, InvalidInputError, KeyStoreError, UnibusError
from unibus.model.names import ROOM_ID
from unibus.model.numbering import MAX_NUMBER

SAVE_DELAY = 0.2  # seconds of progress that a killed process may repeat
LOCK_TIMEOUT = 1.0  # seconds; after a `break`, the previous reader holds the lock until asyncio finalizes its iterator
_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,63}")
_FORMAT = FileFormat("cursor file", "its reader starts like a new one, and may repeat or skip messages")

log = logging.getLogger("unibus.client")


def cursor_path(state_path: Path, room: str, name: str) -> Path:
    return ProfileFile.CURSORS.beside(state_path) / f"{room}.{name}.json"


class DurableCursor:
    """An async context manager that locks a cursor.

    `sync_output` is called in a thread before each save, and must make the results of the processed messages durable.

    Attributes:
        bookmark: After the last processed message, if any.
        caught_up_at: When the reader last had nothing left to read or was told of a loss, in Unix seconds. For a new
            cursor, and for a file without this member, it is when the cursor was opened.
        reported_losses: The sequence after each loss of the whole bus that the reader has been told of.
    """

    def __init__(
        self, state_path: Path | None, room: str, name: str, sync_output: Callable[[], None] | None = None
    ) -> None:
        if not _NAME.fullmatch(name):
            raise InvalidInputError(
                f"invalid durable name {name!r:.200}: use up to 64 letters, digits, '.', '_' and '-'"
            )
        if state_path is None:
            raise InvalidInputError("a durable cursor is kept beside the state file: pass state= to connect()")
        self.bookmark: Bookmark | None = None
        self.caught_up_at = time.time()
        self.reported_losses: tuple[int, ...] = ()
        self._name = name
        self._sync_output = sync_output
        self._path = cursor_path(state_path, room, name)
        self._lock = filelock.AsyncFileLock(self._path.with_suffix(".lock"), mode=0o600, run_in_executor=False)
        self._saved: Bookmark | None = None
        self._saved_caught_up_at = 0.0
        self._loop = asyncio.get_running_loop()
        self._write_lock = threading.Lock()  # a write continues in its thread after a cancellation
        self._due_at: float | None = None
        self._task: asyncio.Task[None] | None = None

    async def __aenter__(self) -> Self:
        try:
            self._path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            await self._lock.acquire(LOCK_TIMEOUT)
        except TimeoutError as error:
            raise CursorInUseError(
                f"durable cursor {self._name!r} is in use by another reader of this room, such as a second copy of "
                "this program: stop it or use another name"
            ) from error
        except OSError as error:
            raise KeyStoreError(f"cannot lock {self._path}: {describe_os_error(error)}") from error
        try:
            _FORMAT.load(self._path, self._restore)
        except UnibusError:
            await self._lock.release()
            raise
        return self

    def _restore(self, members: dict[str, Any]) -> None:
        self.bookmark = self._saved = _parse_bookmark(members)
        self.reported_losses = tuple(map(int, members.get("reported_losses", ())))
        if "caught_up_at" in members:
            self.caught_up_at = self._saved_caught_up_at = float(members["caught_up_at"])

    async def __aexit__(self, *_: object) -> None:
        try:
            await cancel_tasks(self._task)
            await self._save()
        finally:
            await self._lock.release()

    async def reset(self, bookmark: Bookmark) -> None:
        """Save where reading starts, so that nothing is skipped if the process dies before its first message."""
        self.bookmark = bookmark
        await self._save()

    async def advance(self, bookmark: Bookmark) -> None:
        """Record that the messages up to `bookmark` were processed."""
        self.bookmark = bookmark
        if self._due_at is not None and self._loop.time() >= self._due_at:
            await self._save()  # overdue: the caller blocks the event loop, or a save failed
        elif self._due_at is None:
            self._due_at = self._loop.time() + SAVE_DELAY
            if self._task is None or self._task.done():
                self._task = self._loop.create_task(self._save_when_due(), name="save cursor")

    async def mark_caught_up(self, now: float, save_interval: float) -> None:
        """Record that nothing is left to read. That alone causes a write only every `save_interval` seconds."""
        self.caught_up_at = now
        if self.bookmark is not None and abs(now - self._saved_caught_up_at) >= save_interval:
            self._saved = None  # makes the next save write the unchanged bookmark too
            await self.advance(self.bookmark)

    def add_reported_loss(self, sequence: int) -> None:
        """Remember a loss with the next save, and forget the losses that the reader has passed."""
        position = self.bookmark.position.sequence if self.bookmark else 0
        self.reported_losses = (*(loss for loss in self.reported_losses if loss >= position), sequence)
        self._saved = None  # makes the next save write the unchanged bookmark too

    async def _save_when_due(self) -> None:
        try:
            while self._due_at is not None:
                await asyncio.sleep(self._due_at - self._loop.time())
                await self._save()
        except UnibusError as error:
            log.warning("%s", error.message)

    async def _save(self) -> None:
        self._due_at = None
        if self.bookmark != self._saved:
            try:
                await asyncio.to_thread(self._write)
            except UnibusError:
                self._due_at = self._loop.time()
                raise

    def _write(self) -> None:
        with self._write_lock:
            bookmark = self.bookmark  # the event loop may advance it meanwhile
            caught_up_at = self.caught_up_at
            if bookmark and bookmark != self._saved:
                if self._sync_output is not None:
                    self._sync_output()
                losses = {"reported_losses": self.reported_losses} if self.reported_losses else {}
                _FORMAT.save(self._path, {**bookmark._asdict(), "caught_up_at": caught_up_at, **losses})
                self._saved = bookmark
                self._saved_caught_up_at = caught_up_at


class SavedCursor(NamedTuple):
    """A cursor's file. The reader had missed nothing up to `kept_up_at` (Unix seconds), if the file tells."""

    room: str
    name: str
    bookmark: Bookmark
    kept_up_at: float | None


def list_cursors(state_path: Path) -> tuple[list[SavedCursor], list[UnibusError]]:
    """Return the cursors beside a state file, and an error for each unreadable file.

    A save replaces a file atomically, so this needs no lock.
    """
    directory = ProfileFile.CURSORS.beside(state_path)
    try:
        paths = sorted(directory.iterdir())
    except FileNotFoundError:
        paths = []
    except OSError as error:
        raise KeyStoreError(f"cannot list {directory}: {describe_os_error(error)}") from error
    cursors = []
    errors = []
    for path in paths:
        room, _, name = path.stem.partition(".")
        if path.suffix == ".json" and ROOM_ID.fullmatch(room):  # neither a lock nor an unfinished write
            try:
                if cursor := _FORMAT.load(path, partial(_parse_saved, room, name)):
                    cursors.append(cursor)
            except UnibusError as error:
                errors.append(error)
    return cursors, errors


def _parse_saved(room: str, name: str, members: dict[str, Any]) -> SavedCursor:
    bookmark = _parse_bookmark(members)
    if "caught_up_at" not in members:
        return SavedCursor(room, name, bookmark, None)
    # In a busy room, a reader can keep up although another frame is always waiting.
    kept_up_at = max(float(members["caught_up_at"]), bookmark.checkpoint.stored_at / 1_000_000)
    return SavedCursor(room, name, bookmark, kept_up_at)


def _parse_bookmark(members: dict[str, Any]) -> Bookmark:
    match members["position"], members["checkpoint"]:
        case [[int(sequence), int(offset)], [int(frame), int(stored_at), int(sent_at), [int(highest), int(latest)]]]:
            if offset >= -1 and all(0 <= number <= MAX_NUMBER for number in (sequence, frame, stored_at)):
                checkpoint = Checkpoint(frame, stored_at, sent_at, Watermark(highest, latest))
                return Bookmark(Position(sequence, offset), checkpoint)
    raise InvalidInputError("malformed cursor")
