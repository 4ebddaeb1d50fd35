"""Reading untrusted SQLite snapshots."""

import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from unibus._errors import BackupInvalidError
from unibus.server.store.interface import Append
from unibus.server.store.sqlite.engine import SqliteStore
from unibus.server.store.sqlite.snapshot import read_snapshot


@pytest.fixture
async def copy(tmp_path: Path) -> Path:
    """A snapshot of a populated store."""
    store = await SqliteStore.open(tmp_path / "store.db")
    for position in range(1, 100):
        await store.append(Append("log", position, bytes(1000), {"a": bytes(100)}, {"m": b"x"}))
    await store.snapshot(tmp_path / "copy")
    await store.close()
    return tmp_path / "copy"


@pytest.fixture
def mode(copy: Path) -> int:
    """The copy's permissions."""
    return copy.stat().st_mode & 0o777


async def test_snapshot_is_private_and_opens_as_store(copy: Path, mode: int) -> None:
    assert mode == 0o600
    store = await SqliteStore.open(copy)
    await store.append(Append("log", 100, b"next"))
    await store.close()


def test_reading_does_not_modify_snapshot(copy: Path) -> None:
    before = copy.read_bytes()
    with read_snapshot(copy) as snapshot:
        assert len(list(snapshot.entries("log"))) == 99
    assert copy.read_bytes() == before
    assert sorted(path.name for path in copy.parent.iterdir()) == ["copy", "store.db"]


@pytest.mark.parametrize(
    "statement",
    [
        "CREATE TABLE more (x)",
        "CREATE VIEW more AS SELECT load_extension('/tmp/x')",
        "CREATE TRIGGER more AFTER INSERT ON claims BEGIN SELECT 1; END",
        "CREATE INDEX more ON index_entries (value)",
        "DROP TRIGGER entries_no_DELETE",
        "ALTER TABLE index_entries ADD COLUMN more TEXT",
        "INSERT INTO claims VALUES (CAST('nonce' AS BLOB), 1)",
        "INSERT INTO attachments VALUES (7, CAST('a' AS BLOB), 7, CAST('b' AS BLOB))",
        "PRAGMA user_version = 1",
        "PRAGMA user_version = 0",
        "PRAGMA application_id = 1",
    ],
)
def test_altered_schema_is_rejected(copy: Path, statement: str) -> None:
    with closing(sqlite3.connect(copy)) as db:
        db.execute(statement)
        db.commit()
    with pytest.raises(BackupInvalidError), read_snapshot(copy):
        pytest.fail("it was read")


def test_damage_is_rejected(copy: Path) -> None:
    original = copy.read_bytes()
    for offset in range(4096, len(original), 16_384):
        copy.write_bytes(original[:offset] + bytes(4096) + original[offset + 4096 :])
        with pytest.raises(BackupInvalidError), read_snapshot(copy):
            pytest.fail(f"the zeroed page at {offset} was not detected")
    for content in (b"", original[: len(original) // 2], b"no database " * 1000):
        copy.write_bytes(content)
        with pytest.raises(BackupInvalidError), read_snapshot(copy):
            pytest.fail("it was read")
