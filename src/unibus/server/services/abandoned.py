"""Deletes the contents of abandoned rooms, whose last member was removed from the bus: after a while, or for an admin.

Nobody can ever read such a room again, because a revoked identity never comes back and only members can add others. Its
records stay, as all records do. Must never delete anything from a room with an active member, whoever asks, and must
not reveal whether a room exists.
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
    """The contents of abandoned rooms. `clock` gives Unix seconds; they are kept for `grace` seconds."""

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
        """Delete the contents of an abandoned room at once. For admins.

        Raises Forbidden, InvalidInputError, StorageUnavailableError, BrokerUnavailableError, and NotFoundError for a room that does not exist
        or is not abandoned.
        """
        self._gate.admin(actor)
        await self._catch_up()
        self._gate.admin(actor)
        if await self._abandoned_since(check_room_id(room)) is None:
            raise NotFoundError("there is no such room without members on the bus")
        await self._free({room}, actor)

    async def sweep(self) -> int:
        """Delete the contents of all rooms that have been abandoned for longer than the grace period; how many rooms.

        Raises StorageUnavailableError, BrokerUnavailableError.
        """
        await self._catch_up()
        before, due = self._clock() - self._grace, set()
        for room in await self._candidates():
            since = await self._abandoned_since(room)
            if since is not None and since <= before:
                due.add(room)
        if due:
            await self._free(due, NOBODY)
            log.info("freed what rooms without members held", rooms=len(due))
        return len(due)

    async def _catch_up(self) -> None:
        # Somebody may have been let into a room by another node just now.
        await self._store.sync()
        await self._books.refresh()
        self._books.check_current()

    async def _candidates(self) -> set[str]:
        """Rooms with revoked members and, according to the marks, no active ones: only their logs have to be read."""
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
        """When the room's last member was revoked, in Unix seconds; None if one is active, or there is no room.

        The room's own log decides. Marks only tell where to look.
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
            raise StorageUnavailableError("the directory's record of a revocation is not there: restore from a backup")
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
