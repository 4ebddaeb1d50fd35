"""Deletion of the messages and blobs of abandoned rooms, whose members have all been revoked.

Such a room can never be read again, because revocation is permanent and only members can add members. Its records are
kept. Not even an admin can purge a room with an active member, or learn here whether a room exists.
"""

from collections.abc import Callable

import structlog

from unibus.errors import NotFoundError, StorageUnavailableError
from unibus.model.names import check_room_id
from unibus.model.records import DIRECTORY, read_record
from unibus.model.room import Room
from unibus.server.services.audit import NOBODY, Audit
from unibus.server.services.authorizer import Authorizer, member_mark
from unibus.server.services.blobs import Blobs
from unibus.server.services.interfaces import MessageDrop
from unibus.server.services.state_cache import StateCache
from unibus.server.store.interface import Store

PAGE = 500
GRACE = 7 * 86400.0  # seconds

log = structlog.stdlib.get_logger("unibus.abandoned")


class Abandoned:
    """Purges abandoned rooms on request, or automatically after `grace` seconds. `clock` returns Unix seconds."""

    def __init__(
        self,
        books: StateCache,
        gate: Authorizer,
        store: Store,
        blobs: Blobs,
        messages: MessageDrop,
        audit: Audit,
        clock: Callable[[], float],
        grace: float = GRACE,
    ) -> None:
        self._books = books
        self._gate = gate
        self._store = store
        self._blobs = blobs
        self._messages = messages
        self._audit = audit
        self._clock = clock
        self._grace = grace
        self._freed: set[str] = set()

    async def purge(self, actor: str, room: str) -> None:
        """Purge an abandoned room immediately.

        Raises:
            ForbiddenError: `actor` is not an admin.
            InvalidInputError: The room ID is malformed.
            NotFoundError: The room does not exist or is not abandoned.
            StorageUnavailableError: The store is unavailable.
            BrokerUnavailableError: nats-server does not respond.
        """
        self._gate.admin(actor)
        await self._catch_up()
        self._gate.admin(actor)
        if await self._abandoned_since(check_room_id(room)) is None:
            raise NotFoundError("the room does not exist or still has active members")
        await self._free({room}, actor)

    async def sweep(self) -> int:
        """Purge the rooms whose grace period has passed and return their number.

        Raises:
            StorageUnavailableError: The store is unavailable.
            BrokerUnavailableError: nats-server does not respond.
        """
        await self._catch_up()
        before, due = self._clock() - self._grace, set()
        for room in await self._candidates():
            since = await self._abandoned_since(room)
            if since is not None and since <= before:
                due.add(room)
        if due:
            await self._free(due, NOBODY)
            log.info("purged abandoned rooms", rooms=len(due))
        return len(due)

    async def _catch_up(self) -> None:
        # Another node may have just added a member.
        await self._store.sync()
        await self._books.refresh()
        self._books.check_current()

    async def _candidates(self) -> set[str]:
        """Find the rooms that have only revoked members according to the index, to avoid reading every log."""
        directory = self._books.directory
        found: set[str] = set()
        for user in [user for user in directory.users if not directory.active(user)]:
            found.update(await self._rooms_of(user))
        found -= self._freed
        for user in [user for user in directory.users if directory.active(user)]:
            if not found:
                break
            found.difference_update(await self._rooms_of(user))
        return found

    async def _rooms_of(self, user: str) -> list[str]:
        prefix = after = member_mark(user)
        rooms: list[str] = []
        while page := await self._store.marks(prefix, after, PAGE):
            rooms += [name.removeprefix(prefix) for name, _ in page]
            after = page[-1][0]
        return rooms

    async def _abandoned_since(self, room: str) -> int | None:
        """Return the Unix time of the last member's revocation, or None if the room is missing or not abandoned.

        This reads the room's log, which unlike the index is authoritative.
        """
        try:
            state = await self._books.room(room)
        except NotFoundError:
            return None
        ended = self._last_revocation(state)
        if ended is None:
            return None
        found = await self._store.entries(DIRECTORY, ended - 1, 1)
        if not found:
            raise StorageUnavailableError("a revocation record is missing from the directory: restore from a backup")
        return read_record(found[0].value).at

    def _last_revocation(self, room: Room) -> int | None:
        directory = self._books.directory
        ended = [directory.users[user].revoked for user in room.roles]
        known = [number for number in ended if number is not None]
        return max(known) if known and len(known) == len(ended) else None

    async def _free(self, rooms: set[str], actor: str) -> None:
        freed = await self._blobs.drop(rooms)
        for room in sorted(rooms):
            messages = await self._messages.drop(room)
            if messages or freed[room] or actor != NOBODY:
                await self._audit.done(
                    "room.purge", actor=actor, target=room, messages=messages, blob_bytes=freed[room]
                )
            self._freed.add(room)
