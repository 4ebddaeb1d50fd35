"""Resolves handles to users and names to rooms.

Anybody can create a room with the name of another one, and add people to it. So a name keeps meaning the room that it
meant before. Only for new names are all rooms of this identity compared, because that list comes from the server. A
name must never silently change to another room, not even if the first one was archived, renamed or lost: then the other
room has to be named by its id once.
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
    """The user called `handle` (or with that public nkey). Raises NotFoundError.

    With `among`, only those users are considered, and revoked ones are found as well.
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
    # A handle can be given anew: it means who has it, and not who had it and was revoked.
    return min(meant, key=lambda user: user.revoked is not None)


def pin_user(directory: Directory, handle: str, among: Collection[str] | None = None) -> Callable[[], str]:
    """A function that gives the user called `handle`, as `find_user` does, but always the same one.

    It looks the handle up when it is first called, which must be after new records were fetched. A change may be
    signed several times, and the handle could belong to somebody else meanwhile.
    """
    return cache(lambda: find_user(directory, handle, among).user)


class RoomResolver:
    """Finds this identity's rooms by id or name, and pins each name to a room in `memory`."""

    def __init__(self, api: ControlApi, replica: Replica, memory: TrustStore) -> None:
        self._api = api
        self._replica = replica
        self._memory = memory

    async def fetch(self, room_id: str) -> Room:
        """Sync a room's log and check that this identity is a member."""
        room = await self._replica.sync_room(room_id)
        if room.role(self._replica.user, self._replica.directory) is None:
            raise VerificationError(f"the server shows a room that this identity is not in: {room.id}")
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
                    f"you are in a room called {name!r} already, {room.id}: take another name. with --same-name "
                    f"{name!r} goes on meaning that room, and this one is named by its id"
                )


def _log_missing(error: RoomMissingError) -> None:
    log.warning("%s (%s)", error.message, error.code)


async def room_named(
    name: str, known: str | None, fetch: Fetch, all_rooms: Callable[[], Awaitable[Sequence[Room]]]
) -> Room:
    """The room that is called `name`. `known` is the id that it meant before, if any; `fetch` gives a room by its id.

    Raises NotFoundError, also when the name is not unique, or would mean another room than before.
    """
    if known is None:
        return _only(name, await all_rooms())
    try:
        before = await fetch(known)
        if is_called(before, name):
            return before
        now = "archived" if before.archived else f"called {before.name!r}"
    except NotFoundError:
        now = "closed to you"
    meant = f"{name!r} meant the room {known}, which is {now} now"
    try:
        found = _only(name, await all_rooms())
    except NotFoundError as error:
        raise NotFoundError(f"{meant}, and {error.message}") from error
    if found.id != known:
        raise NotFoundError(f"{meant}, and {found.id} has that name: use its id if you mean that one")
    return found


async def resolvable_by_name(rooms: Sequence[Room], called: Callable[[str], str | None], fetch: Fetch) -> set[str]:
    """The ids of those of `rooms` that their own names mean; whoever means another one names it by its id.

    `rooms` are all that there are; `called` gives the id that a name meant before.
    """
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
        if not ROOM_ID.fullmatch(name):  # which is taken for an id
            with suppress(NotFoundError, RoomMissingError):
                found.add((await room_named(name, called(name), find, partial(all_called, name))).id)
    return found


def is_called(room: Room, name: str) -> bool:
    """Whether `room` is open and called `name`."""
    return room.name == name and not room.archived


def _only(name: str, rooms: Sequence[Room]) -> Room:
    # A room that is archived is called so only while none that is open is: its name can be used again.
    called = [room for room in rooms if room.name == name]
    found = [room for room in called if not room.archived] or called
    if len(found) == 1:
        return found[0]
    if found:
        ids = ", ".join(room.id for room in found)
        raise NotFoundError(f"several rooms are called {name!r}: name one by its id, of {ids}")
    raise NotFoundError(f"you are in no room called {name!r}: see unibus room list")
