"""The `Store` of a single node: one SQLite file in WAL mode.

One writer group-commits all writes and acknowledges them only after the sync. Reads use separate connections and never
wait for writes, except for the first read of an index total.
"""

import asyncio
import sqlite3
import time
from collections.abc import Iterable, Sequence
from contextlib import AsyncExitStack, suppress
from pathlib import Path
from typing import Any, Self

import aiosqlite

from unibus._errors import BackupInvalidError, StartupError, StorageUnavailableError, describe_os_error
from unibus.errors import InvalidInputError
from unibus.model.api.health import HealthReason, StoreStatus
from unibus.server.store.interface import INVALID_UNICODE, PAGE_BYTES, Append, Entry, IndexTotal, LogCounts
from unibus.server.store.sqlite.commit import WATERMARK_NAME
from unibus.server.store.sqlite.errors import CLOSED, SqliteHealth, primary_code, translate_error
from unibus.server.store.sqlite.files import create_private, restrict_permissions, sqlite_path
from unibus.server.store.sqlite.plan import AppendGroup, Claim, Probe, PruneRequest
from unibus.server.store.sqlite.schema import MIGRATIONS, SchemaMigration, migrate
from unibus.server.store.sqlite.snapshot import write_snapshot
from unibus.server.store.sqlite.writer import SqliteWriter

BUSY_TIMEOUT = 5.0  # seconds
WAL_SIZE_LIMIT = 64 * 1024 * 1024  # bytes of the write-ahead log that stay allocated after a burst
_RETRY_INTERVAL = 0.01  # seconds
MAX_INTEGER = 2**63 - 1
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
_LOGS = "SELECT name FROM logs WHERE name >= ? AND name < ? ORDER BY name LIMIT ?"
_PRUNED_UNTIL = "SELECT max(expires_at) FROM claims WHERE name = ?"
_INDEX_ENTRIES = "SELECT name, value FROM index_entries WHERE name >= ? AND name < ? ORDER BY name LIMIT ?"


class SqliteStore:
    """A `Store` in one file. Create it with `open` and release it with `close`."""

    def __init__(
        self,
        path: Path,
        write_db: sqlite3.Connection,
        read_db: aiosqlite.Connection,
        count_db: aiosqlite.Connection,
        resources: AsyncExitStack,
    ) -> None:
        self._path = path
        self._read_db = read_db
        self._count_db = count_db  # separate, so that full scans do not block other reads
        self._resources = resources
        self._health = SqliteHealth()
        self._writer = SqliteWriter(write_db, self._health)
        self._closing: asyncio.Task[None] | None = None

    @classmethod
    async def open(
        cls,
        path: Path,
        *,
        migrations: Sequence[SchemaMigration] = MIGRATIONS,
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
            create_private(path)
            async with AsyncExitStack() as resources:
                read_db, count_db = [
                    await resources.enter_async_context(
                        aiosqlite.connect(path, timeout=busy_timeout, isolation_level=None)
                    )
                    for _ in range(2)
                ]
                await migrate(read_db, path, migrations)
                restrict_permissions(path)
                pragmas = (
                    "journal_mode = WAL",
                    f"synchronous = {synchronous}",
                    "foreign_keys = ON",
                    f"journal_size_limit = {WAL_SIZE_LIMIT}",
                    "temp_store = MEMORY",  # avoids a statement journal file on every commit
                )
                write_db = await asyncio.to_thread(_connect_writer, path, busy_timeout, pragmas)
                for db in (read_db, count_db):
                    await db.execute_fetchall("PRAGMA query_only = ON")
                return cls(path, write_db, read_db, count_db, resources.pop_all())
        except OSError as error:
            reason = describe_os_error(error)
            raise StartupError(f"cannot use {path} as the store: {reason}; fix it or use another path") from error
        except sqlite3.Error as error:
            raise translate_error(error) from error

    async def append(self, *changes: Append) -> None:
        try:
            await self._writer.write(AppendGroup(changes))
        except UnicodeEncodeError as error:
            raise InvalidInputError(INVALID_UNICODE) from error

    async def last(self, log: str) -> Entry | None:
        return next((Entry(*row) for row in await self._read(_LAST, _encode_name(log))), None)

    async def entries(self, log: str, after: int, limit: int) -> list[Entry]:
        rows = await self._read(
            _ENTRIES, _encode_name(log), _clamp(after), _clamp_limit(limit), PAGE_BYTES, MAX_INTEGER
        )
        return [Entry(*row) for row in rows]

    async def logs(self, prefix: str, after: str, limit: int) -> list[str]:
        return [
            str(name, "utf-8") for (name,) in await self._read(_LOGS, *_name_range(prefix, after), _clamp_limit(limit))
        ]

    async def attachments(self, log: str, name: str, after: int, limit: int) -> list[Entry]:
        rows = await self._read(_ATTACHMENTS, _encode_name(log), _encode_name(name), _clamp(after), _clamp_limit(limit))
        return [Entry(*row) for row in rows]

    async def index_entries(self, prefix: str, after: str, limit: int) -> list[tuple[str, bytes]]:
        rows = await self._read(_INDEX_ENTRIES, *_name_range(prefix, after), _clamp_limit(limit))
        return [(str(name, "utf-8"), value) for name, value in rows]

    async def index_total(self, prefix: str) -> IndexTotal:
        self._require_open()
        totals = self._writer.totals
        if (total := totals.get(prefix)) is not None:
            return total
        try:
            return await self._writer.execute(lambda db: totals.load(db, prefix))
        except sqlite3.Error as error:
            raise self._health.record_error(error, writing=False) from error

    async def claim(self, name: str, expires_at: int) -> bool:
        return await self._writer.write(Claim(_encode_name(name), _clamp(expires_at))) == 1

    async def prune_claims(self, now: int) -> int:
        return await self._writer.write(PruneRequest(_clamp(now)))

    async def pruned_until(self) -> int:
        """Return the Unix time up to which claims were pruned, or 0.

        Claims that expire by then are rejected, so setting the clock back cannot make a pruned name claimable again.
        """
        ((until,),) = await self._read(_PRUNED_UNTIL, WATERMARK_NAME)
        return int(until or 0)

    async def sync(self) -> None:
        """Do nothing, because there is no other node."""
        self._require_open()

    def check_current(self) -> None:
        """Do nothing: a store with a single writer is always current."""

    def stale_reason(self) -> None:
        """Return None: a store with a single writer is never stale."""

    async def snapshot(self, path: Path) -> None:
        self._require_open()
        try:
            await write_snapshot(self._path, path)
        except OSError as error:
            raise StorageUnavailableError(f"cannot write a store snapshot: {describe_os_error(error)}") from error
        except sqlite3.Error as error:
            if primary_code(error) in (sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB, sqlite3.SQLITE_CONSTRAINT):
                raise BackupInvalidError(f"SQLite cannot copy the database: {error}") from error
            raise translate_error(error) from error

    async def counts(self, prefix: str) -> LogCounts:
        ((logs, entries),) = await self._query(self._count_db, _COUNTS, *_name_range(prefix, ""))
        return LogCounts(logs, entries)

    async def status(self) -> StoreStatus:
        """After a failed write, this probes whether the disk has recovered."""
        if self._health.cannot_write:
            with suppress(StorageUnavailableError):
                await self._writer.write(Probe())
        self._require_open()
        pruned_until = None
        with suppress(StorageUnavailableError):  # `reasons` says why
            pruned_until = await self.pruned_until() or None
        try:
            journal_mode, synchronous = await self._writer.execute(_read_pragmas)
        except sqlite3.Error as error:
            raise self._health.record_error(error, writing=False) from error
        return build_status(journal_mode, synchronous, self._health.reasons, pruned_until=pruned_until)

    async def close(self) -> None:
        if self._closing is None:
            self._closing = asyncio.create_task(self._close())
        await asyncio.shield(self._closing)

    async def _close(self) -> None:
        await self._writer.close()
        await self._resources.aclose()

    async def _read(self, statement: str, *values: object) -> Iterable[Any]:
        return await self._query(self._read_db, statement, *values)

    def _require_open(self) -> None:
        if self._closing is not None:
            raise StorageUnavailableError(CLOSED)

    async def _query(self, db: aiosqlite.Connection, statement: str, *values: object) -> Iterable[Any]:
        self._require_open()
        try:
            return await db.execute_fetchall(statement, values)
        except sqlite3.Error as error:
            raise self._health.record_error(error, writing=False) from error


def _connect_writer(path: Path, busy_timeout: float, pragmas: Iterable[str]) -> sqlite3.Connection:
    db = sqlite3.connect(path, timeout=busy_timeout, isolation_level=None, check_same_thread=False)
    try:
        for pragma in pragmas:
            _set_pragma(db, pragma, busy_timeout)
    except BaseException:
        db.close()
        raise
    return db


def _set_pragma(db: sqlite3.Connection, pragma: str, busy_timeout: float) -> None:
    # SQLite skips the busy handler when changing the journal mode, because two waiters would deadlock.
    deadline = time.monotonic() + busy_timeout
    while True:
        try:
            db.execute(f"PRAGMA {pragma}")
        except sqlite3.OperationalError as error:
            if primary_code(error) != sqlite3.SQLITE_BUSY or time.monotonic() >= deadline:
                raise
            time.sleep(_RETRY_INTERVAL)
        else:
            return


def _read_pragmas(db: sqlite3.Connection) -> tuple[str, int]:
    ((journal_mode,),) = db.execute("PRAGMA journal_mode")
    ((synchronous,),) = db.execute("PRAGMA synchronous")
    return journal_mode, synchronous


def build_status(
    journal_mode: str, synchronous: int, reasons: Sequence[HealthReason], *, pruned_until: int | None = None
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


def _encode_name(text: str) -> bytes:
    try:
        return text.encode()
    except UnicodeEncodeError as error:
        raise InvalidInputError(INVALID_UNICODE) from error


def _name_range(prefix: str, after: str) -> tuple[bytes, bytes]:
    # A half-open range. UTF-8 never contains 0xff, and appending a zero byte gives a name's immediate successor.
    start = _encode_name(prefix)
    return max(start, _encode_name(after) + b"\0"), start + b"\xff"


def _clamp(number: int) -> int:
    return max(-MAX_INTEGER, min(number, MAX_INTEGER))


def _clamp_limit(limit: int) -> int:
    # SQLite treats a negative LIMIT as unlimited.
    return max(0, _clamp(limit))
