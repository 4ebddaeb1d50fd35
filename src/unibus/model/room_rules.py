"""Validation rules for room records, one function per record type. None of them changes the state.

`ForbiddenError` means that this signer lacks permission; `ConstraintError` means that the change itself is invalid.
"""

from collections.abc import Callable, Mapping
from typing import Any

from unibus.crypto.heads import Head
from unibus.errors import ConstraintError, ForbiddenError
from unibus.model.bodies import (
    MOST_MEMBERS,
    Epoch,
    RoomAdd,
    RoomArchive,
    RoomCreate,
    RoomLeave,
    RoomRemove,
    RoomRename,
    RoomRetention,
    RoomRotate,
    RoomSetRole,
    Strict,
)
from unibus.model.directory import Directory
from unibus.model.names import room_name_stands
from unibus.model.records import Record, room_id
from unibus.model.room_state import WRITERS, RoomState


class Case:
    """A record under validation, with the preceding room state and the directory head it references."""

    def __init__(self, state: RoomState, record: Record, directory: Directory, named: Head) -> None:
        self.state = state
        self.record = record
        self.directory = directory
        self.named = named

    @property
    def signer(self) -> str:
        """The record's signer."""
        return self.record.signer

    def on_bus(self, user: str) -> bool:
        """Return whether `user` was active at the referenced directory head."""
        return self.directory.active_at(user, self.named.sequence)

    def owner(self, what: str) -> None:
        """Raise `ForbiddenError` unless the signer is an owner."""
        if self.state.roles.get(self.signer) != "owner":
            left = "" if self.owner_besides("") else ", and none is left: become one with `unibus room role`"
            raise ForbiddenError(f"only an owner can {what}{left}")

    def member(self, user: str) -> None:
        """Raise ConstraintError unless `user` is in the room."""
        if user not in self.state.roles:
            raise ConstraintError("this user is not in the room")

    def owner_besides(self, user: str) -> bool:
        """Return whether the room has an active owner other than `user`."""
        roles = self.state.roles.items()
        return any(role == "owner" and who != user and self.on_bus(who) for who, role in roles)

    def epoch(self, epoch: Epoch) -> None:
        """Raise `ConstraintError` unless `epoch` has the next number, and a link exactly if history is shared."""
        following = len(self.state.epochs) + 1
        if epoch.number != following:
            raise ConstraintError(f"the next epoch must be {following}, not {epoch.number}")
        if (epoch.previous is not None) != (self.state.history == "shared" and epoch.number > 1):
            raise ConstraintError("an epoch must link to the previous key if and only if history is shared")


def _name(name: str) -> None:
    if not room_name_stands(name):
        raise ConstraintError("the room name is empty, has surrounding spaces or contains unprintable characters")


def _create(case: Case, body: RoomCreate) -> None:
    if case.state.id != room_id(case.state.bus, case.signer, body.salt):
        raise ConstraintError("the room id does not match its creator and salt")
    _name(body.name)
    case.epoch(body.epoch)


def check_not_full(state: RoomState) -> None:
    """Check the member limit, above which a removal's sealed keys would not fit in one request.

    Raises:
        ConstraintError: The room is full.
    """
    if len(state.roles) >= MOST_MEMBERS:
        raise ConstraintError(
            f"a room can have at most {MOST_MEMBERS:,} members, including revoked ones: remove a member first"
        )


def _add(case: Case, body: RoomAdd) -> None:
    case.owner("add members")
    if body.user in case.state.roles:
        raise ConstraintError("this user is already in the room")
    if not case.on_bus(body.user):
        raise ConstraintError("this user is not on the bus")
    check_not_full(case.state)
    if body.epoch is not None:
        case.epoch(body.epoch)
    elif case.state.history == "since-join":
        raise ConstraintError("adding a member to a room with since-join history must start a new epoch")


def _remove(case: Case, body: RoomRemove) -> None:
    case.owner("remove members")
    case.member(body.user)
    if body.user == case.signer:
        # The signer generates the next key and would still know it. This also guarantees that an owner remains.
        raise ConstraintError("you cannot remove yourself; leave the room instead")
    case.epoch(body.epoch)


def _rotate(case: Case, body: RoomRotate) -> None:
    if case.state.roles.get(case.signer) not in WRITERS:
        raise ForbiddenError("only a member with write access can rotate the room key")
    case.epoch(body.epoch)


def _leave(case: Case, body: RoomLeave) -> None:
    if case.signer not in case.state.roles:
        raise ForbiddenError("you cannot leave a room that you are not in")
    if body.successor is not None:
        case.owner("name a successor")
        if body.successor == case.signer or body.successor not in case.state.roles or not case.on_bus(body.successor):
            raise ConstraintError("the successor must be another active member of the room")
    elif case.state.roles[case.signer] == "owner" and not case.owner_besides(case.signer):
        raise ConstraintError("the last owner must name a successor to leave, or archive the room")


def _set_role(case: Case, body: RoomSetRole) -> None:
    if not case.owner_besides("") and case.state.roles.get(case.signer) == "member":
        # Every owner has been revoked, so a writer may promote themselves.
        if (body.user, body.role) != (case.signer, "owner"):
            raise ForbiddenError(
                "in a room without an owner, the only allowed role change is making yourself the owner"
            )
        return
    case.owner("change roles")
    case.member(body.user)
    if case.state.roles[body.user] == body.role:
        raise ConstraintError(f"this user already has the role {body.role}")
    if not case.owner_besides(body.user):
        raise ConstraintError("a room must keep at least one owner")


def _rename(case: Case, body: RoomRename) -> None:
    case.owner("rename the room")
    _name(body.name)


def _retention(case: Case, _body: RoomRetention) -> None:
    case.owner("change retention")


def _archive(case: Case, _body: RoomArchive) -> None:
    case.owner("archive the room")


RULES: Mapping[type[Strict], Callable[[Case, Any], None]] = {
    RoomCreate: _create,
    RoomAdd: _add,
    RoomRemove: _remove,
    RoomRotate: _rotate,
    RoomLeave: _leave,
    RoomSetRole: _set_role,
    RoomRename: _rename,
    RoomRetention: _retention,
    RoomArchive: _archive,
}


def check_room(state: RoomState, record: Record, directory: Directory, named: Head) -> None:
    """Check the rules for a record that is already known to extend the head and to have an active signer."""
    body = record.body
    if isinstance(body, RoomCreate) != (record.sequence == 1):
        raise ConstraintError("a room log must start with room.create and cannot contain it twice")
    if state.archived:
        raise ConstraintError("this room is archived and cannot be changed")
    RULES[type(body)](Case(state, record, directory, named), body)
