"""The state of a directory: users, handles, invites, heads. `directory` changes it."""

from dataclasses import dataclass, field

from unibus.crypto.heads import Head
from unibus.model.bodies import Role
from unibus.model.log_heads import LogHeads


@dataclass(frozen=True, slots=True)
class User:
    """An identity that was admitted at some time. `revoked` is the number of the record that revoked it, if any."""

    user: str
    handle: str
    role: Role
    sealing: bytes = field(repr=False)
    admitted: int
    revoked: int | None = None

    def active_at(self, sequence: int) -> bool:
        """Whether this user was on the bus right after the directory's record `sequence`."""
        return self.admitted <= sequence and (self.revoked is None or sequence < self.revoked)


@dataclass(frozen=True, slots=True)
class Invite:
    """An invite. `made` and `expires` are in Unix seconds; `used` is the user who joined with it.

    It also counts as withdrawn once its inviter is no longer an active admin.
    """

    invite: str
    role: Role
    expires: int
    handle: str | None
    inviter: str
    made: int
    used: str | None = None
    withdrawn: bool = False


class DirectoryState:
    """The state after the records applied so far."""

    def __init__(self) -> None:
        self.bus: str | None = None
        self.users: dict[str, User] = {}
        self.invites: dict[str, Invite] = {}
        self.revoked: dict[str, int] = {}
        """Who was taken off the bus, and when: in Unix seconds, by the clock of whoever did it."""
        self.last_revocation = 0
        self.latest = 0
        """The latest time in a record of an admin, in Unix seconds. Other people's clocks do not count."""
        self._heads = LogHeads()
        self._handles: dict[str, str] = {}  # who has each, or had it last

    @property
    def head(self) -> Head:
        return self._heads.last

    def head_at(self, sequence: int) -> Head | None:
        """The head as it was after record `sequence`, or None if there is no such record yet."""
        return self._heads.at(sequence)

    def active(self, user: str) -> bool:
        """Whether `user` (`U…`) is on the bus now."""
        found = self.users.get(user)
        return found is not None and found.revoked is None

    def active_at(self, user: str, sequence: int) -> bool:
        """Whether `user` was on the bus after record `sequence`."""
        found = self.users.get(user)
        return found is not None and found.active_at(sequence)

    def revoked_at(self, user: str, sequence: int) -> bool:
        """Whether record `sequence`, or one before it, took `user` off the bus."""
        found = self.users.get(user)
        return found is not None and found.revoked is not None and found.revoked <= sequence

    def gone_since(self, user: str) -> int | None:
        """When `user` was revoked, by the clock of whoever did it, or None."""
        return self.revoked.get(user)

    def is_admin(self, user: str) -> bool:
        """Whether `user` is an active admin."""
        return self.active(user) and self.users[user].role == "admin"

    def other_admin(self, user: str) -> bool:
        """Whether there is an active admin besides `user`."""
        return any(u.revoked is None and u.role == "admin" for u in self.users.values() if u.user != user)

    def by_handle(self, handle: str) -> User | None:
        """The active user with that handle."""
        found = self.users.get(self._handles.get(handle, ""))
        return found if found is not None and found.handle == handle and found.revoked is None else None

    def was_anothers(self, handle: str, user: str) -> bool:
        """Whether somebody else than `user` was the last to have that handle."""
        return self._handles.get(handle, user) != user

    def handle_of(self, user: str) -> str:
        """A short name to show for `user`: the handle, or the beginning of the key if it was never admitted."""
        found = self.users.get(user)
        return found.handle if found else user[:12] + "…"
