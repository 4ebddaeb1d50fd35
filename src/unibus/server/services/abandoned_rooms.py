"""Deletion of the messages and blobs of abandoned rooms, whose members have all been revoked.

Such a room can never be read again, because revocation is permanent and only members can add members. Its records are
kept. Not even an admin can purge a room with an active member, or use a purge to learn whether a room exists.
"""

from collections.abc import Callable

import structlog

from unibus.errors import NotFoundError, StorageUnavailableError
from unibus.model.names import check_room_id
from unibus.model.records import DIRECTORY, read_record
from unibus.model.room import VerifiedRoom
from unibus.server.services.audit import ANONYMOUS, AuditLog
from unibus.server.services.authorizer import Authorizer, member_index_key
from unibus.server.services.blobs import BlobService
from unibus.server.services.interfaces import MessagePurger
from unibus.server.services.state_cache import StateCache
from unibus.server.store.interface import Store

PAGE_SIZE = 500
GRACE_PERIOD = 7 * 86400.0  # seconds

log = structlog.stdlib.get_logger("unibus.abandoned")


class AbandonedRoomPurger:
    """Purges abandoned rooms on request, or automatically after `grace` seconds. `clock` returns Unix seconds."""

    def __init__(
        self,
        cache: StateCache,
        authorizer: Authorizer,
        store: Store,
        blobs: BlobService,
        messages: MessagePurger,
        audit: AuditLog,
        clock: Callable[[], float],
        grace: float = GRACE_PERIOD,
    ) -> None:
        self._cache = cache
        self._authorizer = authorizer
        self._store = store
        self._blobs = blobs
        self._messages = messages
        self._audit = audit
        self._clock = clock
        self._grace = grace
        self._purged: set[str] = set()

    async def purge(self, actor: str, room: str) -> None:
        """Purge an abandoned room immediately.

        Raises:
            ForbiddenError: `actor` is not an admin.
            InvalidInputError: The room ID is malformed.
            NotFoundError: The room does not exist or is not abandoned.
            StorageUnavailableError: The store is unavailable.
        """
        self._authorizer.require_admin(actor)
        await self._catch_up()
        self._authorizer.require_admin(actor)
        if await self._find_abandonment_time(check_room_id(room)) is None:
            raise NotFoundError("the room does not exist or still has active members")
        await self._purge_rooms({room}, actor)

    async def sweep(self) -> int:
        """Purge the rooms whose grace period has passed and return their number.

        Raises:
            StorageUnavailableError: The store is unavailable.
        """
        await self._catch_up()
        cutoff, due = self._clock() - self._grace, set()
        for room in await self._find_candidates():
            since = await self._find_abandonment_time(room)
            if since is not None and since <= cutoff:
                due.add(room)
        if due:
            await self._purge_rooms(due, ANONYMOUS)
            log.info("purged abandoned rooms", rooms=len(due))
        return len(due)

    async def _catch_up(self) -> None:
        # Another node may have just added a member.
        await self._store.sync()
        await self._cache.refresh()
        self._cache.check_current()

    async def _find_candidates(self) -> set[str]:
        """Find the rooms that have only revoked members according to the index, to avoid reading every log."""
        directory = self._cache.directory
        rooms: set[str] = set()
        for user in [user for user in directory.users if not directory.is_active(user)]:
            rooms.update(await self._list_rooms_of(user))
        rooms -= self._purged
        for user in [user for user in directory.users if directory.is_active(user)]:
            if not rooms:
                break
            rooms.difference_update(await self._list_rooms_of(user))
        return rooms

    async def _list_rooms_of(self, user: str) -> list[str]:
        prefix = after = member_index_key(user)
        rooms: list[str] = []
        while page := await self._store.index_entries(prefix, after, PAGE_SIZE):
            rooms += [name.removeprefix(prefix) for name, _ in page]
            after = page[-1][0]
        return rooms

    async def _find_abandonment_time(self, room: str) -> int | None:
        """Return the Unix time of the last member's revocation, or None if the room is missing or not abandoned.

        This reads the room's log, which unlike the index is authoritative.
        """
        try:
            state = await self._cache.room(room)
        except NotFoundError:
            return None
        sequence = self._last_revocation(state)
        if sequence is None:
            return None
        entries = await self._store.entries(DIRECTORY, sequence - 1, 1)
        if not entries:
            raise StorageUnavailableError("a revocation record is missing from the directory: restore from a backup")
        return read_record(entries[0].value).at

    def _last_revocation(self, room: VerifiedRoom) -> int | None:
        directory = self._cache.directory
        revocations = [directory.users[user].revoked for user in room.roles]
        sequences = [number for number in revocations if number is not None]
        return max(sequences) if sequences and len(sequences) == len(revocations) else None

    async def _purge_rooms(self, rooms: set[str], actor: str) -> None:
        freed_bytes = await self._blobs.purge_rooms(rooms)
        for room in sorted(rooms):
            messages = await self._messages.purge_room(room)
            if messages or freed_bytes[room] or actor != ANONYMOUS:
                await self._audit.record(
                    "room.purge", actor=actor, target=room, messages=messages, blob_bytes=freed_bytes[room]
                )
            self._purged.add(room)
