"""Writes consistent snapshots of a live SQLite store, and reads untrusted ones.

Snapshots contain no claims. The schema must match ours exactly before any row is read, because triggers or views could
run an attacker's SQL.
"""

import os
import sqlite3
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import aiosqlite

from unibus._errors import BackupInvalidError
from unibus.model.backup import newer_backup_error
from unibus.server.store.sqlite.files import create_private, sqlite_path
from unibus.server.store.sqlite.schema import (
    APPLICATION_ID,
    FIRST_VERSION,
    MIGRATIONS,
    SchemaMigration,
    latest_version,
    migrate,
)

SNAPSHOT_TABLES = ("logs", "entries", "attachments", "index_entries")
_SCHEMA = "SELECT type, name, tbl_name, sql FROM sqlite_schema ORDER BY name"
_CHECKS = {"PRAGMA integrity_check": [("ok",)], "PRAGMA foreign_key_check": [], "SELECT count(*) FROM claims": [(0,)]}


async def write_snapshot(source: Path, target: Path) -> None:
    """Copy the store at `source` to the new file `target`, without blocking writers or syncing the copy."""
    create_private(target)
    async with aiosqlite.connect(sqlite_path(target), isolation_level=None) as copy:
        # The copy is not read until it is complete, and is not needed after a crash.
        await copy.execute_fetchall("PRAGMA journal_mode = OFF")
        await copy.execute_fetchall("PRAGMA synchronous = OFF")
        await migrate(copy, target)
        await copy.execute_fetchall("ATTACH ? AS source", (os.fsencode(sqlite_path(source)),))
        await copy.execute_fetchall("BEGIN")
        for table in SNAPSHOT_TABLES:
            await copy.execute_fetchall(f"INSERT INTO main.{table} SELECT * FROM source.{table}")  # noqa: S608 - constant table names
        await copy.execute_fetchall("COMMIT")


class SnapshotReader:
    """A blocking snapshot reader. Methods raise `BackupInvalidError` if the file is damaged."""

    def __init__(self, db: sqlite3.Connection) -> None:
        self._db = db

    def heads(self) -> Iterator[tuple[str, int, bytes]]:
        """Yield each log's name, last position and last value, sorted by name."""
        statement = """SELECT name, position, value FROM logs JOIN entries ON log = id
            WHERE position = (SELECT max(position) FROM entries WHERE log = id) ORDER BY name"""
        for name, position, value in self._rows(statement):
            yield _decode_name(name), position, value

    def entries(self, log: str) -> Iterator[tuple[int, bytes, dict[str, bytes]]]:
        """Yield the position, value and attachments of each entry in a log, in order."""
        statement = """SELECT position, name, value FROM attachments
            WHERE log = (SELECT id FROM logs WHERE name = ?) ORDER BY position"""
        attachments = self._rows(statement, log.encode())
        next_attachment = next(attachments, None)
        statement = """SELECT position, value FROM entries
            WHERE log = (SELECT id FROM logs WHERE name = ?) ORDER BY position"""
        for position, value in self._rows(statement, log.encode()):
            by_name: dict[str, bytes] = {}
            while next_attachment is not None and next_attachment[0] == position:
                by_name[_decode_name(next_attachment[1])] = next_attachment[2]
                next_attachment = next(attachments, None)
            yield position, value, by_name

    def index_entries(self) -> Iterator[tuple[str, bytes]]:
        """Yield all index entries, sorted by name."""
        for name, value in self._rows("SELECT name, value FROM index_entries ORDER BY name"):
            yield _decode_name(name), value

    def _rows(self, statement: str, *values: object) -> Iterator[tuple[Any, ...]]:
        try:
            yield from self._db.execute(statement, values)
        except sqlite3.Error as error:
            raise BackupInvalidError("its store is damaged") from error


@contextmanager
def read_snapshot(path: Path, *, checked: bool = False) -> Iterator[SnapshotReader]:
    """Open a snapshot after checking its integrity and schema.

    Args:
        path: The snapshot file.
        checked: Skip the slow checks. Only for a file that has passed them and that nobody else can modify.

    Raises:
        BackupInvalidError: The file is damaged or has an unexpected schema.
        UpgradeRequiredError: Its schema version is newer.
    """
    with closing(sqlite3.connect(f"{path.absolute().as_uri()}?mode=ro&immutable=1", uri=True)) as db:
        if checked:
            yield SnapshotReader(db)
            return
        try:
            db.execute("PRAGMA trusted_schema = OFF")
            ((application,),) = db.execute("PRAGMA application_id")
            ((version,),) = db.execute("PRAGMA user_version")
            is_store = application == APPLICATION_ID and version >= FIRST_VERSION
            if is_store and version > latest_version(MIGRATIONS):
                raise newer_backup_error(f"store schema {version}")
            valid = is_store and db.execute(_SCHEMA).fetchall() == _schema(MIGRATIONS[: version - FIRST_VERSION + 1])
            valid = valid and all(db.execute(query).fetchall() == expected for query, expected in _CHECKS.items())
        except sqlite3.Error as error:
            raise BackupInvalidError("its store is damaged") from error
        if not valid:
            raise BackupInvalidError("its store has an unexpected schema or is damaged")
        yield SnapshotReader(db)


def _schema(migrations: Sequence[SchemaMigration]) -> list[tuple[str, str, str, str | None]]:
    with closing(sqlite3.connect(":memory:")) as db:
        for statement in (statement for migration in migrations for statement in migration):
            db.execute(statement)
        return db.execute(_SCHEMA).fetchall()


def _decode_name(name: bytes) -> str:
    try:
        return name.decode()
    except UnicodeDecodeError as error:
        raise BackupInvalidError("its store contains a name that is not valid UTF-8") from error
