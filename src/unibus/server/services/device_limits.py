"""The daemon's limits on device records, which need no role and are permanent. Revocations are never limited."""

from unibus.errors import LimitReachedError, RateLimitedError
from unibus.model.bodies import DeviceAdd, DeviceRevoke, InviteCreate, RecoveryReplace
from unibus.model.directory import Directory
from unibus.model.records import Record

MAX_PER_DAY = 20
"""Device invites, and new devices, that a user may sign in a day. The recovery key has its own allowance."""
_DAY = 86_400  # seconds
PRIORITY_SECONDS = 5.0


def check_daily_limit(directory: Directory, record: Record, now: float) -> None:
    """Raise `LimitReachedError` if a valid record exceeds `MAX_PER_DAY`, according to the log. `now` is a Unix time."""
    body = record.body
    if isinstance(body, InviteCreate) and body.role == "device":
        invites = directory.invites.values()
        earlier = [(invite.device, invite.created_at) for invite in invites if invite.role == "device"]
    elif isinstance(body, DeviceAdd | RecoveryReplace):
        devices = directory.devices_of(directory.user_of(record.device))[1:]
        earlier = [(device.added_by, device.added_at) for device in devices]
    else:
        return
    signer = directory.devices[record.device]
    recent = [directory.devices[device] for device, at in earlier if at > now - _DAY]
    if sum((device.user, device.is_recovery) == (signer.user, signer.is_recovery) for device in recent) >= MAX_PER_DAY:
        raise LimitReachedError(
            f"a user can invite or add at most {MAX_PER_DAY} devices a day: try again tomorrow, or run unibus recover"
        )


class RecoveryPriority:
    """Holds back a thief's records after a recovery key has lost a race to revoke devices. Times are monotonic.

    A record names the head that it extends, so a thief who kept appending could otherwise prevent the recovery. With an
    admin's device they can have added any number of members, so those wait too: an admin could revoke them anyway.
    Each node decides for itself, and the recovering client moves to the next one after each conflict.
    """

    def __init__(self) -> None:
        self._until: dict[str, float] = {}

    def on_conflict(self, directory: Directory, record: Record, now: float) -> None:
        """Note that `record` did not extend the head."""
        signer = directory.devices.get(record.device)
        if isinstance(record.body, DeviceRevoke) and signer and signer.is_recovery and signer.revoked is None:
            self._until[signer.user] = now + PRIORITY_SECONDS

    def check(self, directory: Directory, record: Record, now: float) -> None:
        """Raise `RateLimitedError` if the signer of a valid record must wait."""
        self._until = {user: until for user, until in self._until.items() if until > now}
        signer = directory.devices.get(record.device)  # None for an invitee
        for user, until in self._until.items():
            if signer and signer.user == user:
                must_wait = not signer.is_recovery
            else:
                must_wait = directory.is_admin(user) and not (signer and directory.is_admin(signer.user))
            if must_wait:
                raise RateLimitedError(
                    f"{directory.handle_of(user)} is being recovered: retry in a few seconds",
                    retry_after=round(until - now, 3),
                )
