"""Runs the services on a real SQLite store, with a broker that only records calls."""

import asyncio
from collections.abc import AsyncIterator, Collection, Mapping, Set
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path

from tests.support.builders import SIGNED_AT, DirectoryBuilder, RoomBuilder, SignedChange, user
from unibus.crypto.heads import Head
from unibus.model.bodies import RoomDelete
from unibus.model.records import Record, read_record
from unibus.server.services.audit import AuditLog
from unibus.server.services.authorizer import Authorizer
from unibus.server.services.interfaces import RevokedAccess
from unibus.server.services.limits.record_quota import RecordLimits
from unibus.server.services.records.membership import MembershipService
from unibus.server.services.records.queries import QueryService
from unibus.server.services.state.state_cache import StateCache
from unibus.server.store.sqlite.engine import SqliteStore

TOKEN = "bootstrap-token"


@dataclass
class RecordingEffects:
    """Records `BrokerEffects` calls. After `pause`, each call sets `reached` and waits for `resume`."""

    calls: list[tuple[object, ...]] = field(default_factory=list)
    confirmations: list[tuple[str, int, tuple[RevokedAccess, ...]]] = field(default_factory=list)
    resume: asyncio.Event = field(default_factory=asyncio.Event)
    reached: asyncio.Event = field(default_factory=asyncio.Event)

    def __post_init__(self) -> None:
        self.resume.set()

    def pause(self) -> None:
        self.resume.clear()
        self.reached.clear()

    async def announce(self, users: Set[str], record: Record, sealed: Mapping[str, bytes]) -> None:
        assert sealed.keys() <= users
        await self._record("announce", frozenset(users), record.log, record.sequence, record.head.hash)

    async def revoke_room(self, user: str, room: str) -> None:
        await self._record("withdraw", user, room)

    async def disconnect(self, user: str) -> None:
        await self._record("truncated", user)

    async def apply_retention(self, room: str, seconds: int | None, size: int | None) -> bool:
        await self._record("retain", room, seconds, size)
        return False

    async def finish_purges(self) -> None:
        pass

    async def erase_frame(self, room: str, deletion: RoomDelete) -> bool:
        await self._record("erase", room, deletion.number)
        return True

    async def confirm_revocation(self, log: str, position: int, revoked: Collection[RevokedAccess]) -> list[str]:
        self.confirmations.append((log, position, tuple(revoked)))
        return []

    async def _record(self, *call: object) -> None:
        self.reached.set()
        await self.resume.wait()
        self.calls.append(call)


@dataclass
class ServiceHarness:
    """One node's services and store."""

    store: SqliteStore
    cache: StateCache
    authorizer: Authorizer
    membership: MembershipService
    queries: QueryService
    effects: RecordingEffects
    audit: AuditLog

    async def create_bus(self, dir_builder: DirectoryBuilder) -> None:
        """Append all directory records of `dir_builder`."""
        await self.membership.create_bus(TOKEN, dir_builder.records[0])
        for raw in dir_builder.records[1:]:
            await self.membership.append_directory(dir_builder.directory.user_of(read_record(raw).device), raw)

    async def submit(self, by: str, room: RoomBuilder, change: SignedChange) -> Head:
        return (await self.membership.append_room(user(by), room.id, change.raw, change.sealed)).head

    async def commit(self, by: str, room: RoomBuilder, change: SignedChange) -> None:
        """Submit a room change and also apply it to the test's copy of the room."""
        await self.submit(by, room, change)
        room.apply(change)

    async def stored_logs(self) -> dict[str, list[bytes]]:
        """Return the contents of every log except the audit logs."""
        logs = [log for log in await self.store.logs("", "", 1000) if not log.startswith("audit/")]
        return {log: [entry.value for entry in await self.store.entries(log, 0, 1000)] for log in logs}


@asynccontextmanager
async def open_services(
    path: Path, *, now: float = SIGNED_AT, bootstrap: str | None = TOKEN, engine: type[SqliteStore] = SqliteStore
) -> AsyncIterator[ServiceHarness]:
    """Open the services on the database at `path`, with the clock fixed at `now`."""
    store = await engine.open(path)
    try:
        cache = StateCache(store)
        await cache.load()
        authorizer, effects = Authorizer(cache, store), RecordingEffects()
        audit = AuditLog(store, "test", lambda: now)
        membership = MembershipService(
            cache,
            store,
            effects,
            lambda: now,
            audit=audit,
            bootstrap=lambda: None if cache.directory.bus else bootstrap,
            on_created=lambda: effects.calls.append(("created",)),
            limits=RecordLimits(),
        )
        yield ServiceHarness(
            store, cache, authorizer, membership, QueryService(cache, store, authorizer), effects, audit
        )
        await membership.close()
        await audit.close()
    finally:
        await store.close()
