"""Derives the bus's users and invites by checking and applying the records of the directory, the log of users.

The first record creates the bus and its first admin. Only active admins add, invite and revoke others or change roles;
users may revoke themselves. An invitee signs their own join record. An identity can be added only once, a
handle belongs to one user forever, an invite reserves its handle, and one admin always remains.
"""

from collections.abc import Iterable
from dataclasses import replace

from unibus.crypto.identity import PublicKeyBundle
from unibus.errors import MalformedRecordError
from unibus.model.bodies import (
    BusCreate,
    InviteCreate,
    InviteWithdraw,
    Role,
    UserAdmit,
    UserJoin,
    UserRevoke,
    UserRole,
)
from unibus.model.directory.rules import check_directory_record
from unibus.model.directory.state import DirectoryState, Invite, User
from unibus.model.records import DIRECTORY, Record, check_chain

__all__ = ["Directory", "Invite", "User", "reduce_directory"]


class Directory(DirectoryState):
    """Directory state that advances by checking and applying records."""

    def check(self, record: Record) -> None:
        """Check that `record` is a valid next record, without changing the state.

        Raises:
            MalformedRecordError: It is not a directory record.
            WrongBusError: It was signed for another bus.
            HeadConflictError: It does not extend the current head.
            UnknownUserError: The signer is not an active user.
            ForbiddenError: The signer lacks permission.
            ConstraintError: It violates a directory rule.
            UnibusError: It refers to an unusable invite; see `get_usable_invite`.
        """
        check_chain(record, self.bus, DIRECTORY, self.head)
        if record.directory is not None:
            raise MalformedRecordError("a directory record must not reference a directory head")
        check_directory_record(self, record)

    def apply(self, record: Record) -> None:
        """Apply a record that has passed `check`."""
        match record.body:
            case BusCreate() as body:
                self.bus = record.head.hash
                self._add_user(record.new_user, body.handle, "admin", record.sequence)
            case UserAdmit() as body:
                self._withdraw_reservation(body.handle)
                self._add_user(record.new_user, body.handle, body.role, record.sequence)
            case UserJoin() as body:
                invite = self.invites[body.invite]
                self._add_user(record.new_user, body.handle, invite.role, record.sequence)
                self.invites[body.invite] = replace(invite, used_by=record.signer)
            case UserRevoke(user=user):
                self.users[user] = replace(self.users[user], revoked=record.sequence)
                self.last_revocation, self.revoked[user] = record.sequence, record.at
                self.changed_roles[user] = None
                self._withdraw_invites_by(user)
            case UserRole(user=user, role=role):
                self.users[user] = replace(self.users[user], role=role)
                self.changed_roles[user] = role
                self._admin_intervals.setdefault(user, []).append(record.sequence)
                self.last_demotion = self.last_demotion if role == "admin" else record.sequence
                self._withdraw_invites_by(user)
            case InviteCreate() as body:
                if body.handle is not None:
                    self._withdraw_reservation(body.handle)
                    self._reservations[body.handle] = body.invite
                self.invites[body.invite] = Invite(
                    body.invite, body.role, body.expires, body.handle, inviter=record.signer, created_at=record.at
                )
            case InviteWithdraw(invite=key):
                self.invites[key] = replace(self.invites[key], withdrawn=True)
        if self.is_admin(record.signer):
            self.latest_admin_time = max(self.latest_admin_time, record.at)
        self._heads.append(record.head)

    def _withdraw_invites_by(self, user: str) -> None:
        """Withdraw the invites created by `user`. They stay withdrawn even if the user becomes an admin again."""
        invites = {key: invite for key, invite in self.invites.items() if invite.inviter == user}
        self.invites |= {key: replace(invite, withdrawn=True) for key, invite in invites.items()}

    def _withdraw_reservation(self, handle: str) -> None:
        if invite := self.reservation(handle):
            self.invites[invite.invite] = replace(invite, withdrawn=True)

    def _add_user(self, card: PublicKeyBundle, handle: str, role: Role, sequence: int) -> None:
        self.users[card.user] = User(card.user, handle, role, card.sealing, sequence)
        if role == "admin":
            self._admin_intervals[card.user] = [sequence]
        self._handles[handle] = card.user


def reduce_directory(records: Iterable[Record]) -> Directory:
    """Build the directory from a complete log, running `Directory.check` on every record."""
    directory = Directory()
    for record in records:
        directory.check(record)
        directory.apply(record)
    return directory
