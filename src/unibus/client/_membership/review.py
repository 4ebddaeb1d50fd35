"""Selects and describes the records to review after a theft. Nothing here does I/O.

The thief chooses each record's date, within the five minutes that an honest node allows. So a date only decides where
the review of a log begins, and everything after that is selected by position.

Later changes to a room's members are listed whoever signed them. Otherwise the thief could add an intermediary, who
then adds an accomplice unnoticed. Commands name rooms by id, because the thief chooses names.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence, Set
from dataclasses import dataclass, replace
from datetime import datetime
from math import ceil

from unibus._util.durations import UNIT_SECONDS
from unibus.client.messages import from_unix_ms
from unibus.crypto.nkeys import DeviceId
from unibus.model import bodies
from unibus.model.directory.state import DirectoryState
from unibus.model.names import display_name
from unibus.model.records import Record
from unibus.model.room.state import UNLIMITED_RETENTION, RoomState

DATE_MARGIN = 600  # seconds: five minutes each for the thief's date and for the user's clock
_SIZE_UNITS = {"g": 2**30, "m": 2**20, "k": 2**10, "": 1}
_GRANTS = frozenset({"user.admit", "user.join", "user.role", "room.add", "room.role"})
_BUS_CHANGES = frozenset({"user.admit", "user.join", "user.role", "user.revoke", "user.lock"})
_ROOM_CHANGES = frozenset(
    {"room.add", "room.accept", "room.remove", "room.leave", "room.role", "room.retention", "room.archive"}
)
_TEXTS = {
    "bus.create": "created the bus",
    "user.admit": "added {user} to the bus as {role}",
    "user.join": "invited {user}, who joined the bus",
    "user.role": "made {user} {role}",
    "user.revoke": "revoked {user}",
    "user.lock": "locked {user} (devices: {devices})",
    "user.rekey": "replaced the user key",
    "invite.create": "created an invite for a new {role}",
    "invite.withdraw": "withdrew an invite",
    "device.add": "added the device {name}",
    "device.revoke": "revoked {devices}",
    "recovery.replace": "replaced the recovery code",
    "room.create": "created the room",
    "room.add": "added {user} as {role}",
    "room.accept": "accepted an invitation",
    "room.remove": "removed {user}",
    "room.leave": "left the room",
    "room.role": "made {user} {role}",
    "room.rotate": "rotated the key",
    "room.delete": "deleted a message",
    "room.topic": "changed the topic",
    "room.archive": "archived the room",
    "log.note": "added a note",
    "log.upgrade": "raised the log's protocol level",
}


@dataclass(frozen=True, slots=True)
class Change:
    """One line of a review: a record, or the last of several that repeat the same change.

    Attributes:
        at: When the record was signed, by the signer's clock.
        type: The record's type, such as "room.add".
        by: The signer, as `handle/device`. For "user.join", whoever signed the invite.
        text: A description of the change.
        count: The number of records.
        undo: The commands that undo the change, in order. Empty if the change cannot be undone, or is no longer in
            effect.
        needs_owner: This user cannot run `undo`, and must ask an owner of the room.
        can_leave: The user is in this room because of the change, and `undo` only leaves the room.
        room: The room's name, which a thief may have chosen, or None for the directory.
        room_id: The room's id, or None.
    """

    at: datetime
    type: str
    by: str
    text: str
    count: int
    undo: tuple[str, ...] = ()
    needs_owner: bool = False
    can_leave: bool = False
    room: str | None = None
    room_id: str | None = None


@dataclass(frozen=True, slots=True)
class Reviewer:
    """Reviews logs for the user of `device`. A thief may have had the devices `suspects` since Unix time `since`."""

    directory: DirectoryState
    device: DeviceId
    suspects: Set[DeviceId]
    since: float = 0

    @property
    def user(self) -> str:
        """The user who reads the review."""
        return self.directory.user_of(self.device)

    @property
    def is_own(self) -> bool:
        """Whether the suspects are the user's own devices. For another user, only grants of access are reviewed."""
        return any(self.directory.user_of(device) == self.user for device in self.suspects)

    def with_added_devices(self, records: Iterable[Record]) -> Reviewer:
        """Return a reviewer that also suspects the devices and recovery keys that suspects added, even indirectly."""
        suspects = set(self.suspects)
        started = False
        for record in records:
            if record.device in suspects:
                started |= self._is_recent(record)
                if started and isinstance(record.body, bodies.DeviceAdd | bodies.RecoveryReplace):
                    suspects |= {record.new_device.device} - {self.device}
        return replace(self, suspects=suspects)

    def select_directory(self, records: Iterable[Record]) -> list[Record]:
        """Return the suspects' directory records, starting at their first recent record.

        Once a suspect has added or changed a user, all later changes to users are returned too, whoever signed them.
        """
        users = {self.directory.user_of(device) for device in self.suspects}
        codes = {device.id for user in users for device in self.directory.devices_of(user) if device.is_recovery}
        selected: list[Record] = []
        users_changed = False
        for record in records:
            # A join is also suspect if the recovery code signed its invite, because the invite's token may have been on
            # the stolen device.
            signer = self._signer(record)
            is_suspect = signer in self.suspects or (record.type == "user.join" and signer in codes)
            if record.type in {"device.add", "device.request"} and record.new_device.device == signer:
                continue  # a device only presents its own card
            is_user_change = record.type in _BUS_CHANGES
            if (is_suspect and (selected or self._is_recent(record))) or (users_changed and is_user_change):
                selected.append(record)
                users_changed |= is_user_change
        return selected

    def select_room(self, records: Iterable[Record], *, is_namesake: bool = False) -> list[Record]:
        """Return the suspects' records from their first recent one on, and everyone's later changes to the members.

        `is_namesake` means that the user has left another room of the same name. An admin can add the user to such a
        replacement without consent, so a recent record about the user starts the review too.
        """
        selected: list[Record] = []
        for record in records:
            is_suspect = record.device in self.suspects
            if selected:
                selected += [record] if is_suspect or record.type in _ROOM_CHANGES else []
            elif self._is_recent(record) and (is_suspect or (is_namesake and self._subject(record) == self.user)):
                selected.append(record)
        return selected

    def describe_directory(self, selected: Sequence[Record]) -> list[Change]:
        """Summarize selected directory records, newest first."""
        return self._summarize(selected, lambda record, change: replace(change, undo=self._undo_on_bus(record)))

    def describe_room(self, room: RoomState, records: Sequence[Record], selected: Sequence[Record]) -> list[Change]:
        """Summarize the `selected` records, newest first. `records` is the room's whole log."""
        name = display_name(room.name, self.directory.handle_of(self.user))

        def add_undo(record: Record, change: Change) -> Change:
            if self._subject(record) == self.user in room.roles and not room.role_at(self.user, record.sequence - 1):
                undo = self._leave_commands(room, record)
                return replace(change, undo=undo, can_leave=len(undo) == 1 and record.type != "room.create")
            undo = self._undo_in_room(room, records, record)
            undo = tuple(command for command in undo if not room.archived or command.startswith("unibus room remove"))
            return replace(change, undo=undo, needs_owner=bool(undo) and room.roles.get(self.user) != "owner")

        return [replace(change, room=name, room_id=room.id) for change in self._summarize(selected, add_undo)]

    def _is_recent(self, record: Record) -> bool:
        return record.at >= self.since - DATE_MARGIN

    def _signer(self, record: Record) -> DeviceId:
        body = record.body
        return self.directory.invites[body.invite].device if isinstance(body, bodies.UserJoin) else record.device

    def _subject(self, record: Record) -> str:
        """Return the user or device that a record changes, or else its type."""
        match record.body:
            case bodies.UserAdmit() | bodies.UserJoin():
                return record.new_user.user
            case bodies.DeviceAdd():
                return record.new_device.device.nkey
            case bodies.RoomCreate() | bodies.RoomAccept() | bodies.RoomLeave():
                return self.directory.user_of(record.device)
        return getattr(record.body, "user", record.type)

    def _summarize(self, selected: Sequence[Record], add_undo: Callable[[Record, Change], Change]) -> list[Change]:
        """Describe the records, merging repeats so that a thief cannot bury a change among many others."""
        selected = [part for record in selected for part in self._split(record)]
        if not self.is_own:
            grants = (record for record in selected if record.type in _GRANTS and self._subject(record) != self.user)
            selected = [record for record in grants if self._signer(record) in self.suspects]
        latest = {self._group_key(record): record for record in selected}
        counts = Counter(map(self._group_key, selected))
        to_undo = {self._group_key(record): record for record in self._find_records_to_undo(selected)}
        changes = []
        for key, record in sorted(latest.items(), key=lambda item: -item[1].sequence):
            device = self.directory.devices[self._signer(record)]
            by = f"{self.directory.handle_of(device.user)}/{device.name}"
            change = Change(from_unix_ms(record.at * 1000), record.type, by, self._text(record), counts[key])
            changes.append(add_undo(to_undo[key], change) if key in to_undo else change)
        return changes if self.is_own else [change for change in changes if change.undo]

    def _split(self, record: Record) -> list[Record]:
        """Split a departure that names a successor in two, so that the promotion gets its own line and undo command."""
        if isinstance(record.body, bodies.RoomLeave) and (user := record.body.successor) and user != self.user:
            return [record, record._replace(type="room.role", body=bodies.RoomSetRole(user=user, role="owner"))]
        return [record]

    def _group_key(self, record: Record) -> object:
        role = getattr(record.body, "role", None)
        return self._signer(record), record.type, self._subject(record), role, self._revoked_names(record)

    def _revoked_names(self, record: Record) -> str:
        """Return the names of the devices that a record revokes. A user's device names are never reused."""
        keys = record.body.devices if isinstance(record.body, bodies.DeviceRevoke | bodies.UserLock) else ()
        return ", ".join(self.directory.devices[DeviceId(key)].name for key in keys)

    def _find_records_to_undo(self, selected: Sequence[Record]) -> list[Record]:
        """Return the records that get undo commands: normally the first record about each subject.

        If no suspect signed that record, a suspect's first promotion of the subject is returned too. A suspect's later
        removal or demotion is not, because undoing it would restore the access that an intermediary had granted.
        """
        to_undo: dict[str, dict[bool, Record]] = {}
        for record in selected:
            signer = self._signer(record)
            subject = self._subject(record)
            is_suspect = signer in self.suspects or record.type == "user.join"
            if not is_suspect and (self.directory.user_of(signer) == self.user or record.type == "room.leave"):
                to_undo.pop(subject, None)  # the user has decided, or a member has left of their own accord
            elif subject not in to_undo or record.type == ("room.accept" if subject == self.user else "room.add"):
                to_undo[subject] = {is_suspect: record}
            elif is_suspect and subject != self.user and getattr(record.body, "role", None) in {"owner", "admin"}:
                to_undo[subject].setdefault(is_suspect, record)
        return [record for records in to_undo.values() for record in records.values()]

    def _text(self, record: Record) -> str:
        match record.body:
            case bodies.DeviceAdd(name=None):
                return "created a recovery code"
            case bodies.RoomRetention() as body:
                return f"set retention to {_retention_options(body)}"
        user = self.directory.handle_of(self._subject(record))
        fields = dict(record.body) | {"user": user, "devices": self._revoked_names(record)}
        return _TEXTS[record.type].format_map(fields)

    def _undo_on_bus(self, record: Record) -> tuple[str, ...]:
        """Return the command that undoes a directory record, if there is one.

        An unused invite needs no command, because revoking the device that signed the invite has withdrawn it.
        """
        if isinstance(record.body, bodies.DeviceAdd):
            device = self.directory.devices[record.new_device.device]
            is_revocable = not (device.revoked or device.is_recovery or device.id == self.device)
            return (f"unibus device revoke {device.name}",) if is_revocable else ()
        user = self.directory.users.get(self._subject(record))
        if user is None or user.revoked or user.user == self.user or record.type not in _GRANTS:
            return ()
        if record.type != "user.role":
            return (f"unibus user revoke {user.handle}",)
        role = "admin" if self.directory.admin_at(user.user, record.sequence - 1) else "member"
        return (f"unibus user role {user.handle} {role}",) if role != user.role else ()

    def _undo_in_room(self, room: RoomState, records: Sequence[Record], record: Record) -> tuple[str, ...]:
        """Return the command that restores the subject's state from before `record`, if there is one."""
        if isinstance(record.body, bodies.RoomRetention):
            earlier = (item.body for item in reversed(records[: record.sequence - 1]))
            limits = next((body for body in earlier if isinstance(body, bodies.RoomRetention)), UNLIMITED_RETENTION)
            command = f"unibus room retention {room.id} {_retention_options(limits)}"
            return (command,) if limits != room.retention else ()
        user = self._subject(record)
        before = room.role_at(user, record.sequence - 1)
        invitation = room.open_invitations(self.directory).get(user)
        now = invitation.role if invitation else room.roles.get(user)
        if before == now or not self.directory.is_active(user) or room.is_direct:
            return ()
        target = f"{room.id} {self.directory.handle_of(user)}"
        if before is None or invitation:
            return (f"unibus room remove {target}",)
        return (f"unibus room role {target} {before}" if now else f"unibus room add {target} --role {before}",)

    def _leave_commands(self, room: RoomState, record: Record) -> tuple[str, ...]:
        """Return the commands with which the user leaves a room. The last owner must archive the room first.

        Owners who were appointed after `record` do not count, because other commands of the review remove them.
        """
        owners = {user for user, role in room.members(self.directory).items() if role == "owner"}
        is_last = self.user in owners and all(room.role_at(user, record.sequence - 1) != "owner" for user in owners)
        leave = f"unibus room leave {room.id}"
        return (
            (f"unibus room archive {room.id}", leave) if is_last and not (room.archived or room.is_direct) else (leave,)
        )


def _retention_options(limits: bodies.RoomRetention) -> str:
    """Return both options of `unibus room retention`, because the command keeps a limit that is omitted."""
    age = _with_unit(limits.seconds, UNIT_SECONDS, 6) if limits.seconds else "none"
    size = _with_unit(limits.bytes, _SIZE_UNITS, 12) if limits.bytes else "none"
    return f"--age {age} --size {size}"


def _with_unit(value: int, units: Mapping[str, int], digits: int) -> str:
    """Format `value` in the largest unit that divides it exactly.

    If the number would have more than `digits` digits, round up to the largest of all units instead.
    """
    exact = (unit for unit, size in units.items() if value % size == 0 and value < size * 10**digits)
    unit = next(exact, next(iter(units)))
    return f"{ceil(value / units[unit])}{unit}"
