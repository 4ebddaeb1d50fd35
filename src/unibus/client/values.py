"""Users, devices, invites and settings as frozen copies of the verified state, which later records do not change."""

import time
from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Literal

from unibus._util.times import UNIX_EPOCH
from unibus.client.messages import from_unix_ms
from unibus.crypto.nkeys import DeviceId
from unibus.model.bodies import Role
from unibus.model.directory.state import (
    RECOVERY_NAME,
    DeviceEntry,
    DirectoryState,
    InviteEntry,
    UserEntry,
    list_origins,
)

_MAX_EXPIRY = 253402128000  # two days before the year 10000, which a record can exceed but `datetime` cannot

TransferProgress = Callable[[int, int], None]
"""Called with the bytes transferred and the total."""


def ignore_progress(_done: int, _total: int) -> None:
    """Discard progress updates."""


@dataclass(frozen=True, slots=True)
class User:
    """A user of the bus.

    Attributes:
        id: The user's permanent id.
        handle: The user's short name, which nobody else can ever have.
        role: "admin", "member", or "backup" for a user who can only back up and verify the bus.
        fingerprint: Twelve groups of five digits. Compare them over another channel to verify the user's keys.
        host: The latest of `hosts`, or None.
        hosts: The origins of all web hosts and servers that may hold the user's keys, and so can read and write as the
            user.
    """

    id: str
    handle: str
    role: Role
    fingerprint: str
    host: str | None = None
    hosts: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Device:
    """A current or revoked device of a user. Times are by the signer's clock.

    Attributes:
        id: The device's permanent id.
        user_id: The id of its user.
        name: Unique among all devices that the user has ever had. A recovery key is called "recovery code".
        added_at: When the device was added.
        added_by: The name of the device that added this device. Another user's device is written `handle/name`.
        revoked_at: When the device or its user was revoked, or None if the device is active.
        revoked_by: The device that revoked this device, named as in `added_by`.
        host: The origin that this device adds to `User.hosts`, or None. The origin can stay there after the device is
            revoked.
    """

    id: str
    user_id: str
    name: str
    added_at: datetime
    added_by: str
    revoked_at: datetime | None
    revoked_by: str | None
    host: str | None = None

    @property
    def is_recovery(self) -> bool:
        """Whether this is the key of a recovery code."""
        return self.name == RECOVERY_NAME


@dataclass(frozen=True, slots=True)
class Invite:
    """An invite for a new user, without its secret.

    Attributes:
        id: The invite's id.
        state: An open invite is also withdrawn if its inviter's role changes or the device that created it is revoked.
        role: The new user's role.
        handle: The handle of the user who used the invite. Until then, the handle that the invite reserves, if any.
        inviter: The handle of the admin who created the invite.
        expires_at: When the invite expires.
        host: The origin of the web host that the invite was made for, or None.
        reserved_handle: The handle that the inviter chose, or None if the invite left that choice to the new user.
    """

    id: str
    state: Literal["open", "used", "withdrawn", "expired"]
    role: Role
    handle: str | None
    inviter: str
    expires_at: datetime
    host: str | None = None
    reserved_handle: str | None = None


@dataclass(frozen=True, slots=True)
class Retention:
    """How much of a room's history the node keeps. None means no limit.

    Attributes:
        max_age: Maximum age of a message or file in seconds.
        max_bytes: Maximum total size of the messages, not counting files.
    """

    max_age: int | None
    max_bytes: int | None


def to_user(directory: DirectoryState, entry: UserEntry) -> User:
    """Copy the public fields of a directory entry."""
    hosts = list_origins(directory.hosts_of(entry.user))
    return User(entry.user, entry.handle, entry.role, entry.fingerprint, directory.host_of(entry.user), hosts)


def to_device(directory: DirectoryState, entry: DeviceEntry) -> Device:
    """Copy the public fields of a directory entry, and name its signers."""

    def name(device: DeviceId) -> str:
        signer = directory.devices[device]
        return signer.name if signer.user == entry.user else f"{directory.handle_of(signer.user)}/{signer.name}"

    revoked_at = None if entry.revoked_at is None else from_unix_ms(entry.revoked_at * 1000)
    revoked_by = None if entry.revoked_by is None else name(entry.revoked_by)
    added_at = from_unix_ms(entry.added_at * 1000)
    host = next((host.origin for host in directory.hosts_of(entry.user) if host.device == entry.id), None)
    return Device(entry.id.nkey, entry.user, entry.name, added_at, name(entry.added_by), revoked_at, revoked_by, host)


def list_invites(directory: DirectoryState) -> list[Invite]:
    """Return the invites for new users, oldest first."""
    return [
        Invite(
            entry.invite,
            _state_of(entry),
            entry.role,
            directory.handle_of(entry.used_by) if entry.used_by else entry.handle,
            directory.handle_of(entry.inviter),
            UNIX_EPOCH + timedelta(seconds=min(entry.expires, _MAX_EXPIRY)),
            entry.host,
            entry.handle,
        )
        for entry in directory.invites.values()
        if entry.role != "device"
    ]


def _state_of(entry: InviteEntry) -> Literal["open", "used", "withdrawn", "expired"]:
    if entry.used_by or entry.withdrawn:
        return "used" if entry.used_by else "withdrawn"
    return "expired" if entry.expires < time.time() else "open"
