"""Limits the damage that a stolen device can do.

Destructive actions, such as revoking many users, need the user's recovery key. Removals get priority over other appends
to a log, so that a thief cannot block them.
"""

from typing import NamedTuple

from unibus._errors import RecoveryCodeRequiredError
from unibus.crypto.nkeys import DeviceId
from unibus.errors import RateLimitedError
from unibus.model.bodies import DeviceRevoke, InviteWithdraw, Removal, UserLock, UserRevoke
from unibus.model.directory import Directory
from unibus.model.records import Record
from unibus.model.room import VerifiedRoom
from unibus.server.services.limits.repairs import is_recent, is_repair

MAX_REVOKED_PER_DAY = 3
"""Users whom an admin may revoke or lock in a day without their recovery code."""
PRIORITY_SECONDS = 5.0


def check_revocation_limit(directory: Directory, record: Record, now: float) -> None:
    """Apply `require_recovery_key` to a valid record that exceeds `MAX_REVOKED_PER_DAY`. `now` is a Unix time."""
    if not isinstance(record.body, UserRevoke | UserLock):
        return
    admin = directory.user_of(record.device)
    signers = {device.id for device in directory.devices_of(admin) if not device.is_recovery}
    recent = {
        device.user
        for device in directory.devices.values()
        if device.revoked_by in signers and is_recent(device.revoked_at or 0, now)
    }
    if len({*recent, record.body.user} - {admin}) > MAX_REVOKED_PER_DAY:
        action = f"revoking or locking more than {MAX_REVOKED_PER_DAY} users a day"
        require_recovery_key(directory, record.device, action)


def require_recovery_key(directory: Directory, device: DeviceId, action: str) -> None:
    """Raise `RecoveryCodeRequiredError` if the device's user has a recovery key, and `device` is not that key."""
    key = directory.recovery_key(directory.user_of(device))
    if key is not None and key.id != device:
        raise RecoveryCodeRequiredError(
            f"{action} needs your recovery code, unless the operator starts the daemon with --require-recovery-code off"
        )


class _Priority(NamedTuple):
    remover: str
    until: float


class RemovalPriority:
    """Delays other writers for up to `PRIORITY_SECONDS` after a `Removal` has failed with a head conflict.

    A record names the head that it extends, so a thief who kept appending could make every attempt at a removal
    conflict. Two kinds of record therefore get priority:

    - A device's revocation by a recovery key delays the user's other devices. If the user is an admin, all non-admins
      wait too, because the thief may have added any number of users. An admin could revoke those users anyway.
    - A removal by a room's owner or by an admin delays the log's writers who lack that role. The remover could cause
      conflicts on purpose, so repairs such as leaving or a due key rotation are not delayed. The only repair that
      waits is the withdrawal of an invite, because a thief may have many invites to withdraw.

    Each node decides for itself, and the client moves to the next node after each conflict. In the methods, `now` is in
    monotonic seconds, and `room` is None for a directory record.
    """

    def __init__(self) -> None:
        self._recovery_deadlines: dict[str, float] = {}  # by the user being recovered
        self._removals: dict[str, _Priority] = {}  # by log

    def on_conflict(self, directory: Directory, record: Record, now: float, room: VerifiedRoom | None = None) -> None:
        """Start a period of priority if `record`, which failed with a head conflict, is entitled to priority."""
        signer = directory.devices.get(record.device)
        if isinstance(record.body, DeviceRevoke) and signer and signer.is_recovery and signer.revoked is None:
            self._recovery_deadlines[signer.user] = now + PRIORITY_SECONDS
        if isinstance(record.body, Removal) and _may_remove(directory, record.device, room):
            self._removals[record.log] = _Priority(directory.user_of(record.device), now + PRIORITY_SECONDS)

    def check(self, directory: Directory, record: Record, now: float, room: VerifiedRoom | None = None) -> None:
        """Raise `RateLimitedError` if the signer of a valid record must wait."""
        if room is None:
            self._check_recoveries(directory, record, now)
        self._removals = {log: removal for log, removal in self._removals.items() if removal.until > now}
        if record.log not in self._removals:
            return
        if _may_remove(directory, record.device, room):
            del self._removals[record.log]  # the removal has won, or must be signed again anyway
        elif isinstance(record.body, InviteWithdraw) or not is_repair(record, directory, room):
            remover = directory.handle_of(self._removals[record.log].remover)
            raise RateLimitedError(f"{remover} is changing who has access: retry in a few seconds", retry_after=1)

    def _check_recoveries(self, directory: Directory, record: Record, now: float) -> None:
        self._recovery_deadlines = {user: until for user, until in self._recovery_deadlines.items() if until > now}
        signer = directory.devices.get(record.device)  # None for an invitee
        for user, until in self._recovery_deadlines.items():
            if signer and signer.user == user:
                must_wait = not signer.is_recovery
            else:
                must_wait = directory.is_admin(user) and not (signer and directory.is_admin(signer.user))
            if must_wait:
                raise RateLimitedError(
                    f"{directory.handle_of(user)} is being recovered: retry in a few seconds",
                    retry_after=round(until - now, 3),
                )


def _may_remove(directory: Directory, device: DeviceId, room: VerifiedRoom | None) -> bool:
    user = directory.active_user_of(device)
    if user is None:
        return False
    if room is None:
        return directory.is_admin(user)
    return room.roles.get(user) == "owner"
