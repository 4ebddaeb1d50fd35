"""SQLite schema migrations and their backups."""

import sqlite3
import stat
from contextlib import closing
from pathlib import Path

import pytest

from unibus._errors import StartupError, StorageUnavailableError
from unibus.errors import UpgradeRequiredError
from unibus.server.store.interface import Append, Entry
from unibus.server.store.sqlite.engine import SqliteStore
from unibus.server.store.sqlite.schema import (
    APPLICATION_ID,
    MIGRATIONS,
    SchemaInfo,
    SchemaMigration,
    backup_path,
    first_pending_migration,
)

# Example migrations: one adds a table, the other rebuilds a referenced table.
SECOND: SchemaMigration = (
    "CREATE TABLE notes (name BLOB PRIMARY KEY) STRICT",
    "INSERT INTO notes SELECT name FROM logs",
)
THIRD: SchemaMigration = (
    "CREATE TABLE renewed (id INTEGER PRIMARY KEY, name BLOB NOT NULL UNIQUE, kind INTEGER) STRICT",
    "INSERT INTO renewed (id, name) SELECT id, name FROM logs",
    "DROP TRIGGER logs_no_DELETE",
    "DROP TABLE logs",
    "ALTER TABLE renewed RENAME TO logs",
)
FUTURE_MIGRATIONS = (*MIGRATIONS, SECOND, THIRD)


def version(path: Path) -> int:
    with closing(sqlite3.connect(path)) as db:
        return int(db.execute("PRAGMA user_version").fetchone()[0])


def names(directory: Path) -> list[str]:
    return [file.name for file in directory.iterdir()]


def content(path: Path) -> bytes:
    return path.read_bytes()


@pytest.fixture
async def path(tmp_path: Path) -> Path:
    """A populated store at the first schema version."""
    path = tmp_path / "store.db"
    store = await SqliteStore.open(path, migrations=MIGRATIONS[:1])
    await store.append(Append("log", 1, b"v", {"a": b"x"}, {"m": b"y"}))
    await store.claim("name", 100)
    await store.close()
    assert version(path) == 2
    return path


async def assert_unchanged(store: SqliteStore) -> None:
    assert await store.entries("log", 0, 10) == [Entry(1, b"v")]
    assert await store.attachments("log", "a", 0, 10) == [Entry(1, b"x")]
    assert await store.index_entries("", "", 10) == [("m", b"y")]
    assert not await store.claim("name", 100)


async def test_migration_keeps_data_and_backup(path: Path) -> None:
    store = await SqliteStore.open(path, migrations=FUTURE_MIGRATIONS)
    await assert_unchanged(store)
    await store.append(Append("log", 2, b"after"))
    await store.close()
    assert version(path) == 4

    copy = backup_path(path, 4)
    assert copy.name == "store.db.before-v4"
    assert stat.S_IMODE(copy.stat().st_mode) == 0o600
    assert version(copy) == 2
    store = await SqliteStore.open(copy, migrations=MIGRATIONS[:1])
    await assert_unchanged(store)
    await store.append(Append("log", 2, b"another"))
    await store.close()


async def test_no_backup_without_migration(tmp_path: Path) -> None:
    for _ in range(2):
        await (await SqliteStore.open(tmp_path / "store.db", migrations=FUTURE_MIGRATIONS)).close()
    assert names(tmp_path) == ["store.db"]


async def test_migrated_schema_equals_new_schema(path: Path, tmp_path: Path) -> None:
    await (await SqliteStore.open(path, migrations=FUTURE_MIGRATIONS)).close()
    await (await SqliteStore.open(tmp_path / "new.db", migrations=FUTURE_MIGRATIONS)).close()
    schemas = []
    for file in (path, tmp_path / "new.db"):
        with closing(sqlite3.connect(file)) as db:
            schemas.append(db.execute("SELECT type, name, tbl_name, sql FROM sqlite_schema ORDER BY name").fetchall())
    assert schemas[0] == schemas[1]


async def test_failed_migration_rolls_back(path: Path) -> None:
    before = content(path)
    with pytest.raises(StorageUnavailableError):
        await SqliteStore.open(path, migrations=(*MIGRATIONS, SECOND, ("CREATE TABLE entries (twice INTEGER)",)))
    assert content(path) == before
    store = await SqliteStore.open(path)
    await assert_unchanged(store)
    await store.close()


async def test_migration_breaking_foreign_keys_is_rejected(path: Path) -> None:
    migration: SchemaMigration = ("DROP TRIGGER logs_no_DELETE", "DELETE FROM logs")
    with pytest.raises(StartupError, match="foreign key check failed"):
        await SqliteStore.open(path, migrations=(*MIGRATIONS, migration))
    store = await SqliteStore.open(path)
    await assert_unchanged(store)
    await store.close()


async def test_interrupted_migration_restarts(path: Path) -> None:
    partial = path.with_name("store.db.before-v4.part")
    partial.write_bytes(b"half a copy")
    partial.chmod(0o644)
    store = await SqliteStore.open(path, migrations=FUTURE_MIGRATIONS)
    await assert_unchanged(store)
    await store.close()
    assert version(backup_path(path, 4)) == 2
    assert stat.S_IMODE(backup_path(path, 4).stat().st_mode) == 0o600
    assert not partial.exists()


async def test_failed_backup_aborts_migration(path: Path) -> None:
    backup_path(path, 4).mkdir()
    with pytest.raises(StartupError, match="cannot use"):
        await SqliteStore.open(path, migrations=FUTURE_MIGRATIONS)
    assert version(path) == 2


async def test_older_file_is_rejected_untouched(path: Path) -> None:
    with closing(sqlite3.connect(path)) as db:
        db.execute("ALTER TABLE index_entries RENAME TO marks")
        db.execute("PRAGMA user_version = 1")
    before = content(path)
    with pytest.raises(StartupError, match=r"older unibus \(schema 1, this version needs 2\)"):
        await SqliteStore.open(path)
    assert content(path) == before


async def test_newer_file_is_rejected_untouched(path: Path) -> None:
    await (await SqliteStore.open(path, migrations=FUTURE_MIGRATIONS)).close()
    before = content(path)
    with pytest.raises(
        UpgradeRequiredError, match=r"newer unibus.*schema 4, this version supports 2\): upgrade this node$"
    ):
        await SqliteStore.open(path, migrations=MIGRATIONS[:1])
    assert content(path) == before


@pytest.mark.parametrize(
    ("info", "migration"),
    [(SchemaInfo(0, 0, 0), 0), (SchemaInfo(APPLICATION_ID, 2, 9), 1), (SchemaInfo(APPLICATION_ID, 3, 9), 2)],
)
def test_first_pending_migration(info: SchemaInfo, migration: int) -> None:
    assert first_pending_migration(info, 3, Path("store.db")) == migration


@pytest.mark.parametrize(
    "info",
    [
        SchemaInfo(0, 0, 1),
        SchemaInfo(0, 1, 9),
        SchemaInfo(0x42D43379, 1, 9),
        SchemaInfo(APPLICATION_ID, 0, 0),
        SchemaInfo(APPLICATION_ID, -1, 9),
    ],
)
def test_unknown_schema_is_rejected(info: SchemaInfo) -> None:
    with pytest.raises(StartupError):
        first_pending_migration(info, 3, Path("store.db"))


@pytest.mark.parametrize("table", ["logs", "entries", "attachments"])
async def test_triggers_protect_appended_rows(path: Path, table: str) -> None:
    with closing(sqlite3.connect(path)) as db:
        for statement in (f"UPDATE {table} SET rowid = rowid + 1", f"DELETE FROM {table}"):  # noqa: S608 - fixed names
            with pytest.raises(sqlite3.IntegrityError, match="immutable"):
                db.execute(statement)
