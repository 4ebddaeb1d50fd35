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
from typing import TypeVar

from unibus.client._http.api import ControlApi
from unibus.client._logs.listing import MissingRoomHandler, list_rooms
from unibus.client._logs.replica import LogReplica
from unibus.client._state.trust_store import TrustStore
from unibus.errors import InvalidInputError, NotFoundError, RoomMissingError, VerificationError
from unibus.model.directory import User
from unibus.model.directory.state import DirectoryState
from unibus.model.names import ROOM_ID
from unibus.model.room import VerifiedRoom
from unibus.model.room.state import RoomState

RoomFetcher = Callable[[str], Awaitable[VerifiedRoom]]
State = TypeVar("State", bound=RoomState)

log = logging.getLogger("unibus.client")


def find_user(directory: DirectoryState, handle: str, among: Collection[str] | None = None) -> User:
    """Look up a user by handle or public nkey. `among` restricts the search, and may include revoked users.

    Raises:
        NotFoundError: There is no such user.
    """
    users = directory.users
    if among is None:
        candidate = directory.by_handle(handle) or users.get(handle)
        if candidate is not None and candidate.revoked is None:
            return candidate
        raise NotFoundError(f"there is no user {handle!r}: see unibus user list")
    matches = [users[user] for user in among if handle in {user, users[user].handle}]
    if not matches:
        raise NotFoundError(f"{handle!r} is not in this room: see unibus room show ROOM")
    # Handles can be reused, so prefer the active user.
    return min(matches, key=lambda user: user.revoked is not None)


def pin_user(replica: LogReplica, handle: str, room: str | None = None) -> Callable[[], str]:
    """Return a function that resolves `handle` to a public nkey on its first call, and caches the result.

    Call it only after syncing the logs. A change may be signed several times, and must keep its target even if the
    handle is reassigned in between. `room` restricts the search to that room's members.
    """
    return cache(lambda: find_user(replica.directory, handle, replica.rooms[room].roles if room else None).user)


class RoomResolver:
    """Finds this identity's rooms by id or name, and pins names in the trust store."""

    def __init__(self, api: ControlApi, replica: LogReplica, trust_store: TrustStore) -> None:
        self._api = api
        self._replica = replica
        self._trust_store = trust_store
        self.has_listed = False

    async def fetch(self, room_id: str) -> VerifiedRoom:
        """Sync a room's log and check that this identity is a member."""
        room = await self._replica.sync_room(room_id)
        if room.role(self._replica.user, self._replica.directory) is None:
            raise VerificationError(f"the server returned room {room.id}, of which you are not a member")
        return room

    async def fetch_all(self, on_missing: MissingRoomHandler | None = None) -> list[VerifiedRoom]:
        """Return all rooms of this identity, sorted by name. Missing rooms are logged by default."""
        rooms = await list_rooms(self._api.list_rooms, self._trust_store, self.fetch, on_missing or _log_missing)
        self.has_listed = True
        return rooms

    async def resolve(self, name: str) -> VerifiedRoom:
        """Return the room with this id or name, or raise NotFoundError."""
        # An id must never resolve to a room that somebody has merely named after it.
        if ROOM_ID.fullmatch(name):
            room = await self.fetch(name)
            if self._trust_store.get_pinned_room(room.name) != room.id:
                await self.pin(room.name, room.id)
        else:
            room = await resolve_room_name(name, self._trust_store.get_pinned_room(name), self.fetch, self.fetch_all)
            await self._trust_store.pin_name(name, room.id)
        return room

    async def pin(self, name: str, room_id: str) -> None:
        """Pin `name` to a room, unless it is pinned to another room that is still open."""
        pinned_id = self._trust_store.get_pinned_room(name)
        with suppress(NotFoundError, RoomMissingError):
            if pinned_id is not None and is_active_with_name(await self.fetch(pinned_id), name):
                return
        await self._trust_store.pin_name(name, room_id)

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


async def resolve_room_name(
    name: str,
    pinned_id: str | None,
    fetch: Callable[[str], Awaitable[State]],
    fetch_all: Callable[[], Awaitable[Sequence[State]]],
) -> State:
    """Resolve a room name, honoring the id that it is pinned to.

    Raises:
        NotFoundError: The name is unknown, ambiguous, or now belongs to a room other than the pinned one.
    """
    if pinned_id is None:
        return _find_unique(name, await fetch_all())
    try:
        pinned_room = await fetch(pinned_id)
        if is_active_with_name(pinned_room, name):
            return pinned_room
        status = "archived" if pinned_room.archived else f"called {pinned_room.name!r}"
    except NotFoundError:
        status = "inaccessible"
    explanation = f"{name!r} referred to room {pinned_id}, which is now {status}"
    try:
        room = _find_unique(name, await fetch_all())
    except NotFoundError as error:
        raise NotFoundError(f"{explanation}, and {error.message}") from error
    if room.id != pinned_id:
        raise NotFoundError(f"{explanation}; room {room.id} has that name now, so use its id to select it")
    return room


async def find_resolvable_by_name(
    rooms: Sequence[RoomState], get_pinned_id: Callable[[str], str | None], fetch: RoomFetcher
) -> set[str]:
    """Return the ids of the rooms whose names resolve to them. `rooms` must be the complete list."""
    rooms_by_name: defaultdict[str, list[RoomState]] = defaultdict(list)
    for room in rooms:
        rooms_by_name[room.name].append(room)
    rooms_by_id = {room.id: room for room in rooms}

    async def find(room: str) -> RoomState:
        return rooms_by_id.get(room) or await fetch(room)

    async def rooms_with_name(name: str) -> Sequence[RoomState]:
        return rooms_by_name[name]

    room_ids: set[str] = set()
    for name in rooms_by_name:
        if not ROOM_ID.fullmatch(name):  # such a name would be treated as an id
            with suppress(NotFoundError, RoomMissingError):
                room_ids.add(
                    (await resolve_room_name(name, get_pinned_id(name), find, partial(rooms_with_name, name))).id
                )
    return room_ids


def is_active_with_name(room: RoomState, name: str) -> bool:
    """Return whether `room` has this name and is not archived."""
    return room.name == name and not room.archived


def _find_unique(name: str, rooms: Sequence[State]) -> State:
    # Names can be reused, so an archived room matches only if no active room does.
    matches = [room for room in rooms if room.name == name]
    candidates = [room for room in matches if not room.archived] or matches
    if len(candidates) == 1:
        return candidates[0]
    if candidates:
        ids = ", ".join(room.id for room in candidates)
        raise NotFoundError(f"several rooms are called {name!r}; use one of these ids: {ids}")
    raise NotFoundError(f"you are not in a room called {name!r}: see unibus room list")
