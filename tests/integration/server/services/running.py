"""Runs the services on a real SQLite store, with a broker that only records calls."""

import asyncio
from collections.abc import AsyncIterator, Collection, Mapping, Set
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path

from tests.support.builders import AT, Change, RoomStory, Story, user
from unibus.crypto.heads import Head
from unibus.model.records import Record
from unibus.server.services.audit import Audit
from unibus.server.services.authorizer import Authorizer
from unibus.server.services.interfaces import Taken
from unibus.server.services.membership import Membership
from unibus.server.services.queries import Reading
from unibus.server.services.state_cache import StateCache
from unibus.server.store.sqlite.engine import SqliteStore

TOKEN = "bootstrap-token"  # noqa: S105 - test value


@dataclass
class NotedEffects:
    """Records `BrokerEffects` calls. After `pause`, each call sets `reached` and waits for `resume`."""

    calls: list[tuple[object, ...]] = field(default_factory=list)
    waited: list[tuple[str, int, tuple[Taken, ...]]] = field(default_factory=list)
    held: asyncio.Event = field(default_factory=asyncio.Event)
    reached: asyncio.Event = field(default_factory=asyncio.Event)

    def __post_init__(self) -> None:
        self.held.set()

    def hold(self) -> None:
        self.held.clear()
        self.reached.clear()

    async def announce(self, users: Set[str], record: Record, sealed: Mapping[str, bytes]) -> None:
        assert sealed.keys() <= users
        await self._note("announce", frozenset(users), record.log, record.sequence, record.head.hash)

    async def withdraw(self, user: str, room: str) -> None:
        await self._note("withdraw", user, room)

    async def cut(self, user: str) -> None:
        await self._note("truncated", user)

    async def retain(self, room: str, seconds: int | None, size: int | None) -> None:
        await self._note("retain", room, seconds, size)

    async def took_effect(self, log: str, position: int, taken: Collection[Taken]) -> None:
        self.waited.append((log, position, tuple(taken)))

    async def _note(self, *call: object) -> None:
        self.reached.set()
        await self.held.wait()
        self.calls.append(call)


@dataclass
class Node:
    """One node's services and store."""

    store: SqliteStore
    books: StateCache
    gate: Authorizer
    membership: Membership
    reading: Reading
    effects: NotedEffects
    audit: Audit

    async def found(self, story: Story) -> None:
        """Append all directory records of `story`."""
        await self.membership.found(TOKEN, story.records[0])
        for raw in story.records[1:]:
            await self.membership.append_directory(user("ada"), raw)

    async def bring(self, by: str, room: RoomStory, change: Change) -> Head:
        return await self.membership.append_room(user(by), room.id, change.raw, change.sealed)

    async def take(self, by: str, room: RoomStory, change: Change) -> None:
        """Submit a room change and also apply it to the test's copy of the room."""
        await self.bring(by, room, change)
        room.take(change)

    async def written(self) -> dict[str, list[bytes]]:
        """Return the contents of every log except the audit logs."""
        logs = [log for log in await self.store.logs("", "", 1000) if not log.startswith("audit/")]
        return {log: [entry.value for entry in await self.store.entries(log, 0, 1000)] for log in logs}


@asynccontextmanager
async def running(
    path: Path, *, now: float = AT, bootstrap: str | None = TOKEN, engine: type[SqliteStore] = SqliteStore
) -> AsyncIterator[Node]:
    """Open the services on the database at `path`, with the clock fixed at `now`."""
    store = await engine.open(path)
    try:
        books = StateCache(store)
        await books.load()
        gate, effects = Authorizer(books, store), NotedEffects()
        audit = Audit(store, "test", lambda: now)
        membership = Membership(
            books,
            store,
            effects,
            lambda: now,
            audit=audit,
            bootstrap=lambda: None if books.directory.bus else bootstrap,
            founded=lambda: effects.calls.append(("founded",)),
        )
        yield Node(store, books, gate, membership, Reading(books, store, gate), effects, audit)
        await membership.close()
        await audit.close()
    finally:
        await store.close()
