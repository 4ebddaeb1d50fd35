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
    StrictModel,
    UserAdmit,
    UserJoin,
    UserRevoke,
    UserRole,
)
from unibus.model.directory.state import DirectoryState, Invite
from unibus.model.records import Record

CLOCK_TOLERANCE = 300  # seconds by which two users' clocks may differ


def get_usable_invite(state: DirectoryState, invite_key: str, at: int) -> Invite:
    """Return the invite if it can be redeemed at Unix time `at`.

    Raises:
        InviteUnknownError: It does not exist.
        InviteUsedError: It has been redeemed.
        InviteRevokedError: It was withdrawn.
        InviteExpiredError: It has expired.
    """
    invite = state.invites.get(invite_key)
    if invite is None:
        raise InviteUnknownError("no such invite on this bus: check the address, or ask for a new one")
    if invite.used_by is not None:
        raise InviteUsedError("this invite was already used: ask for a new one")
    if invite.withdrawn:
        raise InviteRevokedError("this invite was withdrawn: ask for a new one")
    # The invitee chooses `at` and could backdate it. But if an admin's record is dated after the expiry, it has passed.
    if max(at, state.latest_admin_time - CLOCK_TOLERANCE) > invite.expires:
        raise InviteExpiredError("this invite has expired: ask for a new one")
    return invite


def _require_admin(state: DirectoryState, record: Record, action: str) -> None:
    if not state.is_admin(record.signer):
        raise ForbiddenError(f"only an admin can {action}")


def _require_active(state: DirectoryState, user: str) -> None:
    if not state.is_active(user):
        raise ConstraintError(f"{state.handle_of(user)} is not on the bus")


def _require_free_handle(state: DirectoryState, handle: str) -> None:
    if owner := state.owner_of(handle):
        status = "is taken" if owner.revoked is None else "belonged to a revoked user, and handles are never reused"
        raise ConstraintError(f"the handle {handle} {status}: choose another")


def _require_assignable_handle(state: DirectoryState, record: Record, handle: str) -> None:
    _require_free_handle(state, handle)
    invite = state.reservation(handle)
    if invite is not None and invite.inviter != record.signer and record.at <= invite.expires:
        raise ConstraintError(
            f"the handle {handle} is reserved by an invite from {state.handle_of(invite.inviter)}: "
            f"choose another, or run `unibus user withdraw {invite.invite}`"
        )


def _require_new_identity(state: DirectoryState, user: str) -> None:
    existing = state.users.get(user)
    if existing is not None:
        status = (
            f"already on the bus as {existing.handle}"
            if existing.revoked is None
            else "permanently revoked: use a new identity"
        )
        raise ConstraintError(f"this identity is {status}")


def _check_create(_state: DirectoryState, record: Record, _body: BusCreate) -> None:
    if record.new_user.user != record.signer:
        raise ForbiddenError("a bus.create record must be signed by the first admin, whose keys it contains")


def _check_admit(state: DirectoryState, record: Record, body: UserAdmit) -> None:
    _require_admin(state, record, "add users")
    _require_new_identity(state, record.new_user.user)
    _require_assignable_handle(state, record, body.handle)


def _check_revoke(state: DirectoryState, record: Record, body: UserRevoke) -> None:
    if record.signer != body.user:
        _require_admin(state, record, "revoke other users")
    _require_active(state, body.user)
    if not state.has_other_admin(body.user):
        raise ConstraintError("the last admin cannot be revoked: make another user an admin first")


def _check_role(state: DirectoryState, record: Record, body: UserRole) -> None:
    _require_admin(state, record, "change roles")
    _require_active(state, body.user)
    if state.users[body.user].role == body.role:
        raise ConstraintError(f"{state.handle_of(body.user)} already has the role {body.role}")
    if not state.has_other_admin(body.user):
        raise ConstraintError("the last admin cannot be demoted: make another user an admin first")


def _check_invite(state: DirectoryState, record: Record, body: InviteCreate) -> None:
    _require_admin(state, record, "create invites")
    if body.invite in state.invites or body.invite in state.users:
        raise ConstraintError("this key was used before: an invite needs a fresh key")
    if body.expires <= record.at:
        raise ConstraintError("an invite must expire after its creation time")
    if body.handle is not None:
        _require_assignable_handle(state, record, body.handle)


def _check_withdraw(state: DirectoryState, record: Record, body: InviteWithdraw) -> None:
    _require_admin(state, record, "withdraw invites")
    get_usable_invite(state, body.invite, at=0)  # only earlier records, not this one's time, can show it expired


def _check_join(state: DirectoryState, record: Record, body: UserJoin) -> None:
    user = record.new_user.user
    if user != record.signer:
        raise ForbiddenError("a user.join record must be signed by the joining user, whose keys it contains")
    invite = get_usable_invite(state, body.invite, record.at)
    if not record.has_invite_proof:
        raise ForbiddenError("the invite proof is not valid for this identity")
    if invite.handle not in {None, body.handle}:
        raise ConstraintError(f"this invite is for the handle {invite.handle}: join with that handle")
    _require_new_identity(state, user)
    _require_free_handle(state, body.handle)
    # Expiry does not end the reservation here, because the invitee chooses `at`.
    if invite.handle is None and state.reservation(body.handle):
        raise ConstraintError(f"the handle {body.handle} is reserved by another invite: choose another")


RULES: Mapping[type[StrictModel], Callable[[DirectoryState, Record, Any], None]] = {
    BusCreate: _check_create,
    UserAdmit: _check_admit,
    UserRevoke: _check_revoke,
    UserRole: _check_role,
    InviteCreate: _check_invite,
    InviteWithdraw: _check_withdraw,
    UserJoin: _check_join,
}


def check_directory_record(state: DirectoryState, record: Record) -> None:
    """Check the rules for a record that is already known to extend the log's head."""
    body = record.body
    if isinstance(body, BusCreate) != (record.sequence == 1):
        raise ConstraintError("the directory must start with bus.create and cannot contain it twice")
    if not isinstance(body, BusCreate | UserJoin) and not state.is_active(record.signer):
        raise UnknownUserError("the signer of this record is not an active user of the bus")
    RULES[type(body)](state, record, body)
