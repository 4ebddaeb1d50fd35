"""Validation rules for directory records, one function per record type. None of them changes the state.

`ForbiddenError` means that this signer lacks permission; `ConstraintError` means that the change itself is invalid.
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

CLOCK_SLACK = 300  # seconds by which two users' clocks may differ


def open_invite(state: DirectoryState, invite: str, at: int) -> Invite:
    """Return the invite if it can be redeemed at Unix time `at`.

    Raises:
        InviteUnknownError: It does not exist.
        InviteUsedError: It has been redeemed.
        InviteRevokedError: It has been revoked.
        InviteExpiredError: It has expired.
    """
    found = state.invites.get(invite)
    if found is None:
        raise InviteUnknownError("no such invite on this bus")
    if found.used is not None:
        raise InviteUsedError("this invite was already used: ask for a new one")
    if found.withdrawn:
        raise InviteRevokedError("this invite was withdrawn: ask for a new one")
    # A later admin record proves expiry, whatever time the invitee claims.
    if max(at, state.latest - CLOCK_SLACK) > found.expires:
        raise InviteExpiredError("this invite has expired: ask for a new one")
    return found


def _admin(state: DirectoryState, record: Record, what: str) -> None:
    if not state.is_admin(record.signer):
        raise ForbiddenError(f"only an admin can {what}")


def _on_bus(state: DirectoryState, user: str) -> None:
    if not state.active(user):
        raise ConstraintError("this user is not on the bus")


def _free(state: DirectoryState, handle: str) -> None:
    if state.by_handle(handle):
        raise ConstraintError(f"the handle {handle} is taken")


def _never_anothers(state: DirectoryState, handle: str, user: str) -> None:
    if state.was_anothers(handle, user):
        raise ConstraintError(
            f"the handle {handle} belonged to another user: choose another, or ask an admin to assign it"
        )


def _newcomer(state: DirectoryState, user: str) -> None:
    known = state.users.get(user)
    if known is not None:
        what = f"already on the bus as {known.handle}" if known.revoked is None else "permanently revoked"
        raise ConstraintError(f"this identity is {what}")


def _create(_state: DirectoryState, record: Record, _body: BusCreate) -> None:
    if record.newcomer.user != record.signer:
        raise ForbiddenError("bus.create must be signed by the identity in its card")


def _admit(state: DirectoryState, record: Record, body: UserAdmit) -> None:
    _admin(state, record, "add users")
    _newcomer(state, record.newcomer.user)
    _free(state, body.handle)


def _revoke(state: DirectoryState, record: Record, body: UserRevoke) -> None:
    if record.signer != body.user:
        _admin(state, record, "revoke other users")
    _on_bus(state, body.user)
    if not state.other_admin(body.user):
        raise ConstraintError("the last admin cannot be revoked: make another user an admin first")


def _role(state: DirectoryState, record: Record, body: UserRole) -> None:
    _admin(state, record, "change roles")
    _on_bus(state, body.user)
    if state.users[body.user].role == body.role:
        raise ConstraintError(f"this user already has the role {body.role}")
    if not state.other_admin(body.user):
        raise ConstraintError("the last admin cannot be demoted: make another user an admin first")


def _rename(state: DirectoryState, record: Record, body: UserRename) -> None:
    if record.signer != body.user:
        _admin(state, record, "rename other users")
    _on_bus(state, body.user)
    _free(state, body.handle)
    if not state.is_admin(record.signer):
        _never_anothers(state, body.handle, body.user)


def _invite(state: DirectoryState, record: Record, body: InviteCreate) -> None:
    _admin(state, record, "create invites")
    if body.invite in state.invites or body.invite in state.users:
        raise ConstraintError("this key was used before: an invite needs a fresh key")
    if body.expires <= record.at:
        raise ConstraintError("an invite must expire after its creation time")
    if body.handle is not None:
        _free(state, body.handle)


def _withdraw(state: DirectoryState, record: Record, body: InviteWithdraw) -> None:
    _admin(state, record, "withdraw invites")
    open_invite(state, body.invite, 0)


def _join(state: DirectoryState, record: Record, body: UserJoin) -> None:
    user = record.newcomer.user
    if user != record.signer:
        raise ForbiddenError("user.join must be signed by the identity in its card")
    invite = open_invite(state, body.invite, record.at)
    if not record.invited:
        raise ForbiddenError("the invite proof is not valid for this identity")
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
    """Check the rules for a record that is already known to extend the log's head."""
    body = record.body
    if isinstance(body, BusCreate) != (record.sequence == 1):
        raise ConstraintError("the directory must start with bus.create and cannot contain it twice")
    if not isinstance(body, BusCreate | UserJoin) and not state.active(record.signer):
        raise UnknownUserError("the signer of this record is not an active user of the bus")
    RULES[type(body)](state, record, body)
