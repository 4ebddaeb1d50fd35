"""Derives a room's members and key epochs by checking and applying the records of its log.

The first record creates the room and makes its signer the owner. Only owners add and remove members, change roles
and archive. Any member may leave, and any writer may start an epoch. One owner always remains; if all owners are
revoked from the bus, a member may take over.

An owner who is not an admin can only invite. The invitee gets sealed keys but has no role until they accept, and the
invitation is void once its inviter is revoked.

Each record references the newest directory head its signer knew, and the signing device must be active there. These
references never go backwards, so once one includes a revocation, the revoked user can sign nothing more in the room. An
epoch's key is sealed to exactly the members who are active at that head. Every removal starts an epoch, and with
`since-join` history so does every addition. An epoch uses each member's user key as of the directory head
of its first record.
"""

from collections.abc import Mapping

from unibus._errors import LogForkedError, MalformedRecordError
from unibus.crypto.encoding import unb64u
from unibus.crypto.heads import Head
from unibus.errors import ConstraintError, UnknownUserError
from unibus.model.bodies import (
    Epoch,
    LogNote,
    LogUpgrade,
    RoomAccept,
    RoomArchive,
    RoomCreate,
    RoomDelete,
    RoomLeave,
    RoomRemove,
    RoomRetention,
    RoomRole,
    RoomSetRole,
    RoomTopic,
)
from unibus.model.directory import Directory
from unibus.model.records import Record, check_chain, room_log
from unibus.model.room.queues import Declaration, read_workers_note
from unibus.model.room.rules import check_room_record
from unibus.model.room.state import WRITERS, EpochState, PendingMember, RoomState, added_member

__all__ = ["WRITERS", "EpochState", "VerifiedRoom", "check_recipients"]


class VerifiedRoom(RoomState):
    """Room state that advances by checking and applying records."""

    def check(self, record: Record, directory: Directory) -> None:
        """Check that `record` is a valid next record, without changing the state.

        Raises:
            UpgradeRequiredError: The log's level is too high for this version.
            MalformedRecordError: It is not a record of this room.
            WrongBusError: It was signed for another bus.
            HeadConflictError: It does not extend the current head.
            LogForkedError: It references a head that is not in `directory`.
            UnknownUserError: The signer was not an active user.
            ForbiddenError: The signer lacks permission.
            ConstraintError: It violates a room rule.
        """
        self.check_supported()
        directory_head = self._check_position(record, directory)
        check_room_record(self, record, directory, directory_head)

    def _check_position(self, record: Record, directory: Directory) -> Head:
        check_chain(record, self.bus, room_log(self.id), self.head)
        directory_head = record.directory
        if directory_head is None:
            raise MalformedRecordError("a room record must reference a directory head")
        if directory.head_at(directory_head.sequence) != directory_head:
            raise LogForkedError("this record references a directory head that is not in the known directory")
        if directory_head.sequence < self.directory_sequence:
            raise ConstraintError("a room record cannot reference an older directory head than its predecessor")
        if directory.active_user_of(record.device, directory_head.sequence) is None:
            raise UnknownUserError("the signer of this record was not on the bus")
        return directory_head

    def apply(self, record: Record, directory: Directory) -> None:
        """Apply a record that has passed `check`."""
        body = record.body
        sequence = record.sequence
        signer = directory.user_of(record.device)
        recipients = self.recipients(record, directory)
        self._drop_void_invitations(record, directory)
        match body:
            case RoomCreate():
                self.name = body.name
                self.history = body.history
                self.created = record.at
                self._set_role(signer, "owner", record)
            case RoomAccept():
                self._set_role(signer, self.invitations[signer].role, record)
            case RoomSetRole(user=user, role=role):
                self._set_role(user, role, record)
            case RoomRemove(user=user):
                self._set_role(user, None, record)
            case RoomLeave(successor=successor):
                self._leave(record, signer, successor)
            case LogNote():
                self._declare_workers(record, body, signer, directory)
            case LogUpgrade(level=level):
                self.level = level
                self._level_raised_by = directory.handle_of(signer)
            case _:
                self._apply_setting(record)
        if added := added_member(record, directory):
            self._add(record, *added, directory)
        self.directory_sequence = record.directory.sequence if record.directory else self.directory_sequence
        self._update_key_holders(getattr(body, "epoch", None), recipients, sequence, signer)
        self._heads.append(record.head)

    def _declare_workers(self, record: Record, note: LogNote, signer: str, directory: Directory) -> None:
        content = read_workers_note(note)
        if content is None or record.directory is None:
            return
        digest, listed = content
        if self.may_declare_workers(signer, digest, directory, record.directory.sequence):
            declaration = Declaration(directory.handle_of(signer), self._is_group_owner(signer), listed)
            self.declarations[digest] = (*self.declarations.get(digest, ()), declaration)

    def _add(self, record: Record, user: str, role: RoomRole, directory: Directory) -> None:
        if self.needs_consent(record, directory):
            self._set_role(user, None, record)
            self.invitations[user] = PendingMember(role, directory.user_of(record.device), record.sequence)
        else:
            self._set_role(user, role, record)

    def _leave(self, record: Record, signer: str, successor: str | None) -> None:
        self._set_role(signer, None, record)
        self._departed_holders.add(signer)
        if successor is not None:
            self._set_role(successor, "owner", record)

    def _apply_setting(self, record: Record) -> None:
        """Apply a record that does not change the members."""
        match record.body:
            case RoomRetention() as body:
                self.retention = body
                self.retentions.append(body)
            case RoomDelete() as body:
                self.deletions.add(body, record.device)
            case RoomTopic() as body:
                self.encrypted_topic = body
            case RoomArchive():
                self.archived = record.sequence
                self._archived_at = record.at

    def _drop_void_invitations(self, record: Record, directory: Directory) -> None:
        if record.directory and record.directory.sequence > self.directory_sequence:
            for user in self.invitations.keys() - self.open_invitations(directory, record.directory.sequence).keys():
                self._set_role(user, None, record)
                self._departed_holders |= {user} & self._holders  # a revoked invitee got no later keys

    def _update_key_holders(self, epoch: Epoch | None, recipients: frozenset[str], sequence: int, signer: str) -> None:
        new_holders = recipients - self._holders
        if epoch is None:
            self._holders |= recipients
            self._departed_holders -= recipients
        else:
            self._start_epoch(epoch, recipients, sequence, signer)
        # `_departure_intervals` has an odd length exactly while a former member holds the key.
        if bool(self._departed_holders) != len(self._departure_intervals) % 2:
            self._departure_intervals.append(sequence)
        for user in new_holders:
            self._key_intervals.setdefault(user, []).append(sequence)

    def _start_epoch(self, epoch: Epoch, recipients: frozenset[str], sequence: int, signer: str) -> None:
        self.epochs[epoch.number] = EpochState(
            number=epoch.number,
            commitment=unb64u(epoch.commitment),
            previous=unb64u(epoch.previous) if epoch.previous else None,
            start_sequence=sequence,
            directory_sequence=self.directory_sequence,
            signer=signer,
        )
        for user in self._holders - recipients:
            self._key_intervals[user].append(sequence)
        self._holders = set(recipients)
        self._departed_holders.clear()

    def _set_role(self, user: str, role: RoomRole | None, record: Record) -> None:
        self.invitations.pop(user, None)
        if role is not None and user not in self.roles:
            self.added_at[user] = record.at
        if role in WRITERS and not self.archived:
            self._write_ended_at.pop(user, None)
        elif self.roles.get(user) in WRITERS and not self.archived:
            self._write_ended_at[user] = record.at
        if role is None:
            self.roles.pop(user, None)
        else:
            self.roles[user] = role
        self._role_changes.setdefault(user, []).append((record.sequence, role))


def check_recipients(room: VerifiedRoom, record: Record, sealed: Mapping[str, bytes], directory: Directory) -> None:
    """Check that `sealed` has a key for exactly the record's recipients.

    Raises:
        ConstraintError: A recipient is missing or unexpected.
    """
    expected = room.recipients(record, directory)
    if set(sealed) != expected:
        mismatched = sorted(set(sealed) ^ expected)
        raise ConstraintError(
            f"sealed keys are missing or unexpected for: {', '.join(map(directory.handle_of, mismatched))}"
        )
