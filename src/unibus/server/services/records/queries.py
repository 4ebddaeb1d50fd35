"""The read path of the HTTP API: log pages, sealed keys, invitations and invites."""

from collections.abc import Sequence
from typing import NamedTuple

from unibus.crypto.heads import Head, digest
from unibus.crypto.nkeys import DeviceId
from unibus.model.api.schemas import MAX_LISTED_INVITATIONS
from unibus.model.directory import InviteEntry
from unibus.model.directory.rules import check_invite_open, get_usable_invite
from unibus.model.levels import is_supported
from unibus.model.records import DIRECTORY, room_log
from unibus.server.services.authorizer import Authorizer, check_invite_after_restore
from unibus.server.services.state.room_index import invitation_index_key, scan_index
from unibus.server.services.state.state_cache import StateCache
from unibus.server.store.interface import Entry, Store


class RawLogPage(NamedTuple):
    """Consecutive raw records, and the log's head at the time of the read."""

    records: Sequence[bytes]
    head: Head


class QueryService:
    """Serves reads after checking them with the `Authorizer`."""

    def __init__(self, cache: StateCache, store: Store, authorizer: Authorizer) -> None:
        self._cache = cache
        self._store = store
        self._authorizer = authorizer

    async def get_directory_page(self, actor: str, after: int, limit: int) -> RawLogPage:
        """Return a page of the directory. Requires an active user."""
        self._authorizer.require_user(actor)
        return await self._read_page(DIRECTORY, after, limit, self._cache.directory.head)

    async def get_room_page(self, actor: str, room: str, after: int, limit: int) -> RawLogPage:
        """Return a page of a room's log. Former members can read up to their departure."""
        log = room_log(room)
        page = await self._read_page(log, after, limit, await self._authorizer.get_readable_head(actor, room, after))
        if not is_supported((await self._cache.readable_part(room)).level) and (last := await self._store.last(log)):
            # This node cannot serve the records after the upgrade. Report the real head, so that a newer client asks
            # another node for them.
            return RawLogPage(page.records, Head(last.position, digest(last.value)))
        return page

    async def _read_page(self, log: str, after: int, limit: int, head: Head) -> RawLogPage:
        if after >= head.sequence:  # the common case: the client is up to date
            return RawLogPage([], head)
        entries = await self._store.entries(log, after, min(limit, head.sequence - after))
        return RawLogPage([entry.value for entry in entries], head)

    async def get_sealed_keys(self, actor: str, room: str, after: int, limit: int) -> list[Entry]:
        """Return the keys sealed to `actor` in a room, ordered by record sequence. Requires membership."""
        await self._authorizer.require_member(actor, room)
        return await self._store.attachments(room_log(room), actor, after, limit)

    async def get_invitations(self, actor: str) -> list[tuple[bytes, bytes]]:
        """Return the first record and the inviting record of the actor's invitations. Requires an active user."""
        self._authorizer.require_user(actor)
        invitations: list[tuple[bytes, bytes]] = []
        async for key, sequence in scan_index(self._store, invitation_index_key(actor)):
            inviter, room = key.split("/")
            if self._cache.directory.is_active(inviter):
                (create,) = await self._store.entries(room_log(room), 0, 1)
                (add,) = await self._store.entries(room_log(room), int(sequence) - 1, 1)
                invitations.append((create.value, add.value))
                if len(invitations) == MAX_LISTED_INVITATIONS:
                    break
        return invitations

    def find_invite_key(self, key: DeviceId) -> str | None:
        """Return a request's signing key if it is an invite of this bus, usable or not."""
        return key.nkey if key.nkey in self._cache.directory.invites else None

    def get_invite(self, invite: str, now: int) -> tuple[InviteEntry, Head, bool]:
        """Return an invite, the directory head to extend, and whether the device that asked to link has been added.

        Raises the errors of `get_usable_invite`. However, a device that has used the invite for its link request can
        keep polling until the invite expires.
        """
        directory = self._cache.directory
        entry = directory.invites.get(invite)
        if entry is not None and entry.request is not None:
            check_invite_open(directory, entry, now)
            return entry, directory.head, entry.request.device in directory.devices
        entry = get_usable_invite(directory, invite, now)
        check_invite_after_restore(self._cache, invite)
        return entry, directory.head, False

    async def get_bus_id(self) -> str | None:
        """Return the bus ID. Catch up before reporting that there is none: another node may have just created it."""
        if self._cache.directory.bus is None:
            await self._store.sync()
            await self._cache.refresh()
        return self._cache.bus_id()
