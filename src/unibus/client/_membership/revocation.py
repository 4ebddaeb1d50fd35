"""Rotates room keys after a user or devices were revoked, and fetches what is left to review.

Until a room's log names a directory head that includes the revocation, a revoked device can still extend the log with
the node's help, for example by adding a member who then gets the next key. A rotation's record names such a head.
"""

from collections.abc import Collection
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Literal

from unibus._util.tasks import for_each
from unibus.client._context import ClientContext
from unibus.client._logs.history import fetch_records
from unibus.client._logs.listing import MAX_CONCURRENT_FETCHES, list_rooms
from unibus.client._membership.review import Change, Reviewer
from unibus.errors import NotFoundError, UnibusError
from unibus.model.directory.state import DeviceEntry, UserEntry
from unibus.model.room import VerifiedRoom


@dataclass(frozen=True, slots=True)
class AffectedRoom:
    """A room of the revoker that the revoked user or devices had access to.

    Attributes:
        id: The room's id.
        name: The room's name.
        status: "rotated" if the revoked user or devices no longer have the current key, "read-only" if the revoker may
            not rotate the key, or "failed".
        ownerless: No active owner is left.
        error: The cause if `status` is "failed", otherwise None.
    """

    id: str
    name: str
    status: Literal["rotated", "read-only", "failed"]
    ownerless: bool = False
    error: str | None = None


@dataclass(frozen=True, slots=True)
class Revocation:
    """The result of `Admin.revoke_user`, `Devices.revoke` and `Devices.review`.

    The revocation holds even if it is not `complete`.

    Attributes:
        handle: The handle of the revoked user, or of the devices' user.
        rooms: The affected rooms that the revoker is in, sorted by name. Archived rooms are left out.
        errors: Why some of the revoker's rooms could not be fetched.
        devices: The names of the revoked devices.
        changes: What to review, grouped by log and newest first. `Devices.revoke` leaves it empty, and `revoke_user`
            lists the access that the user granted and that is still in effect.
        may_have_node_key: The revoked user could take backups, which contain the node's own key. Rotate that key.
    """

    handle: str
    rooms: list[AffectedRoom] = field(default_factory=list)
    errors: list[str] = field(default_factory=list)
    devices: tuple[str, ...] = ()
    changes: list[Change] = field(default_factory=list)
    may_have_node_key: bool = False

    @property
    def complete(self) -> bool:
        """Whether nothing failed. Otherwise, repeat the call."""
        return not self.errors and all(room.status != "failed" for room in self.rooms)


async def rotate_room_keys(context: ClientContext, revoked: UserEntry, devices: Collection[DeviceEntry]) -> Revocation:
    """Rotate the key of each room that `revoked` has been in, where that is due. One failure does not stop the rest."""
    result = Revocation(revoked.handle, devices=tuple(device.name for device in devices))
    try:
        # The revoked user must not be able to protect all rooms from rotation by breaking the log of one.
        rooms = await context.resolver.fetch_all(
            lambda error: result.errors.append(error.message), lambda _, error: result.errors.append(error.message)
        )
    except UnibusError as error:
        result.errors.append(error.message)
        return result

    async def rotate_room(room: VerifiedRoom) -> None:
        if room.archived or not (revoked.user in room.roles or room.is_former_member(revoked.user)):
            return
        was_due = room.rotation_due(context.directory)
        try:
            outcome = await _rotate_if_due(context, room.id)
        except UnibusError as error:
            outcome = AffectedRoom(room.id, context.room_log(room.id).name, "failed", error=error.message)
        if was_due or revoked.user in room.roles or outcome.error:
            result.rooms.append(outcome)

    await for_each(rotate_room, rooms, MAX_CONCURRENT_FETCHES)
    result.rooms.sort(key=lambda room: (room.name, room.id))
    return result


async def _rotate_if_due(context: ClientContext, room_id: str) -> AffectedRoom:
    log = context.room_log(room_id)
    if log.state.may_write(context.user, context.directory):
        await log.rotate(only_if_due=True)
    status: Literal["read-only", "rotated"] = "read-only" if log.state.rotation_due(context.directory) else "rotated"
    ownerless = "owner" not in log.state.members(context.directory).values()
    return AffectedRoom(room_id, log.name, status, ownerless=ownerless)


async def review(
    context: ClientContext, result: Revocation, devices: Collection[DeviceEntry], since: float = 0
) -> None:
    """Add what one user's `devices` did since a Unix time to `result`. One failure does not stop the rest.

    Call this after `rotate_room_keys`, to include whatever the node slipped in before the rotation.
    """
    reviewer = Reviewer(context.directory, context.identity.device, {device.id for device in devices}, since)
    users = {device.user for device in devices}
    by_room: dict[str, list[Change]] = {}

    def report(error: UnibusError) -> None:
        result.errors.extend({error.message} - set(result.errors))

    async def fetch(room_id: str) -> VerifiedRoom:
        with suppress(NotFoundError):  # a former member still gets the log up to their departure
            # A recent sync is enough, because a rotation syncs the log to read its record back.
            await context.replica.sync_room(room_id, since=context.replica.recent)
        if room_id not in context.replica.rooms:
            raise NotFoundError(f"the node did not return room {room_id}")
        return context.replica.rooms[room_id]

    async def review_room(room: VerifiedRoom) -> None:
        try:
            if any(user in room.roles or room.is_former_member(user) for user in users):
                records = await fetch_records(context.api, room)
                is_namesake = context.user in room.roles and room.name in left
                selected = reviewer.select_room(records, is_namesake=is_namesake)
                by_room[room.id] = reviewer.describe_room(room, records, selected)
        except UnibusError as error:
            report(error)

    try:
        # For another user, only grants are reviewed, and in the directory only an admin can sign one.
        if reviewer.is_own or any(map(context.directory.was_ever_admin, users)):
            records = await fetch_records(context.api, context.directory)
            reviewer = reviewer.with_added_devices(records)
            result.changes.extend(reviewer.describe_directory(reviewer.select_directory(records)))
        fetch_page = partial(context.api.list_rooms, former=reviewer.is_own)
        rooms = await list_rooms(fetch_page, context.trust_store, fetch, report, lambda _, error: report(error))
        left = {room.name for room in rooms if context.user not in room.roles}
        await for_each(review_room, rooms, MAX_CONCURRENT_FETCHES)
        # A thief could bury changes among many new rooms, so the rooms that suspects created are listed last.
        logs = (changes for room in rooms if (changes := by_room.get(room.id)))
        for changes in sorted(logs, key=lambda changes: changes[-1].type == "room.create"):
            result.changes.extend(changes)
    except UnibusError as error:
        report(error)
