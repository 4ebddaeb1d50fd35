"""Lets a recovery key win the race for the directory's head against a thief."""

from unibus.errors import RateLimitedError
from unibus.model.bodies import DeviceRevoke
from unibus.model.directory import Directory
from unibus.model.records import Record

PRIORITY_SECONDS = 5.0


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
