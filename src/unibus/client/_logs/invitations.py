"""Lists invitations from two signed records each. A room's log is fetched only to answer its invitation."""

import logging
from dataclasses import dataclass
from datetime import datetime

from unibus._errors import LogInvalidError
from unibus.client._http.api import ControlApi
from unibus.client._logs.replica import LogReplica
from unibus.client.messages import from_unix_ms
from unibus.errors import UnibusError
from unibus.model.api.schemas import InvitationView
from unibus.model.bodies import RoomCreate, RoomRole
from unibus.model.directory import Directory
from unibus.model.names import direct_handles, display_name, is_valid_room_name
from unibus.model.records import read_record, room_id, room_log
from unibus.model.room.state import added_member

log = logging.getLogger("unibus.client")


@dataclass(frozen=True, slots=True)
class RoomInvitation:
    """An unanswered invitation to a room, as returned by `Client.invitations`.

    Attributes:
        room_id: The room's id.
        name: The room's name, which its creator chose. For a direct room, `@` and the inviter's handle.
        inviter: The handle of the user who signed the invitation.
        role: The role that accepting gives.
        at: When the invitation was signed, by the inviter's clock.
    """

    room_id: str
    name: str
    inviter: str
    role: RoomRole
    at: datetime


async def fetch_invitations(api: ControlApi, replica: LogReplica) -> list[RoomInvitation]:
    """Return this identity's invitations from active users, sorted by name."""
    views = (await api.list_invitations()).invitations
    if views:
        await replica.sync_directory()
    verified = (_verify(view, replica.directory, replica.bus, replica.user) for view in views)
    return sorted(filter(None, verified), key=lambda item: (item.name, item.room_id))


def _verify(view: InvitationView, directory: Directory, bus: str, user: str) -> RoomInvitation | None:
    try:
        create = read_record(view.create.encode())
        add = read_record(view.add.encode())
    except UnibusError as error:  # anyone can invite, so one room at a higher level must not break the list
        log.warning("skipping an invitation that may be from a newer unibus (%s): upgrade unibus to see it", error)
        return None
    creator = directory.devices.get(create.device)
    adder = directory.devices.get(add.device)
    if creator is None or adder is None or not directory.is_active(adder.user):
        return None
    if add.directory is None or directory.active_user_of(add.device, add.directory.sequence) is None:
        raise LogInvalidError("the node returned an invitation that was signed by a revoked device")
    if isinstance(create.body, RoomCreate) and (added := added_member(add, directory)):
        room = room_id(bus, creator.user, create.body.salt, create.body.name)
        name = create.body.name
        handle = directory.handle_of(user)
        inviter = directory.handle_of(adder.user)
        if (
            create.log == add.log == room_log(room)
            and added[0] == user
            and is_valid_room_name(name)
            and set(direct_handles(name)) in (set(), {handle, inviter})
        ):
            return RoomInvitation(room, display_name(name, handle), inviter, added[1], from_unix_ms(add.at * 1000))
    raise LogInvalidError("the node returned an invitation that is not for you, or not for the room that it names")
