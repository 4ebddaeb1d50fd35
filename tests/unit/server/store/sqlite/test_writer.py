"""Group commit, lock contention and error handling in the SQLite engine."""

import asyncio
import sqlite3
from collections.abc import AsyncIterator, Iterator
from contextlib import closing
from pathlib import Path

import pytest

from unibus._errors import StorageUnavailableError
from unibus.server.store.interface import Append, PositionConflictError
from unibus.server.store.sqlite.engine import SqliteStore, build_status
from unibus.server.store.sqlite.errors import translate_error
from unibus.server.store.sqlite.plan import Claim, plan, resolve_claims


@pytest.fixture
async def store(tmp_path: Path) -> AsyncIterator[SqliteStore]:
    store = await SqliteStore.open(tmp_path / "store.db", busy_timeout=10)
    yield store
    await store.close()


@pytest.fixture
def other(tmp_path: Path, store: SqliteStore) -> Iterator[sqlite3.Connection]:  # noqa: ARG001 - the file must be there
    """Another program's connection to the file."""
    with closing(sqlite3.connect(tmp_path / "store.db", isolation_level=None)) as other:
        yield other


def commits(wal: bytes) -> int:
    """Count the commit frames in a WAL: those with a nonzero second word (sqlite.org/walformat.html)."""
    frame = 24 + int.from_bytes(wal[8:12], "big")
    return sum(wal[start + 4 : start + 8] != bytes(4) for start in range(32, len(wal), frame))


async def test_queued_writes_share_a_commit(store: SqliteStore, tmp_path: Path) -> None:
    wal = tmp_path / "store.db-wal"
    before = commits(wal.read_bytes()) if wal.exists() else 0
    results = await asyncio.gather(*(store.claim(f"{n}", 100) for n in range(100)))
    await asyncio.gather(*(store.append(Append(f"{n}", 1, b"v")) for n in range(100)))
    assert all(results)
    assert 2 <= commits(wal.read_bytes()) - before <= 6


async def test_reads_do_not_wait_for_writes(store: SqliteStore, other: sqlite3.Connection) -> None:
    await store.append(Append("log", 1, b"v"))
    other.execute("BEGIN IMMEDIATE")
    write_task = asyncio.create_task(store.append(Append("log", 2, b"v")))
    assert len(await asyncio.wait_for(store.entries("log", 0, 10), 5)) == 1
    assert not write_task.done()
    other.execute("COMMIT")
    await write_task
    assert len(await store.entries("log", 0, 10)) == 2


async def test_cancelled_queued_write_is_skipped(store: SqliteStore, other: sqlite3.Connection) -> None:
    other.execute("BEGIN IMMEDIATE")
    first = asyncio.create_task(store.append(Append("first", 1, b"v")))
    # One loop iteration for the caller and one for the writer, which then blocks on the lock.
    await asyncio.sleep(0)
    await asyncio.sleep(0)
    cancelled = asyncio.create_task(store.append(Append("left", 1, b"v")))
    survivor = asyncio.create_task(store.append(Append("stays", 1, b"v")))
    await asyncio.sleep(0)
    cancelled.cancel()
    await asyncio.wait([cancelled])
    other.execute("COMMIT")
    await asyncio.gather(first, survivor)
    assert await store.logs("", "", 10) == ["first", "stays"]


async def test_external_lock_is_reported_until_released(tmp_path: Path, other: sqlite3.Connection) -> None:
    store = await SqliteStore.open(tmp_path / "store.db", busy_timeout=0.05)
    other.execute("BEGIN IMMEDIATE")
    results = await asyncio.gather(*(store.append(Append(f"{n}", 1, b"v")) for n in range(20)), return_exceptions=True)
    assert {type(result) for result in results} == {StorageUnavailableError}
    assert "locked by another process" in str(results[0])
    assert "locked by another process" in str((await store.status()).reasons)
    other.execute("COMMIT")
    assert (await store.status()).reasons == []
    await store.append(Append("0", 1, b"v"))
    assert await store.logs("", "", 30) == ["0"]
    await store.close()


async def test_invalid_write_does_not_fail_batch(store: SqliteStore) -> None:
    wrong = Append("wrong", 1, "text", {}, {"m": b"x"})  # type: ignore[arg-type]  # the caller's mistake
    results = await asyncio.gather(
        store.append(Append("before", 1, b"v")),
        store.append(wrong),
        store.append(Append("behind", 1, b"v")),
        return_exceptions=True,
    )
    assert [type(result) for result in results] == [type(None), StorageUnavailableError, type(None)]
    assert await store.logs("", "", 10) == ["before", "behind"]
    assert await store.index_entries("", "", 10) == []
    with pytest.raises(StorageUnavailableError, match="sqlite error 3091"):
        await store.append(wrong)
    await store.append(Append("wrong", 1, b"right"))
    assert (await store.status()).reasons == []


async def test_close_after_writer_is_cancelled(tmp_path: Path) -> None:
    store = await SqliteStore.open(tmp_path / "store.db")
    (writer,) = [task for task in asyncio.all_tasks() if task.get_name() == "store writer"]
    writer.cancel()
    await asyncio.wait([writer])
    with pytest.raises(StorageUnavailableError, match="closed"):
        await store.append(Append("log", 1, b"v"))
    await store.close()


def test_disk_full_message(tmp_path: Path) -> None:
    with closing(sqlite3.connect(tmp_path / "small.db")) as db:
        db.execute("PRAGMA max_page_count = 2")
        with pytest.raises(sqlite3.OperationalError) as exc_info:
            db.execute("CREATE TABLE big AS SELECT zeroblob(100000)")
    assert "the disk is full: free some space" in translate_error(exc_info.value).message


def test_unknown_error_hides_statement(tmp_path: Path) -> None:
    with closing(sqlite3.connect(tmp_path / "some.db")) as db, pytest.raises(sqlite3.OperationalError) as exc_info:
        db.execute("SELECT secret FROM nowhere")
    assert (
        translate_error(exc_info.value).message == "the store failed with sqlite error 1: please report this as a bug"
    )


@pytest.mark.parametrize(
    ("journal_mode", "synchronous", "durable"),
    [
        ("wal", 2, True),
        ("wal", 3, True),
        ("delete", 2, True),
        ("wal", 1, False),
        ("wal", 0, False),
        ("memory", 2, False),
        ("off", 3, False),
    ],
)
def test_durability_from_pragmas(journal_mode: str, synchronous: int, durable: bool) -> None:
    assert build_status(journal_mode, synchronous, []).durable is durable


def test_plan_checks_appends_independently() -> None:
    appends = [Append("log", position, b"%d" % n, {}, {"m": b"%d" % n}) for n, position in enumerate([4, 6, 5, 5])]
    rows = plan([[add] for add in appends], {"log": 3})
    outcomes = [result.length if isinstance(result, PositionConflictError) else "written" for result in rows.results]
    assert outcomes == ["written", 4, "written", 5]
    assert rows.entries == [(b"log", 4, b"0"), (b"log", 5, b"2")]
    assert rows.logs == []
    assert rows.index_updates == {b"m": b"2"}


def test_plan_keeps_groups_atomic() -> None:
    def add(log: str, position: int | None) -> Append:
        return Append(log, position, b"v", {}, {log: b"m"})

    groups = [
        [add("a", 1), add("tail", None)],
        [add("tail", None), add("b", 2)],  # the second conflicts, so the first must leave no trace
        [add("tail", None), add("a", 2), add("a", 3), add("tail", None)],
        [add("a", 4), add("a", 4)],
        [add("a", 4)],
    ]
    rows = plan(groups, {"tail": 7})
    outcomes = [result if isinstance(result, int) else str(result) for result in rows.results]
    assert outcomes == [2, "b has 0 entries", 4, "a has 3 entries", 1]
    assert [(log, position) for log, position, _ in rows.entries] == [
        *((b"a", 1), (b"tail", 8)),
        *((b"tail", 9), (b"a", 2), (b"a", 3), (b"tail", 10)),
        (b"a", 4),
    ]
    assert rows.logs == [(b"a",)]
    assert set(rows.index_updates) == {b"a", b"tail"}


def test_first_duplicate_claim_wins() -> None:
    claims = [Claim(name, 1) for name in (b"a", b"b", b"a", b"c")]
    assert resolve_claims(claims, [b"a", b"c"]) == [1, 0, 0, 1]
