"""Loading state from the store, including after restarts and tampering."""

import asyncio
import sqlite3
import time
from collections.abc import Awaitable, Callable
from contextlib import closing, suppress
from pathlib import Path

import pytest

from tests.integration.server.services.harness import ServiceHarness, open_services
from tests.support.builders import DirectoryBuilder, RoomBuilder, user
from unibus._errors import StorageUnavailableError
from unibus.errors import NotFoundError
from unibus.model.records import DIRECTORY, room_log
from unibus.server.services.state import state_cache
from unibus.server.store.interface import Append
from unibus.server.store.sqlite.engine import SqliteStore

READ = "SELECT value FROM entries WHERE log = (SELECT id FROM logs WHERE name = ?) AND position = ?"
WRITE = "UPDATE entries SET value = ? WHERE log = (SELECT id FROM logs WHERE name = ?) AND position = ?"


def alter(path: Path, log: str, position: int, value: bytes) -> None:
    """Overwrite a stored entry, as an attacker with disk access could."""
    with closing(sqlite3.connect(path)) as db, db:
        # The triggers only guard against bugs; an attacker can drop them.
        triggers = db.execute("SELECT name, sql FROM sqlite_master WHERE type = 'trigger'").fetchall()
        for name, _ in triggers:
            db.execute(f"DROP TRIGGER {name}")
        changed = db.execute(WRITE, (value, log.encode(), position))
        assert changed.rowcount == 1
        for _, sql in triggers:
            db.execute(sql)


def read_entry(path: Path, log: str, position: int) -> bytes:
    with closing(sqlite3.connect(path)) as db:
        ((value,),) = db.execute(READ, (log.encode(), position))
    assert isinstance(value, bytes)
    return value


@pytest.fixture
async def path(tmp_path: Path, dir_builder: DirectoryBuilder) -> Path:
    """A closed store with five users and one room with two records."""
    path = tmp_path / "left.db"
    async with open_services(path) as node:
        await node.create_bus(dir_builder)
        room = RoomBuilder(dir_builder)
        await node.submit("ada", room, room.created)
        await node.commit("ada", room, room.sign_add("bob"))
    return path


async def test_restart_restores_state(path: Path, dir_builder: DirectoryBuilder) -> None:
    room = RoomBuilder(dir_builder)
    room.add("bob")
    async with open_services(path) as node:
        assert vars(node.cache.directory) == vars(dir_builder.directory)
        assert vars(await node.cache.room(room.id)) == vars(room.state)
        await node.submit("ada", room, room.sign_remove("bob"))


@pytest.mark.parametrize("position", [1, 3, 5])
@pytest.mark.parametrize("part", [0, 1, 2])
async def test_corrupt_directory_fails_to_load(path: Path, position: int, part: int) -> None:
    value = read_entry(path, DIRECTORY, position)
    parts = value.split(b".")
    parts[part] = parts[part][:9] + (b"A" if parts[part][9:10] != b"A" else b"B") + parts[part][10:]
    alter(path, DIRECTORY, position, b".".join(parts))
    with pytest.raises(StorageUnavailableError, match="is invalid"):
        async with open_services(path):
            pytest.fail("a daemon must not serve an altered directory")


async def test_forged_or_incomplete_directory_fails_to_load(path: Path, dir_builder: DirectoryBuilder) -> None:
    # Replace the record that added Eve with a forged revocation of Bob.
    forged = DirectoryBuilder("eve").sign_revoke("bob", by="eve")
    alter(path, DIRECTORY, 4, forged)
    with pytest.raises(StorageUnavailableError):
        async with open_services(path):
            pytest.fail("a daemon must not serve a forged directory")
    alter(path, DIRECTORY, 4, dir_builder.records[4])
    with pytest.raises(StorageUnavailableError):
        async with open_services(path):
            pytest.fail("a daemon must not serve a directory with a gap")


async def test_corrupt_room_does_not_affect_others(path: Path, dir_builder: DirectoryBuilder) -> None:
    room, other = RoomBuilder(dir_builder), RoomBuilder(dir_builder, name="other")
    async with open_services(path) as node:
        await node.submit("ada", other, other.created)
    alter(path, room_log(room.id), 2, read_entry(path, room_log(other.id), 1))
    async with open_services(path) as node:
        with pytest.raises(StorageUnavailableError, match="restore from a backup"):
            await node.queries.get_room_page(user("ada"), room.id, 0, 10)
        with pytest.raises(StorageUnavailableError):
            await node.submit("ada", room, room.sign_add("bob"))
        assert (await node.queries.get_room_page(user("ada"), other.id, 0, 10)).records == other.records


async def test_missing_room_is_not_cached(node: ServiceHarness, room: RoomBuilder) -> None:
    for _ in range(2):
        with pytest.raises(NotFoundError):
            await node.cache.room("a" * 26)
    assert (await node.cache.room(room.id)).head == room.state.head


async def test_empty_store(tmp_path: Path, dir_builder: DirectoryBuilder) -> None:
    async with open_services(tmp_path / "empty.db") as node:
        with pytest.raises(NotFoundError):
            await node.cache.room("a" * 26)
        await node.queries.get_bus_id()
        assert node.cache.bus_id() is None
        await node.create_bus(dir_builder)  # the earlier miss must not be cached
        assert node.cache.bus_id() == dir_builder.bus


@pytest.fixture
async def large_room(tmp_path: Path, dir_builder: DirectoryBuilder) -> tuple[Path, RoomBuilder]:
    """A store whose room log spans three pages, and that room."""
    path, room = tmp_path / "long.db", RoomBuilder(dir_builder)
    async with open_services(path) as node:
        await node.create_bus(dir_builder)
        changes = [Append(room_log(room.id), 1, room.created.raw, room.created.sealed)]
        for position in range(2, 2 * state_cache.PAGE_SIZE + 2):
            change = room.sign_rotate()
            room.apply(change)
            changes.append(Append(room_log(room.id), position, change.raw, change.sealed))
        await asyncio.gather(*map(node.store.append, changes))  # faster than going through the service
    return path, room


async def test_loads_multi_page_log(large_room: tuple[Path, RoomBuilder]) -> None:
    path, room = large_room
    async with open_services(path) as node:
        assert vars(await node.cache.room(room.id)) == vars(room.state)
        assert room.state.head.sequence == 2 * state_cache.PAGE_SIZE + 1


async def test_cancelled_load_is_resumed(
    large_room: tuple[Path, RoomBuilder],
) -> None:
    """After a restart all members connect at once, each with a timeout that may be too short to load the room."""
    path, room = large_room
    async with open_services(path) as node:
        start = time.monotonic()
        await node.cache.room(room.id)
        load_time = time.monotonic() - start
    async with open_services(path) as node:
        async with asyncio.timeout(30):
            while not node.cache.is_cached(room.id):
                with suppress(TimeoutError):
                    async with asyncio.timeout(load_time):
                        await asyncio.gather(*(node.cache.room(room.id) for _ in range(20)))
        assert vars(await node.cache.room(room.id)) == vars(room.state)


class RacingStore(SqliteStore):
    """A store that runs `after_append` once, between committing an append and returning from it."""

    after_append: Callable[[], Awaitable[None]] | None = None

    async def append(self, *changes: Append) -> None:
        await super().append(*changes)
        if self.after_append is not None:
            after_append, self.after_append = self.after_append, None
            await after_append()


async def test_sees_peer_append_during_room_creation(tmp_path: Path, dir_builder: DirectoryBuilder) -> None:
    path, room = tmp_path / "shared.db", RoomBuilder(dir_builder)
    async with open_services(path, engine=RacingStore) as node:
        await node.create_bus(dir_builder)
        async with open_services(path) as other:

            async def add() -> None:
                await other.commit("ada", room, room.sign_add("bob"))
                for position in (1, 2):
                    node.cache.on_record(room_log(room.id), position)

            assert isinstance(node.store, RacingStore)
            node.store.after_append = add
            await node.submit("ada", room, room.created)
            assert vars(await node.cache.room(room.id)) == vars(room.state)
