"""The broker actions that follow an appended record, computed from the record and the new state.

Disconnects come before announcements, so a removed user can no longer send by the time others learn of the removal.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import assert_never

from unibus.model.bodies import (
    DeviceRevoke,
    LogUpgrade,
    RecoveryReplace,
    RoomArchive,
    RoomDelete,
    RoomLeave,
    RoomRemove,
    RoomRetention,
    RoomSetRole,
    UserLock,
    UserRevoke,
)
from unibus.model.directory import Directory
from unibus.model.levels import is_supported
from unibus.model.records import Record
from unibus.model.room import VerifiedRoom
from unibus.model.room.state import added_member
from unibus.server.services.interfaces import BrokerEffects, RevokedAccess

_RevokingInRoom = RoomRemove | RoomLeave | RoomSetRole | RoomArchive
RevokingBody = UserRevoke | UserLock | DeviceRevoke | RecoveryReplace | _RevokingInRoom | LogUpgrade
"""The only records that can revoke access, on this node or any other."""


@dataclass(frozen=True, slots=True)
class Disconnect:
    """Close all connections and deliveries of `user`. Any devices that remain active connect again."""

    user: str


@dataclass(frozen=True, slots=True)
class RevokeRoom:
    """Revoke a user's access to one room."""

    user: str
    room: str


@dataclass(frozen=True, slots=True)
class Announce:
    """Send a new record to `users`, each with their own sealed key."""

    users: frozenset[str]
    record: Record
    sealed: Mapping[str, bytes]


@dataclass(frozen=True, slots=True)
class ApplyRetention:
    """Delete the messages that exceed a room's retention limits."""

    room: str
    seconds: int | None
    size: int | None


@dataclass(frozen=True, slots=True)
class EraseFrame:
    """Erase a frame whose messages are all deleted."""

    room: str
    deletion: RoomDelete


Action = ApplyRetention | EraseFrame | Disconnect | RevokeRoom | Announce


def directory_actions(record: Record, directory: Directory) -> Sequence[Action]:
    """Return the actions for a record that `directory` has just applied."""
    users = frozenset(directory.users).difference(directory.revoked)
    disconnects = [Disconnect(user) for user in _users_losing_access(record, directory, users)]
    return (*disconnects, Announce(users, record, {}))


def room_actions(
    record: Record, room: VerifiedRoom, directory: Directory, sealed: Mapping[str, bytes]
) -> Sequence[Action]:
    """Return the actions for a record that `room` has just applied."""
    members = frozenset(room.roles).difference(directory.revoked)
    restricted = _users_losing_access(record, directory, members)
    revocations = [RevokeRoom(user, room.id) for user in sorted(restricted)]
    # Notify removed users too, so that their clients close the room.
    # Invitees get only the records that add or remove them, and no keys.
    added = {entry[0]} if (entry := added_member(record, directory)) else set()
    member_keys = {user: sealed[user] for user in members & sealed.keys()}
    announce = Announce(members | restricted | added, record, member_keys)
    return (*revocations, announce, *_storage_actions(record, room))


def _storage_actions(record: Record, room: VerifiedRoom) -> Sequence[Action]:
    if isinstance(record.body, RoomRetention):
        return (ApplyRetention(room.id, record.body.seconds, record.body.bytes),)
    if isinstance(record.body, RoomDelete) and record.body.offset is None:
        return (EraseFrame(room.id, record.body),)
    return ()


def _users_losing_access(record: Record, directory: Directory, members: frozenset[str]) -> frozenset[str]:
    if not isinstance(record.body, RevokingBody):
        return frozenset()
    match record.body:
        case UserRevoke(user=user) | UserLock(user=user) | RoomRemove(user=user):
            return frozenset({user})
        case RoomLeave() | DeviceRevoke() | RecoveryReplace():
            return frozenset({directory.user_of(record.device)})
        case RoomSetRole(user=user, role=role):
            return frozenset({user} if role == "reader" else ())
        case RoomArchive():
            return members
        case LogUpgrade(level=level):  # at an unsupported level, this node would miss later removals
            return frozenset() if is_supported(level) else members
        case _:
            assert_never(record.body)


def revoked_access(actions: Sequence[Action]) -> list[RevokedAccess]:
    """List the access that `actions` revoke."""
    disconnects: list[RevokedAccess] = [(action.user, None) for action in actions if isinstance(action, Disconnect)]
    return disconnects + [(action.user, action.room) for action in actions if isinstance(action, RevokeRoom)]


async def perform(actions: Sequence[Action], effects: BrokerEffects) -> None:
    """Run `actions` in order."""
    for action in actions:
        match action:
            case Announce(users, record, sealed):
                await effects.announce(users, record, sealed)
            case Disconnect(user):
                await effects.disconnect(user)
            case RevokeRoom(user, room):
                await effects.revoke_room(user, room)
            case ApplyRetention(room, seconds, size):
                await effects.apply_retention(room, seconds, size)
            case EraseFrame(room, deletion):
                await effects.erase_frame(room, deletion)
