"""Rotates room keys after a user or devices were revoked, and reports what is left to do.

Until a room's log refers to the revocation, a revoked device and the server can still extend it, for example by adding
a member who then gets the next key. A rotation is such a reference.
"""

from collections.abc import Collection
from dataclasses import dataclass, field
from typing import Literal

from unibus._util.tasks import for_each
from unibus.client._context import ClientContext
from unibus.client._logs.history import fetch_changes
from unibus.client._logs.listing import MAX_CONCURRENT_FETCHES
from unibus.errors import UnibusError
from unibus.model.directory.state import Device, User
from unibus.model.room import VerifiedRoom


@dataclass(frozen=True, slots=True)
class AffectedRoom:
    """A room of the revoker that the revoked user or devices had access to.

    Attributes:
        id: The room's id.
        name: The room's name.
        status: "rotated" if they no longer have the current key, "read-only" if the revoker may not rotate it, or
            "failed".
        added: The handles of the other members and invitees whom they added or gave a role. Review them.
        ownerless: No active owner is left.
        error: Why it failed, otherwise None.
    """

    id: str
    name: str
    status: Literal["rotated", "read-only", "failed"]
    added: tuple[str, ...] = ()
    ownerless: bool = False
    error: str | None = None


@dataclass(frozen=True, slots=True)
class Revocation:
    """The result of `Client.revoke_user` and `Devices.revoke`. The revocation holds even if it is not `complete`.

    Attributes:
        handle: The handle of the revoked user, or of the devices' user.
        rooms: The affected rooms that the revoker is in, sorted by name. Archived rooms are left out.
        errors: Why some of the revoker's rooms could not be fetched.
        devices: The names of the revoked devices.
        added: The handles of the other active users whom those devices added or invited to the bus, or who joined with
            an invite from the recovery code, whose token one of them may have held. Review them.
    """

    handle: str
    rooms: list[AffectedRoom] = field(default_factory=list)
    errors: list[str] = field(default_factory=list)
    devices: tuple[str, ...] = ()
    added: tuple[str, ...] = ()

    @property
    def complete(self) -> bool:
        """Whether nothing failed. Otherwise, repeat the call."""
        return not self.errors and all(room.status != "failed" for room in self.rooms)


async def update_rooms(context: ClientContext, revoked: User, devices: Collection[Device]) -> Revocation:
    """Rotate the key of each room that `revoked` has been in, where that is due. One failure does not stop the rest.

    `devices` are those of `revoked` that were revoked, whose changes need a review.
    """
    directory, ids = context.directory, {device.id for device in devices}
    users = [device.user for device in directory.devices.values() if device.added_by in ids]
    codes = {device.id for device in directory.devices_of(revoked.user) if device.is_recovery}
    users += [invite.used_by for invite in directory.invites.values() if invite.device in codes and invite.used_by]
    added = {
        directory.handle_of(user)
        for user in users
        if directory.is_active(user) and user not in {revoked.user, context.user}
    }
    result = Revocation(revoked.handle, devices=tuple(device.name for device in devices), added=tuple(sorted(added)))
    try:
        # The revoked user must not be able to protect all rooms from rotation by breaking the log of one.
        rooms = await context.resolver.fetch_all(
            lambda error: result.errors.append(error.message), lambda _, error: result.errors.append(error.message)
        )
    except UnibusError as error:
        result.errors.append(error.message)
        return result

    async def update(room: VerifiedRoom) -> None:
        if room.archived or not (revoked.user in room.roles or room.is_former_member(revoked.user)):
            return
        was_due = room.rotation_due(context.directory)
        try:
            outcome = await _update_room(context, room.id, revoked, result.devices)
        except UnibusError as error:
            outcome = AffectedRoom(room.id, context.room_log(room.id).name, "failed", error=error.message)
        if was_due or revoked.user in room.roles or outcome.added or outcome.error:
            result.rooms.append(outcome)

    await for_each(update, rooms, MAX_CONCURRENT_FETCHES)
    result.rooms.sort(key=lambda room: (room.name, room.id))
    return result


async def _update_room(context: ClientContext, room_id: str, revoked: User, devices: Collection[str]) -> AffectedRoom:
    log = context.room_log(room_id)
    if log.state.may_write(context.user, context.directory):
        await log.rotate(only_if_due=True)
    # Read the history after rotating, to include whatever the server slipped in before the rotation.
    directory, room = context.directory, log.state
    changes = await fetch_changes(context.api, room, directory, 0)
    signed = (change for change in changes if change.actor == revoked.handle and change.device in devices)
    granted = {change.handle for change in signed if change.kind != "remove"}
    members = room.members(directory)
    others = {directory.handle_of(user) for user in room.key_recipients(directory) if user != context.user}
    return AffectedRoom(
        room_id,
        log.name,
        "read-only" if room.rotation_due(directory) else "rotated",
        added=tuple(sorted(handle for handle in others if handle in granted)),
        ownerless="owner" not in members.values(),
    )
