"""Identifies repairs: the records that take access away, which neither a quota nor a lack of space may refuse.

Repairs cannot be repeated at will, because each repair ends access that an earlier, refusable record granted. Two cases
still need a limit:

- A recovery adds a device, which the next recovery can revoke. Only `RECOVERIES_PER_DAY` recoveries count as repairs.
- A repair that seals a new room key can be far larger than the record that granted the access. `record_quota` therefore
  limits *self-provoked* repairs, which a user can make necessary without anyone's help.
"""

from typing import get_args

from unibus.model.bodies import (
    DeviceAdd,
    InviteWithdraw,
    RecoveryReplace,
    RoomLeave,
    RoomRemove,
    RoomRole,
    RoomRotate,
    RoomSetRole,
    UserLock,
    UserRekey,
    UserRevoke,
    UserRole,
)
from unibus.model.directory import Directory
from unibus.model.directory.rules import CLOCK_TOLERANCE
from unibus.model.records import Record
from unibus.model.room import VerifiedRoom

DAY = 86_400  # seconds
RECOVERIES_PER_DAY = 5
_ROOM_ROLES = get_args(RoomRole)  # highest first


def is_recent(at: int, now: float) -> bool:
    """Return whether a record dated `at` is from the 24 hours before `now`. Both are Unix times."""
    return now - DAY < at <= now + 2 * CLOCK_TOLERANCE  # a later record was accepted while a clock was wrong


def rotation_causes(record: Record, directory: Directory, room: VerifiedRoom | None) -> set[str]:
    """Return the members who have made a `room.rotate` due by revoking a device; none for any other record."""
    if room is None or not isinstance(record.body, RoomRotate):
        return set()
    span = room.epoch.directory_sequence, directory.head.sequence
    return {user for user in room.roles.keys() & directory.rekeyed if directory.rekeyed_between(user, *span)}


def is_self_provoked(record: Record, directory: Directory, room: VerifiedRoom | None) -> bool:
    """Return whether a valid record withdraws an invitation, or is a key rotation that its signer made due."""
    if room and isinstance(record.body, RoomRemove):
        return record.body.user not in room.roles
    return any(user == directory.user_of(record.device) for user in rotation_causes(record, directory, room))


def is_repair(record: Record, directory: Directory, room: VerifiedRoom | None) -> bool:
    """Return whether a valid record that is not applied yet is a repair. `room` is None for a directory record."""
    match record.body:
        case DeviceAdd() | RecoveryReplace():
            signer = directory.devices[record.device]
            recent = (
                device for device in directory.devices_of(signer.user)[1:] if is_recent(device.added_at, record.at)
            )
            recoveries = sum(directory.devices[device.added_by].is_recovery for device in recent)
            return signer.is_recovery and recoveries < RECOVERIES_PER_DAY
        case RoomSetRole(user=user, role=role) if room:
            return _ROOM_ROLES.index(role) > _ROOM_ROLES.index(room.roles[user])
        case RoomRotate() if room:
            return room.rotation_due(directory)
        case UserRole(role=role):
            return role == "member"
        case body:  # `UserRekey` includes `DeviceRevoke`
            return isinstance(body, UserRevoke | UserLock | UserRekey | InviteWithdraw | RoomRemove | RoomLeave)
