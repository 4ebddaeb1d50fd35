"""Loading state from the store, including after restarts and tampering."""

import asyncio
import sqlite3
import time
from collections.abc import Awaitable, Callable
from contextlib import closing, suppress
from pathlib import Path

import pytest

from tests.integration.server.services.running import Node, running
from tests.support.builders import RoomStory, Story, user
from unibus.errors import NotFoundError, StorageUnavailableError
from unibus.model.records import DIRECTORY, room_log
from unibus.server.services import state_cache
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


def stored(path: Path, log: str, position: int) -> bytes:
    with closing(sqlite3.connect(path)) as db:
        ((value,),) = db.execute(READ, (log.encode(), position))
    assert isinstance(value, bytes)
    return value


@pytest.fixture
async def path(tmp_path: Path, story: Story) -> Path:
    """A closed store with five users and one room with two records."""
    path = tmp_path / "left.db"
    async with running(path) as node:
        await node.found(story)
        room = RoomStory(story)
        await node.bring("ada", room, room.created)
        await node.take("ada", room, room.addition("bob"))
    return path


async def test_a_restart_gives_the_same_state(path: Path, story: Story) -> None:
    room = RoomStory(story)
    room.add("bob")
    async with running(path) as node:
        assert vars(node.books.directory) == vars(story.directory)
        assert vars(await node.books.room(room.id)) == vars(room.state)
        await node.bring("ada", room, room.removal("bob"))


@pytest.mark.parametrize("position", [1, 3, 5])
@pytest.mark.parametrize("part", [0, 1, 2])
async def test_a_directory_with_a_flipped_byte_does_not_load(path: Path, position: int, part: int) -> None:
    value = stored(path, DIRECTORY, position)
    parts = value.split(b".")
    parts[part] = parts[part][:9] + (b"A" if parts[part][9:10] != b"A" else b"B") + parts[part][10:]
    alter(path, DIRECTORY, position, b".".join(parts))
    with pytest.raises(StorageUnavailableError, match="is invalid"):
        async with running(path):
            pytest.fail("a daemon must not serve an altered directory")


async def test_a_directory_with_a_record_left_out_or_forged_does_not_load(path: Path, story: Story) -> None:
    # Replace the record that added Eve with a forged revocation of Bob.
    forged = Story("eve").revocation("bob", by="eve")
    alter(path, DIRECTORY, 4, forged)
    with pytest.raises(StorageUnavailableError):
        async with running(path):
            pytest.fail("a daemon must not serve a forged directory")
    alter(path, DIRECTORY, 4, story.records[4])
    with pytest.raises(StorageUnavailableError):
        async with running(path):
            pytest.fail("a daemon must not serve a directory with a gap")


async def test_an_altered_room_harms_no_other(path: Path, story: Story) -> None:
    room, other = RoomStory(story), RoomStory(story, name="other")
    async with running(path) as node:
        await node.bring("ada", other, other.created)
    alter(path, room_log(room.id), 2, stored(path, room_log(other.id), 1))
    async with running(path) as node:
        with pytest.raises(StorageUnavailableError, match="restore from a backup"):
            await node.reading.room(user("ada"), room.id, 0, 10)
        with pytest.raises(StorageUnavailableError):
            await node.bring("ada", room, room.addition("bob"))
        assert (await node.reading.room(user("ada"), other.id, 0, 10)).records == other.records


async def test_a_room_that_does_not_exist_is_not_remembered(node: Node, room: RoomStory) -> None:
    for _ in range(2):
        with pytest.raises(NotFoundError):
            await node.books.room("a" * 26)
    assert (await node.books.room(room.id)).head == room.state.head


async def test_a_node_without_a_bus_has_no_rooms(tmp_path: Path, story: Story) -> None:
    async with running(tmp_path / "empty.db") as node:
        with pytest.raises(NotFoundError):
            await node.books.room("a" * 26)
        assert await node.reading.genesis() is None
        assert node.reading.bus_id() is None
        await node.found(story)  # the earlier miss must not be cached
        for _ in range(2):
            assert await node.reading.genesis() == story.records[0]


@pytest.fixture
async def long(tmp_path: Path, story: Story) -> tuple[Path, RoomStory]:
    """A store whose room log spans three pages, and that room."""
    path, room = tmp_path / "long.db", RoomStory(story)
    async with running(path) as node:
        await node.found(story)
        changes = [Append(room_log(room.id), 1, room.created.raw, room.created.sealed)]
        for position in range(2, 2 * state_cache.PAGE + 2):
            change = room.rotation()
            room.take(change)
            changes.append(Append(room_log(room.id), position, change.raw, change.sealed))
        await asyncio.gather(*map(node.store.append, changes))  # faster than going through the service
    return path, room


async def test_a_log_longer_than_a_page_is_read_whole(long: tuple[Path, RoomStory]) -> None:
    path, room = long
    async with running(path) as node:
        assert vars(await node.books.room(room.id)) == vars(room.state)
        assert room.state.head.sequence == 2 * state_cache.PAGE + 1


async def test_whoever_has_no_time_for_a_large_room_leaves_what_they_read_to_the_next(
    long: tuple[Path, RoomStory],
) -> None:
    """After a restart all members connect at once, each with a timeout that may be too short to load the room."""
    path, room = long
    async with running(path) as node:
        began = time.monotonic()
        await node.books.room(room.id)
        alone = time.monotonic() - began
    async with running(path) as node:
        async with asyncio.timeout(30):
            while not node.books.holds(room.id):
                with suppress(TimeoutError):
                    async with asyncio.timeout(alone):
                        await asyncio.gather(*(node.books.room(room.id) for _ in range(20)))
        assert vars(await node.books.room(room.id)) == vars(room.state)


class Shared(SqliteStore):
    """A store that runs `after_append` once, between committing an append and returning from it."""

    then: Callable[[], Awaitable[None]] | None = None

    async def append(self, *changes: Append) -> None:
        await super().append(*changes)
        if self.then is not None:
            then, self.then = self.then, None
            await then()


async def test_what_another_node_adds_at_once_to_a_new_room_is_known(tmp_path: Path, story: Story) -> None:
    path, room = tmp_path / "shared.db", RoomStory(story)
    async with running(path, engine=Shared) as node:
        await node.found(story)
        async with running(path) as other:

            async def add() -> None:
                await other.take("ada", room, room.addition("bob"))
                for position in (1, 2):
                    node.books.heard(room_log(room.id), position)

            assert isinstance(node.store, Shared)
            node.store.then = add
            await node.bring("ada", room, room.created)
            assert vars(await node.books.room(room.id)) == vars(room.state)
