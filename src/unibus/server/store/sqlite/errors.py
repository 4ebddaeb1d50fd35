"""Translates SQLite errors into actionable messages.

The messages may reach clients, so they must never include a path, statement or value.
"""

import sqlite3

from unibus._errors import StorageUnavailableError
from unibus.model.api.health import HealthReason

CLOSED = "the store is closed: the daemon is stopping, try again when it is back"

DISK_FULL = "the disk is full: free some space and try again"

# Keyed by result code (https://www.sqlite.org/rescode.html). Extended codes take precedence over primary ones.
_MESSAGES = {
    sqlite3.SQLITE_FULL: DISK_FULL,
    sqlite3.SQLITE_IOERR_SHMSIZE: DISK_FULL,  # a full disk while opening the store
    sqlite3.SQLITE_IOERR: "disk I/O error: check the system log, then free space or replace the disk",
    sqlite3.SQLITE_READONLY: "the store's files are read-only: give the daemon's user write access to them",
    sqlite3.SQLITE_PERM: "the store's files are not accessible: give the daemon's user access to them",
    sqlite3.SQLITE_CANTOPEN: "the store's files cannot be opened: check that they exist and are writable",
    sqlite3.SQLITE_BUSY: "the store is locked by another process: stop it and try again",
    sqlite3.SQLITE_CORRUPT: "the store's file is damaged: stop the daemon and restore a backup",
    sqlite3.SQLITE_NOTADB: "the store's file is damaged: stop the daemon and restore a backup",
    sqlite3.SQLITE_NOMEM: "the node is out of memory: free some and try again",
}


def primary_code(error: BaseException | None) -> int:
    """Return SQLite's primary result code, or 0 if the error did not come from SQLite."""
    return int(getattr(error, "sqlite_errorcode", 0)) & 0xFF


def translate_error(error: sqlite3.Error) -> StorageUnavailableError:
    """Translate a SQLite error."""
    code = getattr(error, "sqlite_errorcode", 0)
    fallback = f"the store failed with sqlite error {code}: please report this as a bug"
    return StorageUnavailableError(_MESSAGES.get(code) or _MESSAGES.get(primary_code(error), fallback))


class SqliteHealth:
    """Tracks the problems revealed by recent reads and writes."""

    def __init__(self) -> None:
        self._write_error: str | None = None
        self._damage: str | None = None

    def record_error(self, error: sqlite3.Error, *, writing: bool) -> StorageUnavailableError:
        """Record an error and return its translation."""
        storage_error = translate_error(error)
        storage_error.__cause__ = error
        if primary_code(error) in (sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB):
            self._damage = storage_error.message
        elif writing:
            self._write_error = storage_error.message
        return storage_error

    def record_write(self) -> None:
        """Clear the write error. Known damage remains, because it may be elsewhere in the file."""
        self._write_error = None

    @property
    def cannot_write(self) -> bool:
        """Whether the last write failed for a possibly transient reason."""
        return self._write_error is not None

    @property
    def reasons(self) -> list[HealthReason]:
        """The known problems; empty if healthy."""
        reasons = []
        if self._damage:
            reasons.append(HealthReason(self._damage, "data-damaged"))
        if self._write_error:
            reasons.append(HealthReason(self._write_error))
        return reasons
