"""The SQLite schema and its migrations.

Never edit a released migration; add a new one, even for a new table or column. Files from another program or with an
unsupported version are never modified.
"""

import sqlite3
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import aiosqlite

from unibus._errors import StartupError
from unibus._util.files import rename_durably
from unibus.errors import UpgradeRequiredError
from unibus.server.store.sqlite.errors import primary_code
from unibus.server.store.sqlite.files import create_private

# Stored in the file header to distinguish a store from other programs' databases.
APPLICATION_ID = int.from_bytes(b"unib", "big")
MIN_SQLITE_VERSION = (3, 37, 0)  # STRICT tables
FIRST_VERSION = 2
"""The schema version that the first migration creates. Older files are not supported."""

UNDO_SUFFIX = ".undo"
"""The suffix of a symbolic link to the backup taken before a migration.

While the link exists, the migration can be undone. The daemon removes the link before it acknowledges a write.
"""

SchemaMigration = tuple[str, ...]

# Names are UTF-8 BLOBs, so they compare bytewise, unaffected by collations or patterns. The triggers
# protect appended data from bugs in our own SQL.
MIGRATIONS: Sequence[SchemaMigration] = (
    (
        "CREATE TABLE logs (id INTEGER PRIMARY KEY, name BLOB NOT NULL UNIQUE) STRICT",
        """CREATE TABLE entries (
            log INTEGER NOT NULL REFERENCES logs (id),
            position INTEGER NOT NULL CHECK (position >= 1),
            value BLOB NOT NULL,
            PRIMARY KEY (log, position)
        ) STRICT""",
        """CREATE TABLE attachments (
            log INTEGER NOT NULL,
            name BLOB NOT NULL,
            position INTEGER NOT NULL,
            value BLOB NOT NULL,
            PRIMARY KEY (log, name, position),
            FOREIGN KEY (log, position) REFERENCES entries (log, position)
        ) STRICT""",
        "CREATE TABLE index_entries (name BLOB PRIMARY KEY, value BLOB NOT NULL) STRICT, WITHOUT ROWID",
        "CREATE TABLE claims (name BLOB PRIMARY KEY, expires_at INTEGER NOT NULL) STRICT, WITHOUT ROWID",
        "CREATE INDEX claims_by_expiry ON claims (expires_at)",
        "CREATE TABLE probe (id INTEGER PRIMARY KEY CHECK (id = 1), value BLOB NOT NULL) STRICT",
        *(
            f"CREATE TRIGGER {table}_no_{verb} BEFORE {verb} ON {table} "
            f"BEGIN SELECT RAISE(ABORT, '{table} are immutable'); END"
            for table in ("logs", "entries", "attachments")
            for verb in ("UPDATE", "DELETE")
        ),
    ),
)


@dataclass(frozen=True, slots=True)
class SchemaInfo:
    """A database's application ID, schema version and number of schema objects."""

    application: int
    version: int
    objects: int


def latest_version(migrations: Sequence[SchemaMigration]) -> int:
    """Return the schema version after all of `migrations`."""
    return FIRST_VERSION + len(migrations) - 1


def first_pending_migration(info: SchemaInfo, latest: int, path: Path) -> int:
    """Return the index of the first migration to run: 0 for an empty file, past the end for one at version `latest`.

    Raises:
        StartupError: The file is not a store, or its version is too old.
        UpgradeRequiredError: Its version is above `latest`.
    """
    if info == SchemaInfo(0, 0, 0):
        return 0
    if info.application != APPLICATION_ID or info.version < 1:
        raise StartupError(f"{path} is not a unibus store: move it or use another data directory")
    if info.version < FIRST_VERSION:
        raise StartupError(
            f"{path} was written by an older unibus (schema {info.version}, this version needs {FIRST_VERSION}): "
            "run that version, or use another data directory"
        )
    if info.version > latest:
        raise UpgradeRequiredError(
            f"a newer unibus wrote {path} (schema {info.version}, this version supports {latest}): upgrade this node"
        )
    return info.version - FIRST_VERSION + 1


def backup_path(path: Path, version: int) -> Path:
    """Return the path of the backup taken before migrating to `version`."""
    return path.with_name(f"{path.name}.before-v{version}")


async def migrate(db: aiosqlite.Connection, path: Path, migrations: Sequence[SchemaMigration] = MIGRATIONS) -> None:
    """Apply pending migrations in one transaction, after copying an existing store to `backup_path`.

    `db` has `path` open in autocommit mode. `migrations` includes those already applied, oldest first.

    Raises:
        StartupError: The file is not a supported store, or the migrated data is inconsistent.
        OSError: The backup failed.
        sqlite3.Error: A migration failed.
    """
    if sqlite3.sqlite_version_info < MIN_SQLITE_VERSION:
        raise StartupError(f"python's sqlite is {sqlite3.sqlite_version}: use a python with sqlite 3.37 or newer")
    # A migration may rebuild a referenced table, so foreign keys are checked once, before the commit.
    await db.execute_fetchall("PRAGMA foreign_keys = OFF")
    try:
        await db.execute_fetchall("BEGIN IMMEDIATE")
        # Read the version under the lock, so that no other process migrates concurrently.
        latest = latest_version(migrations)
        first = first_pending_migration(await _read_schema_info(db), latest, path)
        if first < len(migrations):
            if first > 0:
                await _back_up(path, backup_path(path, latest))
            await _apply(db, migrations[first:], latest, path)
            if first > 0:
                _allow_undo(path, backup_path(path, latest))
        await db.execute_fetchall("COMMIT")
    except sqlite3.DatabaseError as error:
        if primary_code(error) == sqlite3.SQLITE_NOTADB:
            raise StartupError(f"{path} is not a unibus store, or is damaged: move it or restore a backup") from error
        raise
    finally:
        await db.rollback()


def _allow_undo(path: Path, copy: Path) -> None:
    link = path.with_name(path.name + UNDO_SUFFIX)
    link.unlink(missing_ok=True)
    link.symlink_to(copy.name)


async def _read_schema_info(db: aiosqlite.Connection) -> SchemaInfo:
    ((application,),) = await db.execute_fetchall("PRAGMA application_id")
    ((version,),) = await db.execute_fetchall("PRAGMA user_version")
    ((objects,),) = await db.execute_fetchall("SELECT count(*) FROM sqlite_schema")
    return SchemaInfo(application, version, objects)


async def _apply(db: aiosqlite.Connection, migrations: Sequence[SchemaMigration], version: int, path: Path) -> None:
    for statement in (statement for migration in migrations for statement in migration):
        await db.execute_fetchall(statement)
    if list(await db.execute_fetchall("PRAGMA foreign_key_check")):
        raise StartupError(f"cannot migrate {path}: foreign key check failed; restore a backup")
    await db.execute_fetchall(f"PRAGMA application_id = {APPLICATION_ID}")
    await db.execute_fetchall(f"PRAGMA user_version = {version}")


async def _back_up(path: Path, final: Path) -> None:
    # Use a temporary name, so that a partial copy never looks like a backup, and a separate connection, because SQLite
    # cannot back up one with an open write transaction.
    partial = final.with_name(final.name + ".part")
    partial.unlink(missing_ok=True)
    create_private(partial)
    async with aiosqlite.connect(path) as source, aiosqlite.connect(partial) as copy:
        await source.backup(copy)
    rename_durably(partial, final)
