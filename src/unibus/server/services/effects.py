"""The broker actions that follow an appended record, computed from the record and the new state.

Disconnects come before announcements, so a removed user can no longer send by the time others learn of the removal.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from unibus.model.bodies import RoomArchive, RoomLeave, RoomRemove, RoomRetention, RoomSetRole, UserRevoke
from unibus.model.directory import Directory
from unibus.model.records import Record
from unibus.model.room import Room
from unibus.server.services.interfaces import BusEffects, Taken


@dataclass(frozen=True, slots=True)
class Cut:
    """Close all connections and deliveries of `user`."""

    user: str


@dataclass(frozen=True, slots=True)
class Withdraw:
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
class Retain:
    """Delete the messages that exceed a room's retention limits."""

    room: str
    seconds: int | None
    size: int | None


Action = Retain | Cut | Withdraw | Announce


def after_directory(record: Record, directory: Directory) -> Sequence[Action]:
    """Return the actions for a record that `directory` has just applied."""
    announce = Announce(frozenset(directory.users).difference(directory.revoked), record, {})
    if isinstance(record.body, UserRevoke):
        return (Cut(record.body.user), announce)
    return (announce,)


def after_room(record: Record, room: Room, directory: Directory, sealed: Mapping[str, bytes]) -> Sequence[Action]:
    """Return the actions for a record that `room` has just applied."""
    members = frozenset(room.roles).difference(directory.revoked)
    poorer = _who_may_less(record, members)
    # Notify removed users too, so that their clients close the room.
    announce = Announce(members | poorer, record, sealed)
    return (*(Withdraw(user, room.id) for user in sorted(poorer)), announce, *_retain(record, room))


def _retain(record: Record, room: Room) -> Sequence[Action]:
    if isinstance(record.body, RoomRetention):
        return (Retain(room.id, record.body.seconds, record.body.bytes),)
    return ()


def _who_may_less(record: Record, members: frozenset[str]) -> frozenset[str]:
    match record.body:
        case RoomRemove(user=user):
            return frozenset({user})
        case RoomLeave():
            return frozenset({record.signer})
        case RoomSetRole(user=user, role="reader"):
            return frozenset({user})
        case RoomArchive():
            return members
        case _:
            return frozenset()


def taken_by(actions: Sequence[Action]) -> list[Taken]:
    """List the access that `actions` revoke."""
    cut: list[Taken] = [(action.user, None) for action in actions if isinstance(action, Cut)]
    return cut + [(action.user, action.room) for action in actions if isinstance(action, Withdraw)]


async def perform(actions: Sequence[Action], effects: BusEffects) -> None:
    """Run `actions` in order."""
    for action in actions:
        match action:
            case Announce(users, record, sealed):
                await effects.announce(users, record, sealed)
            case Cut(user):
                await effects.cut(user)
            case Withdraw(user, room):
                await effects.withdraw(user, room)
            case Retain(room, seconds, size):
                await effects.retain(room, seconds, size)
