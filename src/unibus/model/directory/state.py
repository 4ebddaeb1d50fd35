"""Directory state and read-only queries on it: users, handles, invites and heads."""

from bisect import bisect_right
from dataclasses import dataclass, field

from unibus.crypto.fingerprint import fingerprint
from unibus.crypto.heads import Head
from unibus.model.bodies import Role
from unibus.model.log_heads import LogHeads


@dataclass(frozen=True, slots=True)
class User:
    """A current or revoked user of the bus.

    Attributes:
        user: The public nkey (`U…`).
        handle: The user's short name.
        role: `admin` or `member`.
        sealing: The public sealing key.
        admitted: Sequence number of the directory record that added the user.
        revoked: Sequence number of the record that revoked the user, or None if active.
    """

    user: str
    handle: str
    role: Role
    sealing: bytes = field(repr=False)
    admitted: int
    revoked: int | None = None

    @property
    def fingerprint(self) -> str:
        """Twelve groups of five digits. Compare them over another channel to verify the user's keys."""
        return " ".join(fingerprint(self.user, self.sealing))

    def active_at(self, sequence: int) -> bool:
        """Return whether the user was active right after directory record `sequence`."""
        return self.admitted <= sequence and (self.revoked is None or sequence < self.revoked)


@dataclass(frozen=True, slots=True)
class Invite:
    """An invite. Times are in Unix seconds, and `used_by` is the user who redeemed it.

    It is withdrawn automatically when its inviter stops being an active admin, or its handle is assigned again.
    """

    invite: str
    role: Role
    expires: int
    handle: str | None
    inviter: str
    created_at: int
    used_by: str | None = None
    withdrawn: bool = False


class DirectoryState:
    """The state after the records applied so far."""

    def __init__(self) -> None:
        self.bus: str | None = None
        self.users: dict[str, User] = {}
        self.invites: dict[str, Invite] = {}
        self.revoked: dict[str, int] = {}
        """Revocation time of each revoked user, in Unix seconds by the revoker's clock."""
        self.changed_roles: dict[str, Role | None] = {}
        """The current role of each user whose role has changed, or None after a revocation."""
        self.last_revocation = 0
        self.last_demotion = 0
        self.latest_admin_time = 0
        """The latest timestamp in an admin's record, in Unix seconds. Other users' clocks are not trusted."""
        self._heads = LogHeads()
        self._admin_intervals: dict[str, list[int]] = {}  # sequences at which a user gained and lost the role, in turn
        self._handles: dict[str, str] = {}  # handle -> user
        self._reservations: dict[str, str] = {}  # handle -> the latest invite that names it

    @property
    def head(self) -> Head:
        """The log's current head."""
        return self._heads.last

    def head_at(self, sequence: int) -> Head | None:
        """Return the head after record `sequence`, or None if there is no such record."""
        return self._heads.at(sequence)

    def is_active(self, user: str) -> bool:
        """Return whether `user` has been added and not revoked."""
        entry = self.users.get(user)
        return entry is not None and entry.revoked is None

    def active_at(self, user: str, sequence: int) -> bool:
        """Return whether `user` was active after record `sequence`."""
        entry = self.users.get(user)
        return entry is not None and entry.active_at(sequence)

    def revoked_at(self, user: str, sequence: int) -> bool:
        """Return whether `user` was revoked at or before record `sequence`."""
        entry = self.users.get(user)
        return entry is not None and entry.revoked is not None and entry.revoked <= sequence

    def revocation_time(self, user: str) -> int | None:
        """Return the Unix time at which `user` was revoked, by the revoker's clock, or None."""
        return self.revoked.get(user)

    def is_admin(self, user: str) -> bool:
        """Return whether `user` is an active admin."""
        return self.is_active(user) and self.users[user].role == "admin"

    def admin_at(self, user: str, sequence: int) -> bool:
        """Return whether `user` was an active admin after record `sequence`."""
        return self.active_at(user, sequence) and bisect_right(self._admin_intervals.get(user, ()), sequence) % 2 == 1

    def has_other_admin(self, user: str) -> bool:
        """Return whether there is an active admin besides `user`."""
        return any(
            entry.revoked is None and entry.role == "admin" for entry in self.users.values() if entry.user != user
        )

    def by_handle(self, handle: str) -> User | None:
        """Return the active user with this handle, if any."""
        entry = self.owner_of(handle)
        return entry if entry is not None and entry.revoked is None else None

    def owner_of(self, handle: str) -> User | None:
        """Return the only user who has ever had this handle, even if revoked, or None."""
        return self.users.get(self._handles.get(handle, ""))

    def reservation(self, handle: str) -> Invite | None:
        """Return the invite that names this handle and is neither used nor withdrawn, even if it has expired."""
        invite = self.invites.get(self._reservations.get(handle, ""))
        return invite if invite is not None and invite.used_by is None and not invite.withdrawn else None

    def handle_of(self, user: str) -> str:
        """Return the user's handle, or an abbreviated key for an unknown user."""
        entry = self.users.get(user)
        return entry.handle if entry else user[:12] + "…"
