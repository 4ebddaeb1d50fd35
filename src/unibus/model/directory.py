"""The directory: who is on the bus, as a pure function of its log. The daemon and every client run this same code.

The rules (`directory_rules`): the first record creates the bus and its first admin. Only active admins admit, invite
and revoke others and change roles; users can revoke and rename themselves. Whoever was invited signs the record by
which they join. An identity is admitted once only, a handle belongs to one active user, and one admin always remains.
A handle that somebody else had is given by admins alone: old messages are shown under it, and people go by it.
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
    UserRename,
    UserRevoke,
    UserRole,
)
from unibus.model.directory_rules import check_directory
from unibus.model.directory_state import DirectoryState, Invite, User
from unibus.model.records import DIRECTORY, Record, chain

__all__ = ["Directory", "Invite", "User", "reduce_directory"]


class Directory(DirectoryState):
    """The state, with `check`, which tells whether a record may follow, and `apply`, which adds it."""

    def check(self, record: Record) -> None:
        """Return if `record` may follow.

        Raises WrongBusError, HeadConflictError (not the next record), UnknownUserError, Forbidden (the signer), ConstraintError (the rules),
        InviteUnknownError, InviteUsedError, InviteRevokedError, InviteExpiredError.
        """
        chain(record, self.bus, DIRECTORY, self.head)
        if record.directory is not None:
            raise MalformedRecordError("a directory record names no directory head")
        check_directory(self, record)

    def apply(self, record: Record) -> None:
        """Add a record that has passed `check`."""
        match record.body:
            case BusCreate() as body:
                self.bus = record.head.hash
                self._admit(record.newcomer, body.handle, "admin", record.sequence)
            case UserAdmit() as body:
                self._admit(record.newcomer, body.handle, body.role, record.sequence)
            case UserJoin() as body:
                invite = self.invites[body.invite]
                self._admit(record.newcomer, body.handle, invite.role, record.sequence)
                self.invites[body.invite] = replace(invite, used=record.signer)
            case UserRevoke(user=user):
                self.users[user] = replace(self.users[user], revoked=record.sequence)
                self.last_revocation, self.revoked[user] = record.sequence, record.at
                self._end_invites_of(user)
            case UserRole(user=user, role=role):
                self.users[user] = replace(self.users[user], role=role)
                self._end_invites_of(user)
            case UserRename(user=user, handle=handle):
                self._handles[handle] = user
                self.users[user] = replace(self.users[user], handle=handle)
            case InviteCreate() as body:
                self.invites[body.invite] = Invite(
                    body.invite, body.role, body.expires, body.handle, inviter=record.signer, made=record.at
                )
            case InviteWithdraw(invite=key):
                self.invites[key] = replace(self.invites[key], withdrawn=True)
        if self.is_admin(record.signer):
            self.latest = max(self.latest, record.at)
        self._heads.append(record.head)

    def _end_invites_of(self, user: str) -> None:
        """Withdraw the invites of `user`, whose role changes or ends. This is final, also for who is an admin again."""
        made = {key: invite for key, invite in self.invites.items() if invite.inviter == user}
        self.invites |= {key: replace(invite, withdrawn=True) for key, invite in made.items()}

    def _admit(self, card: PublicKeyBundle, handle: str, role: Role, sequence: int) -> None:
        self.users[card.user] = User(card.user, handle, role, card.sealing, sequence)
        self._handles[handle] = card.user


def reduce_directory(records: Iterable[Record]) -> Directory:
    """The directory after a whole log. Raises as `Directory.check` for the first record that is not allowed."""
    directory = Directory()
    for record in records:
        directory.check(record)
        directory.apply(record)
    return directory
