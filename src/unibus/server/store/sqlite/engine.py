"""The `Store` of a single node: one SQLite file in WAL mode.

One writer group-commits all writes and acknowledges them only after the sync. Reads use separate connections and never
wait for writes.
"""

import asyncio
import sqlite3
import time
from collections.abc import Iterable, Sequence
from contextlib import AsyncExitStack, suppress
from pathlib import Path
from typing import Any, Self

import aiosqlite

from unibus.errors import BackupInvalidError, InvalidInputError, StartupError, StorageUnavailableError, reason_of
from unibus.model.health import StoreStatus
from unibus.server.store.interface import NO_TEXT, PAGE_BYTES, Append, Counts, Entry
from unibus.server.store.sqlite.commit import FORGOTTEN, STATEMENTS
from unibus.server.store.sqlite.errors import CLOSED, Condition, primary_code, unavailable
from unibus.server.store.sqlite.files import make_private, sqlite_path, tighten
from unibus.server.store.sqlite.plan import Adds, Claim, Forget, Probe
from unibus.server.store.sqlite.schema import STEPS, Step, prepare
from unibus.server.store.sqlite.snapshot import write_snapshot
from unibus.server.store.sqlite.writer import Writer

BUSY_TIMEOUT = 5.0  # seconds
WAL_KEPT = 64 * 1024 * 1024  # bytes of the write-ahead log that stay allocated after a burst
_AGAIN = 0.01  # seconds
LARGEST = 2**63 - 1
SYNCHRONOUS = ("off", "normal", "full", "extra")

# Stops at the entry that reaches the page size. SQLite knows a value's length without reading the value.
_ENTRIES = """SELECT position, value FROM entries
    WHERE log = (SELECT id FROM logs WHERE name = ?1) AND position > ?2 AND position <= coalesce((
        SELECT min(position) FROM (SELECT position, sum(length(value)) OVER (ORDER BY position) AS bytes FROM entries
        WHERE log = (SELECT id FROM logs WHERE name = ?1) AND position > ?2 ORDER BY position LIMIT ?3)
        WHERE bytes >= ?4), ?5) ORDER BY position LIMIT ?3"""
_LAST = """SELECT position, value FROM entries WHERE log = (SELECT id FROM logs WHERE name = ?)
    ORDER BY position DESC LIMIT 1"""
_ATTACHMENTS = """SELECT position, value FROM attachments WHERE log = (SELECT id FROM logs WHERE name = ?)
    AND name = ? AND position > ? ORDER BY position LIMIT ?"""
_COUNTS = """SELECT count(*), coalesce(sum((SELECT max(position) FROM entries WHERE log = logs.id)), 0) FROM logs
    WHERE name >= ? AND name < ?"""
_FEW = "SELECT count(*) <= 100 FROM (SELECT 1 FROM logs WHERE name >= ? AND name < ? LIMIT 101)"
# Rows are never deleted, so the highest rowid is the row count. Subtracting the logs outside the prefix avoids a scan,
# which takes 0.3 s for 100,000 rooms.
_COUNTS_BESIDE = """SELECT (SELECT coalesce(max(id), 0) FROM logs) - count(*),
    (SELECT coalesce(max(rowid), 0) FROM entries)
    - coalesce(sum((SELECT max(position) FROM entries WHERE log = logs.id)), 0) FROM logs WHERE name < ? OR name >= ?"""
_LOGS = "SELECT name FROM logs WHERE name >= ? AND name < ? ORDER BY name LIMIT ?"
_FORGOTTEN_UNTIL = "SELECT max(expires_at) FROM claims WHERE name = ?"
_MARKS = "SELECT name, value FROM marks WHERE name >= ? AND name < ? ORDER BY name LIMIT ?"


class SqliteStore:
    """A `Store` in one file. Create it with `open` and release it with `close`."""

    def __init__(
        self,
        path: Path,
        writing: sqlite3.Connection,
        reading: aiosqlite.Connection,
        counting: aiosqlite.Connection,
        owned: AsyncExitStack,
    ) -> None:
        self._path = path
        self._reading = reading
        self._counting = counting  # separate, so that full scans do not block other reads
        self._owned = owned
        self._condition = Condition()
        self._writer = Writer(writing, self._condition)
        self._closing: asyncio.Task[None] | None = None

    @classmethod
    async def open(
        cls,
        path: Path,
        *,
        steps: Sequence[Step] = STEPS,
        busy_timeout: float = BUSY_TIMEOUT,
        synchronous: str = "FULL",
    ) -> Self:
        """Open the store, creating or migrating it if needed.

        Args:
            path: The database file.
            migrations: The schema migrations.
            busy_timeout: Seconds to wait for another process's lock.
            synchronous: SQLite's `synchronous` pragma. Only FULL and EXTRA make commits durable.

        Returns:
            The open store.

        Raises:
            StartupError: The file is unusable.
            StorageUnavailableError: The disk failed.
        """
        try:
            path = sqlite_path(path)
            make_private(path)
            async with AsyncExitStack() as owned:
                reading, counting = [
                    await owned.enter_async_context(aiosqlite.connect(path, timeout=busy_timeout, isolation_level=None))
                    for _ in range(2)
                ]
                await prepare(reading, path, steps)
                tighten(path)
                settings = (
                    "journal_mode = WAL",
                    f"synchronous = {synchronous}",
                    "foreign_keys = ON",
                    f"journal_size_limit = {WAL_KEPT}",
                    "temp_store = MEMORY",  # avoids a statement journal file on every commit
                )
                writing = await asyncio.to_thread(_for_writing, path, busy_timeout, settings)
                for other in (reading, counting):
                    await other.execute_fetchall("PRAGMA query_only = ON")
                return cls(path, writing, reading, counting, owned.pop_all())
        except OSError as error:
            reason = reason_of(error)
            raise StartupError(f"cannot use {path} as the store: {reason}; fix it or use another path") from error
        except sqlite3.Error as error:
            raise unavailable(error) from error

    async def append(self, *changes: Append) -> None:
        """See `Store.append`."""
        try:
            await self._writer.write(Adds(changes))
        except UnicodeEncodeError as error:
            raise InvalidInputError(NO_TEXT) from error

    async def last(self, log: str) -> Entry | None:
        """See `Store.last`."""
        return next((Entry(*row) for row in await self._read(_LAST, _name(log))), None)

    async def entries(self, log: str, after: int, limit: int) -> list[Entry]:
        """See `Store.entries`."""
        found = await self._read(_ENTRIES, _name(log), _whole(after), _count(limit), PAGE_BYTES, LARGEST)
        return [Entry(*row) for row in found]

    async def logs(self, prefix: str, after: str, limit: int) -> list[str]:
        """See `Store.logs`."""
        return [str(name, "utf-8") for (name,) in await self._read(_LOGS, *_range(prefix, after), _count(limit))]

    async def attachments(self, log: str, name: str, after: int, limit: int) -> list[Entry]:
        """See `Store.attachments`."""
        rows = await self._read(_ATTACHMENTS, _name(log), _name(name), _whole(after), _count(limit))
        return [Entry(*row) for row in rows]

    async def marks(self, prefix: str, after: str, limit: int) -> list[tuple[str, bytes]]:
        """See `Store.index_entries`."""
        rows = await self._read(_MARKS, *_range(prefix, after), _count(limit))
        return [(str(name, "utf-8"), value) for name, value in rows]

    async def claim(self, name: str, expires_at: int) -> bool:
        """See `Store.claim`."""
        return await self._writer.write(Claim(_name(name), _whole(expires_at))) == 1

    async def forget_claims(self, now: int) -> int:
        """See `Store.prune_claims`."""
        return await self._writer.write(Forget(_whole(now)))

    async def forgotten(self) -> int:
        """See `Store.pruned_until`."""
        ((until,),) = await self._read(_FORGOTTEN_UNTIL, FORGOTTEN)
        return int(until or 0)

    async def sync(self) -> None:
        """See `Store.sync`: there is no other node."""
        self._require_open()

    def check_current(self) -> None:
        """Do nothing: a store with a single writer is always current."""

    def current(self) -> None:
        """Return None: a store with a single writer is never stale."""

    async def snapshot(self, path: Path) -> None:
        """See `Store.snapshot`."""
        self._require_open()
        try:
            await write_snapshot(self._path, path)
        except OSError as error:
            raise StorageUnavailableError(f"cannot write a store snapshot: {reason_of(error)}") from error
        except sqlite3.Error as error:
            if primary_code(error) in (sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB, sqlite3.SQLITE_CONSTRAINT):
                raise BackupInvalidError(f"SQLite cannot copy the database: {error}") from error
            raise unavailable(error) from error

    async def counts(self, prefix: str) -> Counts:
        """See `Store.counts`."""
        found = _range(prefix, "")
        ((few,),) = await self._ask(self._counting, _FEW, *found)
        ((logs, entries),) = await self._ask(self._counting, _COUNTS if few else _COUNTS_BESIDE, *found)
        return Counts(logs, entries)

    async def posture(self) -> StoreStatus:
        """See `Store.posture`. After a failed write, this probes whether the disk has recovered."""
        if self._condition.cannot_write:
            with suppress(StorageUnavailableError):
                await self._writer.write(Probe())
        self._require_open()
        forgotten = None
        with suppress(StorageUnavailableError):  # `reasons` says why
            forgotten = await self.forgotten() or None
        try:
            journal_mode, synchronous = await self._writer.ask(_settings)
        except sqlite3.Error as error:
            raise self._condition.refused(error, writing=False) from error
        return describe(journal_mode, synchronous, self._condition.reasons, pruned_until=forgotten)

    async def close(self) -> None:
        """See `Store.close`."""
        if self._closing is None:
            self._closing = asyncio.create_task(self._close())
        await asyncio.shield(self._closing)

    async def _close(self) -> None:
        await self._writer.close()
        await self._owned.aclose()

    async def _read(self, statement: str, *values: object) -> Iterable[Any]:
        return await self._ask(self._reading, statement, *values)

    def _require_open(self) -> None:
        if self._closing is not None:
            raise StorageUnavailableError(CLOSED)

    async def _ask(self, db: aiosqlite.Connection, statement: str, *values: object) -> Iterable[Any]:
        self._require_open()
        try:
            return await db.execute_fetchall(statement, values)
        except sqlite3.Error as error:
            raise self._condition.refused(error, writing=False) from error


def _for_writing(path: Path, busy_timeout: float, settings: Iterable[str]) -> sqlite3.Connection:
    db = sqlite3.connect(
        path,
        timeout=busy_timeout,
        isolation_level=None,
        check_same_thread=False,
        cached_statements=STATEMENTS,
    )
    try:
        for setting in settings:
            _set(db, setting, busy_timeout)
    except BaseException:
        db.close()
        raise
    return db


def _set(db: sqlite3.Connection, setting: str, busy_timeout: float) -> None:
    # SQLite skips the busy handler when changing the journal mode, because two waiters would deadlock.
    until = time.monotonic() + busy_timeout
    while True:
        try:
            db.execute(f"PRAGMA {setting}")
        except sqlite3.OperationalError as error:
            if primary_code(error) != sqlite3.SQLITE_BUSY or time.monotonic() >= until:
                raise
            time.sleep(_AGAIN)
        else:
            return


def _settings(db: sqlite3.Connection) -> tuple[str, int]:
    ((journal_mode,),) = db.execute("PRAGMA journal_mode")
    ((synchronous,),) = db.execute("PRAGMA synchronous")
    return journal_mode, synchronous


def describe(
    journal_mode: str, synchronous: int, reasons: Sequence[str], *, pruned_until: int | None = None
) -> StoreStatus:
    """Build the store's status from SQLite's `journal_mode` and `synchronous` pragmas.

    The store is durable if commits are synced before they return: https://www.sqlite.org/pragma.html#pragma_synchronous
    """
    return StoreStatus(
        engine="sqlite",
        durable=journal_mode not in ("memory", "off") and SYNCHRONOUS[synchronous] in ("full", "extra"),
        journal_mode=journal_mode,
        synchronous=SYNCHRONOUS[synchronous],
        reasons=list(reasons),
        claims_pruned_until=pruned_until,
    )


def _name(text: str) -> bytes:
    try:
        return text.encode()
    except UnicodeEncodeError as error:
        raise InvalidInputError(NO_TEXT) from error


def _range(prefix: str, after: str) -> tuple[bytes, bytes]:
    # A half-open range. UTF-8 never contains 0xff, and appending a zero byte gives a name's immediate successor.
    start = _name(prefix)
    return max(start, _name(after) + b"\0"), start + b"\xff"


def _whole(number: int) -> int:
    return max(-LARGEST, min(number, LARGEST))


def _count(limit: int) -> int:
    # SQLite treats a negative LIMIT as unlimited.
    return max(0, _whole(limit))
