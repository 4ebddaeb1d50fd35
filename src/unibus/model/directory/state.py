"""Directory state and read-only queries on it: users, handles, devices, user keys, invites and heads."""

from bisect import bisect_right
from dataclasses import dataclass, field
from operator import attrgetter, itemgetter

from unibus.crypto.devices import DeviceCard
from unibus.crypto.fingerprint import fingerprint
from unibus.crypto.heads import Head
from unibus.crypto.nkeys import DeviceId
from unibus.model.bodies import InviteRole, Role
from unibus.model.levels import require_supported
from unibus.model.log_heads import LogHeads

FIRST_DEVICE_NAME = "first"
RECOVERY_NAME = "recovery code"  # no record can give a device this name


@dataclass(frozen=True, slots=True)
class HostEntry:
    """A web host or a server that holds or has held one of a user's devices.

    Attributes:
        device: The device on that host.
        origin: The host's claimed address. It is not verified, and several hosts can claim the same address.
        by_invite: Whether the user's invite named the host. Otherwise the device's `on-server` note did.
        left: Sequence number of the record with which the user left the host; see `apply_rekey`.
    """

    device: DeviceId
    origin: str
    by_invite: bool = False
    left: int | None = None


@dataclass(frozen=True, slots=True)
class UserEntry:
    """A current or revoked user of the bus.

    Attributes:
        user: The user's id, which is the public nkey (`U…`) of their first device.
        handle: The user's short name.
        role: `admin`, `member`, or `backup` for a user who can only back up and verify the bus.
        card_key: The public sealing key in the user's card. It may have been replaced; see `DirectoryState.user_key`.
        admitted: Sequence number of the directory record that added the user.
        revoked: Sequence number of the record that revoked the user, or None if active.
        hosts: Their current and former hosts, in the order of the latest note about each.
    """

    user: str
    handle: str
    role: Role
    card_key: bytes = field(repr=False)
    admitted: int
    revoked: int | None = None
    hosts: tuple[HostEntry, ...] = ()

    @property
    def fingerprint(self) -> str:
        """Twelve groups of five digits. Compare them over another channel to verify the user's keys."""
        return " ".join(fingerprint(self.user, self.card_key))

    def active_at(self, sequence: int) -> bool:
        """Return whether the user was active right after directory record `sequence`."""
        return self.admitted <= sequence and (self.revoked is None or sequence < self.revoked)


@dataclass(frozen=True, slots=True)
class DeviceEntry:
    """A current or revoked device of a user. Times are in Unix seconds, by the signer's clock.

    Attributes:
        id: Its public key.
        user: The id of its user.
        name: Unique among all devices that the user has ever had. A recovery key is called "recovery code".
        added: Sequence number of the directory record that added it.
        added_at: When it was added.
        added_by: The device that added it. For a first device, the admin's device that added or invited the user.
        sealing: The public key that user keys are sealed to. A first device has none until it adds another.
        revoked: Sequence number of the record that revoked it or its user, or None if it is active.
        revoked_at: When it was revoked.
        revoked_by: The device that revoked it.
    """

    id: DeviceId
    user: str
    name: str
    added: int
    added_at: int
    added_by: DeviceId
    sealing: bytes | None = field(default=None, repr=False)
    revoked: int | None = None
    revoked_at: int | None = None
    revoked_by: DeviceId | None = None

    @property
    def is_recovery(self) -> bool:
        """Whether this is the key of a recovery code."""
        return self.name == RECOVERY_NAME


@dataclass(frozen=True, slots=True)
class UserKey:
    """One generation of the key that a user's room keys are sealed to.

    Attributes:
        generation: Its number, from 1.
        public: The public sealing key.
        sequence: Sequence number of the directory record that published it.
        sealed: Its seed, sealed to each device that the user had while it was current.
        previous: The link to earlier seeds.
    """

    generation: int
    public: bytes = field(repr=False)
    sequence: int
    sealed: dict[DeviceId, bytes] = field(default_factory=dict, repr=False)
    previous: bytes = field(default=b"", repr=False)


@dataclass(frozen=True, slots=True)
class InviteEntry:
    """An invite. Times are in Unix seconds.

    An invite is withdrawn automatically when the inviter's role changes, when `device` is revoked, or when `handle` is
    assigned again. If a recovery key signed the invite, revoking any of the inviter's devices withdraws the invite.

    Attributes:
        device: The device that signed the invite.
        sequence: Sequence number of the record that created the invite.
        used_by: The user who redeemed the invite.
        request: The card of the device that redeemed a device invite.
        host: The origin in the invite's `hosted` note.
    """

    invite: str
    role: InviteRole
    expires: int
    handle: str | None
    inviter: str
    device: DeviceId
    created_at: int
    sequence: int
    used_by: str | None = None
    withdrawn: bool = False
    request: DeviceCard | None = field(default=None, repr=False)
    host: str | None = None


class DirectoryState:
    """The state after the records applied so far."""

    def __init__(self) -> None:
        self.bus: str | None = None
        self.level = 1
        self.node_ca: str | None = None
        """The digest of the node's own CA, from the latest note with which an admin confirmed one."""
        self.replaced_cas: list[str] = []
        """The digests from the earlier notes."""
        self._level_raised_by = ""  # a handle
        self.users: dict[str, UserEntry] = {}
        self.invites: dict[str, InviteEntry] = {}
        self.devices: dict[DeviceId, DeviceEntry] = {}
        self.user_keys: dict[str, list[UserKey]] = {}
        """Each user's keys, oldest first."""
        self.rekeyed: set[str] = set()
        """The users who have replaced their user key."""
        self.exposed: set[str] = set()
        """The users whose current key is known to a device that an admin has revoked."""
        self.revoked_devices: set[DeviceId] = set()
        """The devices that were revoked individually, rather than by revoking their user."""
        self.revoked: dict[str, int] = {}
        """Revocation time of each revoked user, in Unix seconds by the revoker's clock."""
        self.changed_roles: dict[str, Role | None] = {}
        """The current role of each user whose role has changed, or None after a revocation."""
        self.last_revocation = 0
        """Sequence number of the last record that revoked a user or a device, or replaced a user key."""
        self.last_demotion = 0
        # The sequence and time of each admin's record that is dated after all admins' records that follow it.
        self._admin_times: list[tuple[int, int]] = []
        self._heads = LogHeads()
        self._admin_intervals: dict[str, list[int]] = {}  # sequences at which a user gained and lost the role, in turn
        self._user_devices: dict[str, list[DeviceId]] = {}
        self._handles: dict[str, str] = {}  # handle -> user
        self._reservations: dict[str, str] = {}  # handle -> the latest invite that names it

    @property
    def head(self) -> Head:
        """The log's current head."""
        return self._heads.last

    def head_at(self, sequence: int) -> Head | None:
        """Return the head after record `sequence`, or None if there is no such record."""
        return self._heads.at(sequence)

    def check_supported(self) -> None:
        """Raise `UpgradeRequiredError` if this version cannot follow the log beyond its head."""
        require_supported(self.level, self._level_raised_by, "the bus")

    def is_active(self, user: str) -> bool:
        """Return whether `user` has been added and not revoked."""
        entry = self.users.get(user)
        return entry is not None and entry.revoked is None

    def active_at(self, user: str, sequence: int) -> bool:
        """Return whether `user` was active after record `sequence`."""
        entry = self.users.get(user)
        return entry is not None and entry.active_at(sequence)

    def user_of(self, device: DeviceId) -> str:
        """Return the id of the user that a device of this directory belongs to, even if either is revoked."""
        return self.devices[device].user

    def active_user_of(self, device: DeviceId, sequence: int | None = None) -> str | None:
        """Return the device's user if both were active after record `sequence`, by default the last. Otherwise None."""
        entry = self.devices.get(device)
        sequence = self.head.sequence if sequence is None else sequence
        if entry is None or sequence < entry.added or (entry.revoked is not None and entry.revoked <= sequence):
            return None
        return entry.user

    def devices_of(self, user: str) -> list[DeviceEntry]:
        """Return all devices that `user` has had, including recovery keys, oldest first."""
        return [self.devices[device] for device in self._user_devices.get(user, ())]

    def active_devices(self, user: str) -> list[DeviceEntry]:
        """Return the user's active devices, without the recovery key."""
        return [device for device in self.devices_of(user) if device.revoked is None and not device.is_recovery]

    def recovery_key(self, user: str) -> DeviceEntry | None:
        """Return the user's current recovery key, if they have one."""
        return next((device for device in self.devices_of(user) if device.revoked is None and device.is_recovery), None)

    def user_key(self, user: str, sequence: int) -> UserKey:
        """Return the user's key as of record `sequence`, or their first one if they were added later."""
        keys = self.user_keys[user]
        return keys[bisect_right(keys, sequence, lo=1, key=attrgetter("sequence")) - 1]

    def rekeyed_between(self, user: str, after: int, through: int) -> bool:
        """Return whether a record in the range (`after`, `through`] replaced the user's key."""
        return self.user_key(user, after).generation < self.user_key(user, through).generation

    def hosts_of(self, user: str) -> list[HostEntry]:
        """Return the hosts that may hold a key of the user, until the user leaves them or is revoked."""
        entry = self.users[user]
        if entry.revoked is not None:
            return []
        return [host for host in entry.hosts if host.left is None]

    def host_of(self, user: str) -> str | None:
        """Return the origin of the user's latest host. To say who can read, use `hosts_of`."""
        hosts = self.hosts_of(user)
        return hosts[-1].origin if hosts else None

    def is_admin(self, user: str) -> bool:
        """Return whether `user` is an active admin."""
        return self.is_active(user) and self.users[user].role == "admin"

    def is_backup_user(self, user: str) -> bool:
        """Return whether `user` was added with the role `backup`, which never changes."""
        return user in self.users and self.users[user].role == "backup"

    def may_back_up(self, user: str) -> bool:
        """Return whether `user` is an active admin or backup user."""
        return self.is_active(user) and self.users[user].role in {"admin", "backup"}

    def admin_at(self, user: str, sequence: int) -> bool:
        """Return whether `user` was an active admin after record `sequence`."""
        return self.active_at(user, sequence) and bisect_right(self._admin_intervals.get(user, ()), sequence) % 2 == 1

    def was_ever_admin(self, user: str) -> bool:
        """Return whether `user` is or was an admin."""
        return user in self._admin_intervals

    def latest_admin_time(self, after: int) -> int:
        """Return the latest Unix time that an admin signed after record `after`, or 0. Only admins are trusted."""
        index = bisect_right(self._admin_times, after, key=itemgetter(0))
        return self._admin_times[index][1] if index < len(self._admin_times) else 0

    def has_other_admin(self, user: str) -> bool:
        """Return whether there is an active admin besides `user`."""
        return any(
            entry.revoked is None and entry.role == "admin" for entry in self.users.values() if entry.user != user
        )

    def by_handle(self, handle: str) -> UserEntry | None:
        """Return the active user with this handle, if any."""
        entry = self.owner_of(handle)
        return entry if entry is not None and entry.revoked is None else None

    def owner_of(self, handle: str) -> UserEntry | None:
        """Return the only user who has ever had this handle, even if revoked, or None."""
        return self.users.get(self._handles.get(handle, ""))

    def reservation(self, handle: str) -> InviteEntry | None:
        """Return the invite that names this handle and is neither used nor withdrawn, even if it has expired."""
        invite = self.invites.get(self._reservations.get(handle, ""))
        return invite if invite is not None and invite.used_by is None and not invite.withdrawn else None

    def handle_of(self, user: str) -> str:
        """Return the user's handle, or an abbreviated key for an unknown user."""
        entry = self.users.get(user)
        return entry.handle if entry else user[:12] + "…"


def list_origins(hosts: list[HostEntry]) -> tuple[str, ...]:
    """Return the hosts' origins without repeats. The latest is last."""
    latest_first = dict.fromkeys(host.origin for host in reversed(hosts))
    return tuple(reversed(latest_first))
