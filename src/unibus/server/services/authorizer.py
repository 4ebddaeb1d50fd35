"""Authorization of reads and NATS connections.

Log writes are authorized by the reducers instead, because clients must repeat those checks. A missing room and a room
that the caller is not in give the same error, so room IDs cannot be probed.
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
    """Return the index key for a membership, or without `room` the prefix of all the user's memberships."""
    return f"member/{user}/{room}"


def retention_mark(room: str = "") -> str:
    """Return the index key for a room's retention policy, or without `room` the common prefix."""
    return f"retention/{room}"


def check_invite_of_restored(books: StateCache, invite: str) -> None:
    """Reject an invite that predates a restore, because its use may have been lost.

    Raises:
        InviteRevokedError: The invite is unused and predates the last restore.
    """
    found = books.directory.invites.get(invite)
    if found is not None and found.used is None and found.made <= books.restored:
        raise InviteRevokedError("the bus was restored from a backup after this invite was created: ask for a new one")


class Authorizer:
    """Checks permissions against the current state. Implements `AccessPolicy`."""

    def __init__(self, books: StateCache, store: Store) -> None:
        self._books = books
        self._store = store

    def user(self, actor: str) -> str:
        """Check that `actor` is an active user and return it.

        Raises:
            UnknownUserError: The actor is unknown or revoked.
            StorageUnavailableError: This node's state may be stale.
        """
        self._books.check_current()
        if not self._books.directory.active(actor):
            raise UnknownUserError
        return actor

    def admin(self, actor: str) -> str:
        """Check that `actor` is an active admin and return it.

        Raises:
            ForbiddenError: The actor is not an admin.
            StorageUnavailableError: This node's state may be stale.
        """
        self._books.check_current()
        if not self._books.directory.is_admin(actor):
            raise ForbiddenError("only an admin may do this")
        return actor

    async def room(self, actor: str, room: str) -> Room:
        """Check that `actor` is a member and return the room.

        Raises:
            UnknownUserError: The actor is unknown or revoked.
            InvalidInputError: The room ID is malformed.
            NotFoundError: The room does not exist or the actor is not a member.
        """
        self.user(actor)
        state = await self._books.room(check_room_id(room))
        if state.role(actor, self._books.directory) is None:
            raise NotFoundError("no such room, or you are not a member")
        return state

    async def room_head(self, actor: str, room: str) -> Head:
        """Return the last head of a room's log that `actor` may read.

        Former members can read up to their departure. Otherwise they could not tell removal from data loss.

        Raises:
            UnknownUserError: The actor is unknown or revoked.
            InvalidInputError: The room ID is malformed.
            NotFoundError: The room does not exist or the actor was never a member.
        """
        self.user(actor)
        state = await self._books.room(check_room_id(room))
        if not self._books.directory.active(actor):  # may have been revoked while the room was loading
            raise UnknownUserError
        head = state.head if actor in state.roles else state.head_at(state.departure(actor))
        if head is None:
            raise NotFoundError("no such room, or you are not a member")
        return head

    async def rooms(self, actor: str, after: str, limit: int) -> list[str]:
        """Return up to `limit` of the actor's room IDs that sort after `after`."""
        self.user(actor)
        prefix = member_mark(actor)
        marks = await self._store.marks(prefix, prefix + after, limit)
        return [name.removeprefix(prefix) for name, _ in marks]

    def bus_id(self) -> str:
        """See `AccessPolicy.bus_id`."""
        if self._books.directory.bus is None:
            self._books.check_current()
            raise UnknownUserError
        return self._books.directory.bus

    async def admit(self, user: str, rooms: Sequence[str] | None) -> Grants:
        """See `AccessPolicy.authorize_connection`."""
        self.user(user)
        if rooms is None:
            # Truncate rather than reject, or anyone could lock a user out by adding them to many rooms.
            rooms = await self.rooms(user, "", ROOMS_A_CONNECTION)
        if len(rooms) > ROOMS_A_CONNECTION:
            raise LimitReachedError(
                f"a connection can use at most {ROOMS_A_CONNECTION} rooms: list the ones it needs as rooms=<id>,<id>"
            )
        states = [await self._known(room) for room in dict.fromkeys(rooms)]
        # Decide only now, with no further await: a removal or revocation may have arrived while the rooms loaded.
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
        """See `AccessPolicy.may_write`."""
        state = await self._known(room)
        return state is not None and state.may_write(user, self._books.directory)

    async def may_read(self, user: str, room: str) -> None:
        """See `AccessPolicy.require_read`."""
        await self.room(user, room)
