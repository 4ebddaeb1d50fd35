"""Named durable cursors: one locked file per room and name, in a directory beside the state file."""

import asyncio
import logging
import re
from pathlib import Path
from typing import Self

from filelock import AsyncFileLock

from unibus._util.files import replace
from unibus.client.messages import Position
from unibus.crypto.encoding import dump_json, load_json
from unibus.errors import CursorInUseError, InvalidInputError, KeyStoreError, describe_os_error
from unibus.model.numbering import MAX_NUMBER

SAVE_DELAY = 0.2  # seconds of progress that a killed process may repeat
LOCK_TIMEOUT = 1.0  # seconds; after a `break`, the previous reader holds the lock until asyncio finalizes its iterator
_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,63}")

log = logging.getLogger("unibus.client")


class DurableCursor:
    """An async context manager that locks a cursor. `position` is that of the last processed message, if any."""

    def __init__(self, state_path: Path | None, room: str, name: str) -> None:

        if not _NAME.fullmatch(name):
            raise InvalidInputError(f"invalid durable name {name!r}: use up to 64 letters, digits, '.', '_' and '-'")
        if state_path is None:
            raise InvalidInputError("a durable cursor is kept beside the state file: pass state= to connect()")
        self.position: Position | None = None
        self._name = name
        self._path = state_path.with_name(f"{state_path.name}.cursors") / f"{room}.{name}.json"
        self._lock = AsyncFileLock(self._path.with_suffix(".lock"), mode=0o600, run_in_executor=False)
        self._saved: Position | None = None
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.TimerHandle | None = None

    async def __aenter__(self) -> Self:
        try:
            self._path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            await self._lock.acquire(LOCK_TIMEOUT)
        except TimeoutError as error:
            raise CursorInUseError(
                f"durable cursor {self._name!r} is in use by another reader of this room: stop it or use another name"
            ) from error
        except OSError as error:
            raise KeyStoreError(f"cannot lock {self._path}: {describe_os_error(error)}") from error
        try:
            self.position = self._saved = _load(self._path)
        except KeyStoreError:
            await self._lock.release()
            raise
        return self

    async def __aexit__(self, *_: object) -> None:
        try:
            self._save()
        finally:
            await self._lock.release()

    def initialize(self, position: Position) -> None:
        """Save where a new cursor starts, so that nothing is skipped if the process dies before its first message."""
        if self.position is None:
            self.position = position
            self._save()

    def advance(self, position: Position) -> None:
        """Record that the message at `position` was processed."""
        self.position = position
        if self._timer is None:
            self._timer = self._loop.call_later(SAVE_DELAY, self._save_in_background)
        elif self._loop.time() >= self._timer.when():  # overdue: the caller blocks the event loop, or a save failed
            self._save()

    def _save_in_background(self) -> None:
        try:
            self._save()
        except KeyStoreError as error:
            log.warning("%s", error.message)

    def _save(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        if self.position != self._saved:
            try:
                replace(self._path, dump_json(self.position))
            except OSError as error:
                raise KeyStoreError(f"cannot save the cursor {self._path}: {describe_os_error(error)}") from error
        self._saved, self._timer = self.position, None


def _load(path: Path) -> Position | None:
    try:
        value = load_json(path.read_bytes())
    except FileNotFoundError:
        return None
    except OSError as error:
        raise KeyStoreError(f"cannot read the cursor {path}: {describe_os_error(error)}") from error
    except InvalidInputError:
        value = None
    match value:
        case [int(sequence), int(offset)] if 0 <= sequence <= MAX_NUMBER and offset >= -1:
            return Position(sequence, offset)
    raise KeyStoreError(f"the cursor {path} is damaged: delete it to start again")
