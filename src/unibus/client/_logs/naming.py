"""Resolves handles to users and names to rooms.

Anyone can create a room with an existing name and add people to it, so a name is pinned to a room on first use. Only
unpinned names are resolved with the server's room list. A pin never changes silently, even if its room is archived,
renamed or lost: the new room must be opened by id once.
"""

import logging
from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import suppress
from functools import cache, partial

from unibus.client._http.api import ControlApi
from unibus.client._logs.listing import Missing, list_rooms
from unibus.client._logs.replica import Replica
from unibus.client._state.trust_store import TrustStore
from unibus.errors import InvalidInputError, NotFoundError, RoomMissingError, VerificationError
from unibus.model.directory import Directory, User
from unibus.model.names import ROOM_ID
from unibus.model.room import Room

Fetch = Callable[[str], Awaitable[Room]]

log = logging.getLogger("unibus.client")


def find_user(directory: Directory, handle: str, among: Collection[str] | None = None) -> User:
    """Look up a user by handle or public nkey. `among` restricts the search, and may include revoked users.

    Raises:
        NotFoundError: There is no such user.
    """
    known = directory.users
    if among is None:
        found = directory.by_handle(handle) or known.get(handle)
        if found is not None and found.revoked is None:
            return found
        raise NotFoundError(f"there is no user {handle!r}: see unibus user list")
    meant = [known[user] for user in among if handle in {user, known[user].handle}]
    if not meant:
        raise NotFoundError(f"{handle!r} is not in this room: see unibus room show ROOM")
    # Handles can be reused, so prefer the active user.
    return min(meant, key=lambda user: user.revoked is not None)


def pin_user(directory: Directory, handle: str, among: Collection[str] | None = None) -> Callable[[], str]:
    """Return a function that resolves `handle` to a public nkey on its first call, and caches the result.

    Call it only after syncing the logs. A change may be signed several times, and must keep its target even if the
    handle is reassigned in between.
    """
    return cache(lambda: find_user(directory, handle, among).user)


class RoomResolver:
    """Finds this identity's rooms by id or name, and pins names in the trust store."""

    def __init__(self, api: ControlApi, replica: Replica, memory: TrustStore) -> None:
        self._api = api
        self._replica = replica
        self._memory = memory

    async def fetch(self, room_id: str) -> Room:
        """Sync a room's log and check that this identity is a member."""
        room = await self._replica.sync_room(room_id)
        if room.role(self._replica.user, self._replica.directory) is None:
            raise VerificationError(f"the server returned room {room.id}, of which you are not a member")
        return room

    async def fetch_all(self, on_missing: Missing | None = None) -> list[Room]:
        """Return all rooms of this identity, sorted by name. Missing rooms are logged by default."""
        return await list_rooms(self._api.rooms, self._memory, self.fetch, on_missing or _log_missing)

    async def resolve(self, name: str) -> Room:
        """Return the room with this id or name, or raise NotFoundError."""
        # An id must never resolve to a room that somebody has merely named after it.
        if ROOM_ID.fullmatch(name):
            room = await self.fetch(name)
            if self._memory.called(room.name) != room.id:
                await self.pin(room.name, room.id)
        else:
            room = await room_named(name, self._memory.called(name), self.fetch, self.fetch_all)
            self._memory.call(name, room.id)
        return room

    async def pin(self, name: str, room_id: str) -> None:
        """Pin `name` to a room, unless it is pinned to another room that is still open."""
        pinned = self._memory.called(name)
        with suppress(NotFoundError, RoomMissingError):
            if pinned is not None and is_called(await self.fetch(pinned), name):
                return
        self._memory.call(name, room_id)

    async def check_unused(self, name: str) -> None:
        """Raise InvalidInputError if this identity is in a room called `name` that is not archived.

        Other people's rooms may have the same name: this identity cannot know, and may be added to one at any time.
        """
        for room in await self.fetch_all():
            if room.name == name and not room.archived:
                raise InvalidInputError(
                    f"you are already in a room called {name!r} ({room.id}); choose another name, or pass --same-name "
                    "and refer to the second room by its id"
                )


def _log_missing(error: RoomMissingError) -> None:
    log.warning("%s (%s)", error.message, error.code)


async def room_named(
    name: str, known: str | None, fetch: Fetch, all_rooms: Callable[[], Awaitable[Sequence[Room]]]
) -> Room:
    """Resolve a room name, honoring the id that it is pinned to.

    Raises:
        NotFoundError: The name is unknown, ambiguous, or now belongs to a room other than the pinned one.
    """
    if known is None:
        return _only(name, await all_rooms())
    try:
        before = await fetch(known)
        if is_called(before, name):
            return before
        now = "archived" if before.archived else f"called {before.name!r}"
    except NotFoundError:
        now = "inaccessible"
    meant = f"{name!r} referred to room {known}, which is now {now}"
    try:
        found = _only(name, await all_rooms())
    except NotFoundError as error:
        raise NotFoundError(f"{meant}, and {error.message}") from error
    if found.id != known:
        raise NotFoundError(f"{meant}; room {found.id} has that name now, so use its id to select it")
    return found


async def resolvable_by_name(rooms: Sequence[Room], called: Callable[[str], str | None], fetch: Fetch) -> set[str]:
    """Return the ids of the rooms whose names resolve to them. `rooms` must be the complete list."""
    alike: defaultdict[str, list[Room]] = defaultdict(list)
    for room in rooms:
        alike[room.name].append(room)
    known = {room.id: room for room in rooms}

    async def find(room: str) -> Room:
        return known.get(room) or await fetch(room)

    async def all_called(name: str) -> Sequence[Room]:
        return alike[name]

    found: set[str] = set()
    for name in alike:
        if not ROOM_ID.fullmatch(name):  # such a name would be treated as an id
            with suppress(NotFoundError, RoomMissingError):
                found.add((await room_named(name, called(name), find, partial(all_called, name))).id)
    return found


def is_called(room: Room, name: str) -> bool:
    """Return whether `room` has this name and is not archived."""
    return room.name == name and not room.archived


def _only(name: str, rooms: Sequence[Room]) -> Room:
    # Names can be reused, so an archived room matches only if no active room does.
    called = [room for room in rooms if room.name == name]
    found = [room for room in called if not room.archived] or called
    if len(found) == 1:
        return found[0]
    if found:
        ids = ", ".join(room.id for room in found)
        raise NotFoundError(f"several rooms are called {name!r}; use one of these ids: {ids}")
    raise NotFoundError(f"you are not in a room called {name!r}: see unibus room list")
