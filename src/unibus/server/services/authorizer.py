"""Decides who may read what, and what a bus connection may do.

The reducers decide about writing, because clients must check the same. Rooms that do not exist and rooms of others get
the same error, so that nobody learns which rooms there are.
"""

from collections.abc import Sequence

from unibus.crypto.heads import Head
from unibus.errors import (
    ForbiddenError,
    InvalidInputError,
    InviteRevokedError,
    LimitReachedError,
    NotFoundError,
    UnknownUserError,
)
from unibus.model.names import check_room_id
from unibus.model.room import Room
from unibus.server.services.interfaces import Grants
from unibus.server.services.state_cache import StateCache
from unibus.server.store.interface import Store

ROOMS_A_CONNECTION = 500


def member_mark(user: str, room: str = "") -> str:
    """The name of the mark for "`user` is in `room`"; without a room, the prefix of all marks of the user."""
    return f"member/{user}/{room}"


def retention_mark(room: str = "") -> str:
    """The name of the mark with the retention of `room`; without a room, the common prefix."""
    return f"retention/{room}"


def check_invite_of_restored(books: StateCache, invite: str) -> None:
    """Raise InviteRevokedError for an invite that may have been used after a restored backup was made."""
    found = books.directory.invites.get(invite)
    if found is not None and found.used is None and found.made <= books.restored:
        raise InviteRevokedError("this bus was restored from a backup since this invite was made: ask for another")


class Authorizer:
    """Read rights, by the current state. Implements `BusPolicy`."""

    def __init__(self, books: StateCache, store: Store) -> None:
        self._books = books
        self._store = store

    def user(self, actor: str) -> str:
        """`actor`, if they are on the bus. Raises UnknownUserError, or StorageUnavailableError if that cannot be known now."""
        self._books.check_current()
        if not self._books.directory.active(actor):
            raise UnknownUserError
        return actor

    def admin(self, actor: str) -> str:
        """`actor`, if they are an active admin. Raises Forbidden."""
        self._books.check_current()
        if not self._books.directory.is_admin(actor):
            raise ForbiddenError("only an admin may do this")
        return actor

    async def room(self, actor: str, room: str) -> Room:
        """The room, for its members. Raises UnknownUserError, InvalidInputError, NotFoundError."""
        self.user(actor)
        state = await self._books.room(check_room_id(room))
        if state.role(actor, self._books.directory) is None:
            raise NotFoundError("there is no such room for you")
        return state

    async def room_head(self, actor: str, room: str) -> Head:
        """Up to where `actor` may read the room's log: for a former member, up to the record by which they left.

        So a former member never hears that the room does not exist, which would look as if records were lost. Raises
        UnknownUserError, InvalidInputError, NotFoundError.
        """
        self.user(actor)
        state = await self._books.room(check_room_id(room))
        if not self._books.directory.active(actor):  # who was revoked meanwhile has not gone from the room
            raise UnknownUserError
        head = state.head if actor in state.roles else state.head_at(state.departure(actor))
        if head is None:
            raise NotFoundError("there is no such room for you")
        return head

    async def rooms(self, actor: str, after: str, limit: int) -> list[str]:
        """Up to `limit` ids of the rooms that `actor` is in, sorted, above `after`."""
        self.user(actor)
        prefix = member_mark(actor)
        marks = await self._store.marks(prefix, prefix + after, limit)
        return [name.removeprefix(prefix) for name, _ in marks]

    def bus_id(self) -> str:
        """See `BusPolicy.bus_id`."""
        if self._books.directory.bus is None:
            self._books.check_current()
            raise UnknownUserError
        return self._books.directory.bus

    async def admit(self, user: str, rooms: Sequence[str] | None) -> Grants:
        """See `BusPolicy.admit`."""
        self.user(user)
        if rooms is None:
            # Not all, and never a refusal: anybody can take anybody into any number of rooms.
            rooms = await self.rooms(user, "", ROOMS_A_CONNECTION)
        if len(rooms) > ROOMS_A_CONNECTION:
            raise LimitReachedError(
                f"a connection carries at most {ROOMS_A_CONNECTION} rooms: name those it opens, as rooms=<id>,<id>"
            )
        states = [await self._known(room) for room in dict.fromkeys(rooms)]
        # Judged only now, all at one instant: a removal or a revocation may have come while the rooms were read.
        self.user(user)
        directory = self._books.directory
        live = [state for state in states if state and not state.archived and state.role(user, directory)]
        return Grants(
            user,
            write=tuple(state.id for state in live if state.may_write(user, directory)),
            read=tuple(state.id for state in live),
        )

    async def _known(self, room: str) -> Room | None:
        try:
            return await self._books.room(check_room_id(room))
        except (NotFoundError, InvalidInputError):
            return None

    async def may_write(self, user: str, room: str) -> bool:
        """See `BusPolicy.may_write`."""
        state = await self._known(room)
        return state is not None and state.may_write(user, self._books.directory)

    async def may_read(self, user: str, room: str) -> None:
        """See `BusPolicy.may_read`."""
        await self.room(user, room)
