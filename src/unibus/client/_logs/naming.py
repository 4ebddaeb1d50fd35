"""Resolves handles to users and names to rooms.

A name refers only to a room that this identity has accepted, as the room's verified log shows. No local state is
needed, but the rooms that the state file lists under the name are fetched too, so a node cannot hide them unnoticed.
"""

import logging
import time
from collections.abc import Collection, Iterable
from contextlib import suppress
from functools import partial
from math import inf

from unibus._util.tasks import for_each
from unibus.client._http.api import ControlApi
from unibus.client._http.pages import read_head
from unibus.client._logs.invitations import fetch_invitations
from unibus.client._logs.listing import MAX_CONCURRENT_FETCHES, InvalidRoomHandler, MissingRoomHandler, list_rooms
from unibus.client._logs.replica import LogReplica, not_accepted_error
from unibus.client._state.trust_store import TrustStore
from unibus.errors import InvalidInputError, NotFoundError, VerificationError
from unibus.errors._remedies import Advice, Remedy
from unibus.model.api.schemas import RoomsPage
from unibus.model.directory import UserEntry
from unibus.model.directory.state import DirectoryState
from unibus.model.names import DIRECT_PREFIX, ROOM_ID, direct_room_name, is_valid_room_name
from unibus.model.room import VerifiedRoom

log = logging.getLogger("unibus.client")


def find_user(directory: DirectoryState, handle: str, among: Collection[str] | None = None) -> UserEntry:
    """Look up a user by handle or public nkey. `among` restricts the search, and may include revoked users.

    Raises:
        NotFoundError: There is no such user.
    """
    users = directory.users
    if among is None:
        candidate = directory.by_handle(handle) or users.get(handle)
        if candidate is not None and candidate.revoked is None:
            return candidate
        raise NotFoundError(Advice(f"there is no user {handle!r:.200}", Remedy.LIST_USERS))
    member = directory.owner_of(handle) or users.get(handle)
    if member is None or member.user not in among:
        raise NotFoundError(Advice(f"{handle!r:.200} is not in this room", Remedy.LIST_MEMBERS))
    return member


class RoomResolver:
    """Finds this identity's accepted rooms by id or name."""

    def __init__(self, api: ControlApi, replica: LogReplica, trust_store: TrustStore) -> None:
        self._api = api
        self._replica = replica
        self._trust_store = trust_store
        self.has_listed = False

    async def fetch(self, room_id: str, since: float = inf, *, save: bool = True) -> VerifiedRoom:
        """Sync a room's log, unless it was synced `since`, and check that this identity is a member."""
        room = await self._replica.sync_room(room_id, since=since, save=save)
        if room.role(self._replica.user, self._replica.directory) is None:
            raise VerificationError(f"the node returned room {room.id}, of which you are not a member")
        return room

    async def fetch_all(
        self,
        on_missing: MissingRoomHandler | None = None,
        on_invalid: InvalidRoomHandler | None = None,
        since: float = inf,
    ) -> list[VerifiedRoom]:
        """Return all rooms of this identity, sorted by name. Missing rooms are logged by default."""
        # The state file lists every room, so saving it for each room would take quadratic time.
        fetch = partial(self.fetch, since=min(since, time.monotonic()), save=False)
        try:
            rooms = await list_rooms(self._fetch_page, self._trust_store, fetch, on_missing or _log_missing, on_invalid)
        finally:
            await self._trust_store.save()
        self.has_listed = True
        return rooms

    async def _fetch_page(self, after: str) -> RoomsPage:
        requested_at = time.monotonic()
        page = await self._api.list_rooms(after)
        heads = {view.room: read_head(view) for view in page.heads}
        await self._replica.confirm_heads(heads, requested_at)
        return page

    async def find(self, name: str) -> list[VerifiedRoom]:
        """Return this identity's rooms with exactly this name, sorted by id."""
        known = {room for room in self._trust_store.joined_rooms() if self._trust_store.get_room_name(room) == name}
        rooms: list[VerifiedRoom] = []

        async def load(room_id: str | None) -> None:
            if room_id is None:
                listed = await self._api.list_rooms("", name)
                await for_each(load, set(listed.rooms) - known, MAX_CONCURRENT_FETCHES)
            else:
                with suppress(NotFoundError):  # not accepted, or no longer a member
                    rooms.append(await self.fetch(room_id))

        if is_valid_room_name(name):
            await for_each(load, [None, *known], MAX_CONCURRENT_FETCHES)
        return sorted((room for room in rooms if room.name == name), key=lambda room: room.id)

    async def resolve(self, name: str) -> VerifiedRoom:
        """Return the room with this id or name, or raise NotFoundError."""
        # An id must never resolve to a room that somebody has merely named after it.
        if ROOM_ID.fullmatch(name):
            return await self.fetch(name)
        if name.startswith(DIRECT_PREFIX):
            handle = self._replica.directory.handle_of(self._replica.user)
            if room := choose_direct_room(await self.find(direct_room_name(handle, name.removeprefix(DIRECT_PREFIX)))):
                return room
        elif rooms := await self.find(name):
            if len(rooms) == 1:
                return rooms[0]
            failure = f"several of your rooms are called {name!r}"
            ids = ", ".join(room.id for room in rooms)
            raise NotFoundError(Advice(failure, Remedy.FREE_ROOM_NAME, alternative=f"use an id ({ids})", room="ID"))
        invitations = [item for item in await fetch_invitations(self._api, self._replica) if item.name == name]
        if len(invitations) == 1:
            raise not_accepted_error(name, invitations[0].room_id, invitations[0].inviter)
        if invitations:
            raise NotFoundError(
                Advice(f"you have accepted none of the invitations to {name!r}", Remedy.LIST_INVITATIONS)
            )
        raise NotFoundError(f"you are not in a room called {name!r:.200}: see unibus room list")

    async def check_unused(self, name: str) -> None:
        """Raise InvalidInputError if this identity is in a room called `name`."""
        if rooms := await self.find(name):
            failure = f"you are already in a room called {name!r}"
            raise InvalidInputError(
                Advice(failure, Remedy.FREE_ROOM_NAME, alternative="choose another name", room=rooms[0].id)
            )


def choose_direct_room(rooms: Iterable[VerifiedRoom]) -> VerifiedRoom | None:
    """Return the direct room that neither of its two users has left, or else the most recently created room."""
    return max(rooms, key=lambda room: (len(room.roles) + len(room.invitations), room.created, room.id), default=None)


def _log_missing(error: VerificationError) -> None:
    log.warning("%s (%s)", error.message, error.code)
