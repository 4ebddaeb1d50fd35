"""The rules of the directory: one function for each record type, which raises an error if the record is not allowed.

Forbidden means that the signer may not do it, ConstraintError that nobody could. Used, expired, withdrawn and unknown
invites have their own errors. Nothing here changes the state.
"""

from collections.abc import Callable, Mapping
from typing import Any

from unibus.errors import (
    ConstraintError,
    ForbiddenError,
    InviteExpiredError,
    InviteRevokedError,
    InviteUnknownError,
    InviteUsedError,
    UnknownUserError,
)
from unibus.model.bodies import (
    BusCreate,
    InviteCreate,
    InviteWithdraw,
    Strict,
    UserAdmit,
    UserJoin,
    UserRename,
    UserRevoke,
    UserRole,
)
from unibus.model.directory_state import DirectoryState, Invite
from unibus.model.records import Record

CLOCK_SLACK = 300  # seconds that two people's clocks may differ


def open_invite(state: DirectoryState, invite: str, at: int) -> Invite:
    """The invite, if it can be used at the Unix time `at`. Raises InviteUnknownError, -Used, -Withdrawn, -Expired."""
    found = state.invites.get(invite)
    if found is None:
        raise InviteUnknownError
    if found.used is not None:
        raise InviteUsedError
    if found.withdrawn:
        raise InviteRevokedError
    # A later record by an admin shows that the time is over, whatever the newcomer's clock is said to be.
    if max(at, state.latest - CLOCK_SLACK) > found.expires:
        raise InviteExpiredError
    return found


def _admin(state: DirectoryState, record: Record, what: str) -> None:
    if not state.is_admin(record.signer):
        raise ForbiddenError(f"only an admin {what}")


def _on_bus(state: DirectoryState, user: str) -> None:
    if not state.active(user):
        raise ConstraintError("this user is not on the bus")


def _free(state: DirectoryState, handle: str) -> None:
    if state.by_handle(handle):
        raise ConstraintError(f"the handle {handle} is taken")


def _never_anothers(state: DirectoryState, handle: str, user: str) -> None:
    if state.was_anothers(handle, user):
        raise ConstraintError(f"the handle {handle} was somebody else's: take another, or have an admin give it to you")


def _newcomer(state: DirectoryState, user: str) -> None:
    known = state.users.get(user)
    if known is not None:
        what = f"on the bus already, as {known.handle}" if known.revoked is None else "revoked, and stays so"
        raise ConstraintError(f"this identity is {what}")


def _create(_state: DirectoryState, record: Record, _body: BusCreate) -> None:
    if record.newcomer.user != record.signer:
        raise ForbiddenError("the first admin signs for their own card")


def _admit(state: DirectoryState, record: Record, body: UserAdmit) -> None:
    _admin(state, record, "admits users")
    _newcomer(state, record.newcomer.user)
    _free(state, body.handle)


def _revoke(state: DirectoryState, record: Record, body: UserRevoke) -> None:
    if record.signer != body.user:
        _admin(state, record, "revokes somebody else")
    _on_bus(state, body.user)
    if not state.other_admin(body.user):
        raise ConstraintError("the last admin cannot be revoked: make somebody else an admin first")


def _role(state: DirectoryState, record: Record, body: UserRole) -> None:
    _admin(state, record, "changes roles")
    _on_bus(state, body.user)
    if state.users[body.user].role == body.role:
        raise ConstraintError(f"this user has the role {body.role} already")
    if not state.other_admin(body.user):
        raise ConstraintError("the last admin stays one: make somebody else an admin first")


def _rename(state: DirectoryState, record: Record, body: UserRename) -> None:
    if record.signer != body.user:
        _admin(state, record, "renames somebody else")
    _on_bus(state, body.user)
    _free(state, body.handle)
    if not state.is_admin(record.signer):
        _never_anothers(state, body.handle, body.user)


def _invite(state: DirectoryState, record: Record, body: InviteCreate) -> None:
    _admin(state, record, "invites")
    if body.invite in state.invites or body.invite in state.users:
        raise ConstraintError("this key was used before: an invite has a fresh one")
    if body.expires <= record.at:
        raise ConstraintError("an invite ends after it begins")
    if body.handle is not None:
        _free(state, body.handle)


def _withdraw(state: DirectoryState, record: Record, body: InviteWithdraw) -> None:
    _admin(state, record, "withdraws invites")
    open_invite(state, body.invite, 0)


def _join(state: DirectoryState, record: Record, body: UserJoin) -> None:
    user = record.newcomer.user
    if user != record.signer:
        raise ForbiddenError("who joins signs for their own card")
    invite = open_invite(state, body.invite, record.at)
    if not record.invited:
        raise ForbiddenError("the invite's proof does not hold for this identity")
    if invite.handle not in {None, body.handle}:
        raise ConstraintError(f"this invite is for the handle {invite.handle}")
    _newcomer(state, user)
    _free(state, body.handle)
    if invite.handle is None:
        _never_anothers(state, body.handle, user)


RULES: Mapping[type[Strict], Callable[[DirectoryState, Record, Any], None]] = {
    BusCreate: _create,
    UserAdmit: _admit,
    UserRevoke: _revoke,
    UserRole: _role,
    UserRename: _rename,
    InviteCreate: _invite,
    InviteWithdraw: _withdraw,
    UserJoin: _join,
}


def check_directory(state: DirectoryState, record: Record) -> None:
    """Return if `record`, which follows on the log's head, is allowed."""
    body = record.body
    if isinstance(body, BusCreate) != (record.sequence == 1):
        raise ConstraintError("bus.create is the first record of a directory, and only that")
    if not isinstance(body, BusCreate | UserJoin) and not state.active(record.signer):
        raise UnknownUserError("the signer of this record is not an active user of the bus")
    RULES[type(body)](state, record, body)
