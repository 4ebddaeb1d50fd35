"""Room state and read-only queries on it: members, roles, key epochs and heads."""

from bisect import bisect_left, bisect_right
from collections.abc import Set
from dataclasses import dataclass
from itertools import zip_longest

from unibus.crypto.heads import Head
from unibus.crypto.roomkey import EpochRef
from unibus.model.bodies import History, RoomAdd, RoomCreate, RoomRemove, RoomRetention, RoomRole, RoomTopic
from unibus.model.directory.state import DirectoryState, list_origins
from unibus.model.levels import require_supported
from unibus.model.log_heads import LogHeads
from unibus.model.names import direct_handles
from unibus.model.records import Record
from unibus.model.room.deletions import Deletions
from unibus.model.room.queues import Declaration

UNLIMITED_RETENTION = RoomRetention()
WRITERS: frozenset[RoomRole] = frozenset({"owner", "member"})


@dataclass(slots=True)
class EpochState:
    """A key epoch: its commitment, its link to the previous key, and the sequence and signer of its first record.

    `directory_sequence` is that record's directory head, which decides the user keys that the epoch uses.
    """

    number: int
    commitment: bytes
    previous: bytes | None
    start_sequence: int
    directory_sequence: int
    signer: str


@dataclass(frozen=True, slots=True)
class PendingMember:
    """An unanswered invitation: the role on offer, and the signer and sequence of the inviting record."""

    role: RoomRole
    inviter: str
    sequence: int


def added_member(record: Record, directory: DirectoryState) -> tuple[str, RoomRole] | None:
    """Return the user and role that a `room.add` record, or the creation of a direct room, adds or invites."""
    body = record.body
    if isinstance(body, RoomAdd):
        return body.user, body.role
    if isinstance(body, RoomCreate):
        for user in map(directory.owner_of, direct_handles(body.name)):
            if user is not None and user.user != directory.user_of(record.device):
                return user.user, "owner"
    return None


class RoomState:
    """The state after the records applied so far.

    `archived` is the sequence of the record that archived the room, or 0.
    """

    def __init__(self, bus: str, room: str) -> None:
        self.bus = bus
        self.id = room
        self.name = ""
        self.level = 1
        self._level_raised_by = ""  # a handle
        self.history: History = "shared"
        self.encrypted_topic: RoomTopic | None = None
        self.retention = UNLIMITED_RETENTION
        self.retentions: list[RoomRetention] = []  # all past policies: any of them may explain deleted frames
        self.roles: dict[str, RoomRole] = {}
        """The members. Invitees are not among them, so every check of a role excludes them."""
        self.invitations: dict[str, PendingMember] = {}
        self.added_at: dict[str, int] = {}  # Unix time at which each user last became a member
        self.epochs: dict[int, EpochState] = {}
        self.deletions = Deletions()
        self.declarations: dict[str, tuple[Declaration, ...]] = {}  # by `queue_digest`, oldest first
        self.directory_sequence = 0  # of the directory head that the last record references
        self.created = 0  # Unix seconds
        self.archived = 0
        self._heads = LogHeads()
        self._holders: set[str] = set()
        # Per user, the sequences at which they alternately gained and lost the current key. A set of holders per epoch
        # would need memory proportional to members times epochs.
        self._key_intervals: dict[str, list[int]] = {}
        self._departed_holders: set[str] = set()  # members who left and still have the current key
        self._departure_intervals: list[int] = []  # sequences at which `_departed_holders` became non-empty or empty
        self._role_changes: dict[str, list[tuple[int, RoomRole | None]]] = {}
        self._write_ended_at: dict[str, int] = {}  # Unix time at which each former writer lost write access
        self._archived_at: int | None = None  # Unix seconds

    @property
    def head(self) -> Head:
        """The log's current head."""
        return self._heads.last

    @property
    def is_direct(self) -> bool:
        """Whether this is a direct room, which only the two users in its name can ever be in."""
        return bool(direct_handles(self.name))

    def check_supported(self) -> None:
        """Raise `UpgradeRequiredError` if this version cannot follow the log beyond its head."""
        require_supported(self.level, self._level_raised_by, f"the room {self.name!r}", room=self.id, name=self.name)

    def open_invitations(self, directory: DirectoryState, sequence: int | None = None) -> dict[str, PendingMember]:
        """Return the invitations whose inviter is active after directory record `sequence`, by default the last."""
        sequence = sequence or directory.head.sequence
        return {user: item for user, item in self.invitations.items() if directory.active_at(item.inviter, sequence)}

    def participants(self, directory: DirectoryState, sequence: int | None = None) -> set[str]:
        """Return the members and the users in `open_invitations`, including revoked ones."""
        return self.roles.keys() | self.open_invitations(directory, sequence).keys()

    def key_recipients(self, directory: DirectoryState, sequence: int | None = None) -> set[str]:
        """Return the active `participants`. Invitees get each key, so that accepting needs no owner online."""
        sequence = sequence or directory.head.sequence
        return {user for user in self.participants(directory, sequence) if directory.active_at(user, sequence)}

    def head_at(self, sequence: int) -> Head | None:
        """Return the head after record `sequence`, or None if there is no such record."""
        return self._heads.at(sequence)

    def role_at(self, user: str, sequence: int) -> RoomRole | None:
        """Return the role of `user` after record `sequence`, ignoring revocations in the directory."""
        changes = self._role_changes.get(user, [])
        index = bisect_right(changes, sequence, key=lambda change: change[0])
        return changes[index - 1][1] if index else None

    @property
    def changed_roles(self) -> dict[str, RoomRole | None]:
        """The current role of each user whose role has changed, or None for a former member."""
        roles = {user: changes[-1][1] for user, changes in self._role_changes.items() if len(changes) > 1}
        return roles | {user: item.role for user, item in self.invitations.items() if user in roles}

    def departure_sequence(self, user: str) -> int:
        """Return the sequence at which `user` left, was removed or was invited, or 0 for a member or a stranger."""
        sequence, role = self._role_changes.get(user, [(0, None)])[-1]
        return sequence if role is None else 0

    def is_former_member(self, user: str) -> bool:
        """Return whether `user` appears in the log but is not a member now, which includes invitees."""
        return self.departure_sequence(user) > 0

    def leaver_held_key(self, sequence: int) -> bool:
        """Return whether, after record `sequence`, a member who had left still held the current key."""
        return bisect_right(self._departure_intervals, sequence) % 2 == 1

    def could_write(self, user: str, sequence: int) -> bool:
        """Return whether `user` had write access after record `sequence`, ignoring revocations in the directory."""
        was_open = not self.archived or sequence < self.archived
        return was_open and self.role_at(user, sequence) in WRITERS

    def has_had_write_access(self, user: str) -> bool:
        """Return whether `user` is a writer, or was a writer before the room was archived."""
        return self.roles.get(user) in WRITERS or user in self._write_ended_at

    def write_access_ended_at(self, user: str) -> int | None:
        """Return the timestamp of the record that ended the write access of `user`, or None."""
        return self._write_ended_at.get(user, self._archived_at)

    def epoch_at(self, sequence: int) -> int:
        """Return the number of the epoch that was current after record `sequence`."""
        return bisect_right(
            range(1, len(self.epochs) + 1), sequence, key=lambda number: self.epochs[number].start_sequence
        )

    @property
    def epoch(self) -> EpochState:
        """The current epoch. The room must have at least one record."""
        return self.epochs[len(self.epochs)]

    def has_key(self, user: str, number: int) -> bool:
        """Return whether the key of epoch `number` was sealed to `user`."""
        next_epoch = self.epochs.get(number + 1)
        last = next_epoch.start_sequence - 1 if next_epoch else self.head.sequence
        return number <= len(self.epochs) and self._held_key_at(user, last)

    def _held_key_at(self, user: str, sequence: int) -> bool:
        return bisect_right(self._key_intervals.get(user, ()), sequence) % 2 == 1

    def holder_has_rekeyed(self, directory: DirectoryState, sequence: int, directory_sequence: int) -> bool:
        """Return whether, at these heads, the current key was sealed to a user key that a revoked device knows."""
        if not directory.rekeyed:
            return False
        since = self.epochs[self.epoch_at(sequence)].directory_sequence
        return any(
            self._held_key_at(user, sequence) and directory.rekeyed_between(user, since, directory_sequence)
            for user in directory.rekeyed
        )

    def sealed_by(self, user: str) -> str | None:
        """Return who sealed the current key to `user`, or None if they were added after the epoch started."""
        intervals = self._key_intervals.get(user)
        return self.epoch.signer if intervals and intervals[-1] <= self.epoch.start_sequence else None

    def holders(self, number: int | None = None) -> Set[str]:
        """Return the users who hold the key of epoch `number`, by default the current one."""
        return self._holders if number is None else {user for user in self._key_intervals if self.has_key(user, number)}

    def past_hosts(self, directory: DirectoryState) -> dict[str, tuple[str, ...]]:
        """Return, by user, the origins of the hosts that could open a key that the user has been given."""
        origins = {}
        for user, intervals in self._key_intervals.items():
            hosts = directory.users[user].hosts
            if not hosts:
                continue
            # A user who has already left a host is added with a new epoch, whose key the host cannot open.
            first_epoch = self.epochs[self.epoch_at(intervals[0])]
            readers = [host for host in hosts if host.left is None or first_epoch.directory_sequence < host.left]
            if readers:
                origins[user] = list_origins(readers)
        return origins

    def holder_revocations(self, directory: DirectoryState) -> list[tuple[int, int | None]]:
        """List the points in the room's log at which a revoked user or device gained or lost the current key.

        Returns:
            Ordered `(room sequence, directory sequence)` pairs. The second value is the earliest record that revoked a
                holder of the key that was current from that point, or replaced a user key that it was sealed to. It is
                None if there is no such record.
        """
        intervals = self._key_intervals
        end = self.head.sequence + 1
        # Each exposure has a user, the directory sequence that revoked the user or replaced their user key, and the
        # room sequence from which that change no longer exposes the room key.
        exposures = [
            (user, revoked, end)
            for user in intervals.keys() & directory.revoked.keys()
            if (revoked := directory.users[user].revoked)
        ] + [
            (user, key.sequence, self._first_epoch_start_since(key.sequence))
            for user in intervals.keys() & directory.rekeyed
            for key in directory.user_keys[user][1:]
        ]
        spans = sorted(
            (revoked, since, min(until, limit))
            for user, revoked, limit in exposures
            for since, until in zip_longest(intervals[user][::2], intervals[user][1::2], fillvalue=end)
            if since < limit
        )
        boundaries = sorted({record for _, *span in spans for record in span})
        first_revocation: dict[int, int | None] = dict.fromkeys(boundaries)
        # Spans are sorted by revocation, so the first to cover a boundary is the earliest. Later ones must skip it.
        for revoked, since, until in spans:
            covered = slice(bisect_left(boundaries, since), bisect_left(boundaries, until))
            first_revocation |= dict.fromkeys(boundaries[covered], revoked)
            del boundaries[covered]
        return list(first_revocation.items())

    def _first_epoch_start_since(self, directory_sequence: int) -> int:
        """Return where the first epoch that knows this directory record starts, or else the next room sequence."""
        numbers = range(1, len(self.epochs) + 1)
        index = bisect_left(numbers, directory_sequence, key=lambda number: self.epochs[number].directory_sequence)
        return self.epochs[numbers[index]].start_sequence if index < len(numbers) else self.head.sequence + 1

    def epoch_ref(self, number: int) -> EpochRef:
        """Return the identifier that the key of epoch `number` is bound to."""
        return EpochRef(self.bus, self.id, number)

    def members(self, directory: DirectoryState) -> dict[str, RoomRole]:
        """Return the roles of the members who have not been revoked."""
        return {user: role for user, role in self.roles.items() if directory.is_active(user)}

    def role(self, user: str, directory: DirectoryState) -> RoomRole | None:
        """Return the current role of `user`, or None if they are not a member or have been revoked."""
        return self.roles.get(user) if directory.is_active(user) else None

    def may_write(self, user: str, directory: DirectoryState) -> bool:
        """Return whether `user` currently has write access."""
        return not self.archived and self.role(user, directory) in WRITERS

    def may_declare_workers(self, user: str, digest: str, directory: DirectoryState, sequence: int) -> bool:
        """Return whether a writer may name a queue's workers: as an owner or a worker, or if no worker can write.

        `sequence` is the directory's record at which the workers must be active.
        """
        earlier = self.declarations.get(digest)
        entries = map(directory.owner_of, earlier[-1].listed.workers if earlier else ())
        users = {entry.user for entry in entries if entry and directory.active_at(entry.user, sequence)}
        workers = {worker for worker in users if self.roles.get(worker) in WRITERS}
        return not workers or user in workers or self._is_group_owner(user)

    def _is_group_owner(self, user: str) -> bool:
        return self.roles.get(user) == "owner" and not self.is_direct  # anyone can start a direct room

    def rotation_due(self, directory: DirectoryState) -> bool:
        """Return whether a former member or revoked device has the current key, which must then be rotated."""
        return (
            bool(self._departed_holders)
            or not directory.revoked.keys().isdisjoint(self._holders)
            or any(item.inviter in directory.revoked for item in self.invitations.values())
            or self.holder_has_rekeyed(directory, self.head.sequence, directory.head.sequence)
        )

    def needs_consent(self, record: Record, directory: DirectoryState) -> bool:
        """Return whether `record` only invites a user, because its signer was not an admin."""
        signer = directory.user_of(record.device)
        sequence = record.directory.sequence if record.directory else 0
        return added_member(record, directory) is not None and not directory.admin_at(signer, sequence)

    def recipients(self, record: Record, directory: DirectoryState) -> frozenset[str]:
        """Return exactly the users who must get a sealed key with `record`, which has passed `check`."""
        body = record.body
        if isinstance(body, RoomCreate):
            signer = directory.user_of(record.device)
            added = added_member(record, directory)
            return frozenset({signer, added[0]} if added else {signer})
        if isinstance(body, RoomAdd) and body.epoch is None:
            return frozenset({body.user})
        if getattr(body, "epoch", None) is None:
            return frozenset()
        members = self.key_recipients(directory, record.directory.sequence if record.directory else None)
        if isinstance(body, RoomAdd):
            members.add(body.user)
        elif isinstance(body, RoomRemove):
            members.discard(body.user)
        return frozenset(members)
