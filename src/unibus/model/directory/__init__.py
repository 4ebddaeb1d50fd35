"""Derives the bus's users, devices and invites by checking and applying the records of the directory.

The first record creates the bus and its first admin. Only active admins add, invite and revoke others or change roles;
users may revoke themselves. An invitee signs their own join record. An identity can be added only once, a
handle belongs to one user forever, an invite reserves its handle, and one admin always remains. Records are signed by
devices; `device_rules` says how a user gains and loses them.
"""

from collections.abc import Iterable
from dataclasses import replace
from typing import cast

from unibus._errors import MalformedRecordError
from unibus.crypto.encoding import unb64u
from unibus.crypto.nkeys import DeviceId
from unibus.model.bodies import (
    BusCreate,
    DeviceAdd,
    DeviceRequest,
    DeviceRevoke,
    InviteCreate,
    InviteWithdraw,
    LogNote,
    LogUpgrade,
    RecoveryReplace,
    Role,
    UserAdmit,
    UserJoin,
    UserLock,
    UserRekey,
    UserRevoke,
    UserRole,
)
from unibus.model.directory.hosting import apply_note, apply_rekey
from unibus.model.directory.node_ca import apply_ca_note
from unibus.model.directory.rules import check_directory_record
from unibus.model.directory.state import (
    FIRST_DEVICE_NAME,
    RECOVERY_NAME,
    DeviceEntry,
    DirectoryState,
    HostEntry,
    InviteEntry,
    UserEntry,
    UserKey,
)
from unibus.model.records import DIRECTORY, Record, check_chain

__all__ = ["DeviceEntry", "Directory", "InviteEntry", "UserEntry", "reduce_directory"]


class Directory(DirectoryState):
    """Directory state that advances by checking and applying records."""

    def check(self, record: Record) -> None:
        """Check that `record` is a valid next record, without changing the state.

        Raises:
            UpgradeRequiredError: The log's level is too high for this version.
            MalformedRecordError: It is not a directory record.
            WrongBusError: It was signed for another bus.
            HeadConflictError: It does not extend the current head.
            UnknownUserError: The signer is not an active user.
            ForbiddenError: The signer lacks permission.
            ConstraintError: It violates a directory rule.
            UnibusError: It refers to an unusable invite; see `get_usable_invite`.
        """
        self.check_supported()
        check_chain(record, self.bus, DIRECTORY, self.head)
        if record.directory is not None:
            raise MalformedRecordError("a directory record must not reference a directory head")
        check_directory_record(self, record)

    def apply(self, record: Record) -> None:
        """Apply a record that has passed `check`."""
        match record.body:
            case BusCreate() as body:
                self.bus = record.head.hash
                self._add_user(record, body.handle, "admin", record.device)
            case UserAdmit() as body:
                self._withdraw_reservation(body.handle)
                self._add_user(record, body.handle, body.role, record.device)
            case UserJoin() as body:
                invite = self.invites[body.invite]
                self._add_user(record, body.handle, cast("Role", invite.role), invite.device, invite.host)
                self.invites[body.invite] = replace(invite, used_by=record.new_user.user)
            case UserRevoke(user=user):
                self._revoke_user(record, user)
            case UserRole(user=user, role=role):
                self._change_role(record, user, role)
            case InviteCreate() as body:
                self._add_invite(record, body)
            case InviteWithdraw(invite=key):
                self.invites[key] = replace(self.invites[key], withdrawn=True)
            case LogNote() as body:
                apply_note(self, self.devices[record.device], body)
                apply_ca_note(self, record)
            case LogUpgrade(level=level):
                self.level = level
                self._level_raised_by = self.handle_of(self.user_of(record.device))
            case _:
                self._apply_device_record(record)
        self._heads.append(record.head)
        self._add_admin_time(record)

    def _add_admin_time(self, record: Record) -> None:
        signer = self.active_user_of(record.device)
        if not (signer and self.is_admin(signer)):
            return
        while self._admin_times and self._admin_times[-1][1] <= record.at:
            self._admin_times.pop()
        self._admin_times.append((record.sequence, record.at))

    def _apply_device_record(self, record: Record) -> None:
        match record.body:
            case DeviceRequest(invite=key):
                self.invites[key] = replace(
                    self.invites[key], used_by=record.new_device.user, request=record.new_device
                )
            case DeviceAdd(name=name, key=sealed):
                self._add_device(record, name or RECOVERY_NAME)
                self.user_keys[record.new_device.user][-1].sealed[record.new_device.device] = unb64u(sealed)
            case UserLock(user=user, devices=devices):
                self._revoke_devices(set(map(DeviceId, devices)), record)
                self.exposed.add(user)
            case DeviceRevoke(devices=devices):
                self._revoke_devices(set(map(DeviceId, devices)), record)
            case RecoveryReplace():
                self._revoke_devices({record.device}, record)
                self._add_device(record, RECOVERY_NAME)
        if isinstance(record.body, UserRekey):
            self._add_user_key(record, record.body)
            apply_rekey(self, self.devices[record.device], record.sequence)

    def _add_invite(self, record: Record, body: InviteCreate) -> None:
        if body.handle is not None:
            self._withdraw_reservation(body.handle)
            self._reservations[body.handle] = body.invite
        inviter = self.user_of(record.device)
        self.invites[body.invite] = InviteEntry(
            body.invite, body.role, body.expires, body.handle, inviter, record.device, record.at, record.sequence
        )

    def _withdraw_invites_by(self, devices: set[DeviceId]) -> None:
        """Withdraw the invites that `devices` signed. They stay withdrawn even if the user becomes an admin again."""
        invites = {key: invite for key, invite in self.invites.items() if invite.device in devices}
        self.invites |= {key: replace(invite, withdrawn=True) for key, invite in invites.items()}

    def _withdraw_reservation(self, handle: str) -> None:
        if invite := self.reservation(handle):
            self.invites[invite.invite] = replace(invite, withdrawn=True)

    def _add_user(self, record: Record, handle: str, role: Role, added_by: DeviceId, host: str | None = None) -> None:
        card = record.new_user
        sequence = record.sequence
        user = card.user
        device = DeviceId(card.user)
        hosts = (HostEntry(device, host, by_invite=True),) if host else ()
        self.users[user] = UserEntry(user, handle, role, card.sealing, sequence, hosts=hosts)
        self.user_keys[user] = [UserKey(1, card.sealing, sequence)]
        self.devices[device] = DeviceEntry(device, user, FIRST_DEVICE_NAME, sequence, record.at, added_by)
        self._user_devices[user] = [device]
        if role == "admin":
            self._admin_intervals[user] = [sequence]
        self._handles[handle] = user

    def _revoke_user(self, record: Record, user: str) -> None:
        self.users[user] = replace(self.users[user], revoked=record.sequence)
        self.revoked[user] = record.at
        self.changed_roles[user] = None
        self.exposed.discard(user)
        self._deactivate_devices({device.id for device in self.devices_of(user) if device.revoked is None}, record)

    def _change_role(self, record: Record, user: str, role: Role) -> None:
        self.users[user] = replace(self.users[user], role=role)
        self.changed_roles[user] = role
        self._admin_intervals.setdefault(user, []).append(record.sequence)
        self.last_demotion = self.last_demotion if role == "admin" else record.sequence
        self._withdraw_invites_by(set(self._user_devices[user]))

    def _add_device(self, record: Record, name: str) -> None:
        card = record.new_device
        if card.device == record.device:  # the first device registers its sealing key
            self.devices[card.device] = replace(self.devices[card.device], sealing=card.sealing)
        else:
            self.devices[card.device] = DeviceEntry(
                card.device, card.user, name, record.sequence, record.at, record.device, card.sealing
            )
            self._user_devices[card.user].append(card.device)

    def _revoke_devices(self, devices: set[DeviceId], record: Record) -> None:
        self.revoked_devices |= devices
        self._deactivate_devices(devices, record)

    def _deactivate_devices(self, devices: set[DeviceId], record: Record) -> None:
        for device in devices:
            self.devices[device] = replace(
                self.devices[device], revoked=record.sequence, revoked_at=record.at, revoked_by=record.device
            )
        # The recovery key signs on one of the user's devices, so the tokens of its invites may have been stolen too.
        recovery_keys = (self.recovery_key(self.user_of(device)) for device in devices)
        self._withdraw_invites_by(devices | {key.id for key in recovery_keys if key is not None})
        self.last_revocation = record.sequence

    def _add_user_key(self, record: Record, body: UserRekey) -> None:
        user = self.user_of(record.device)
        keys = self.user_keys[user]
        sealed = {DeviceId(key): unb64u(text) for key, text in body.sealed.items()}
        keys.append(UserKey(len(keys) + 1, unb64u(body.sealing), record.sequence, sealed, unb64u(body.previous)))
        self.rekeyed.add(user)
        self.exposed.discard(user)
        self.last_revocation = record.sequence


def reduce_directory(records: Iterable[Record]) -> Directory:
    """Build the directory from a complete log, running `Directory.check` on every record."""
    directory = Directory()
    for record in records:
        directory.check(record)
        directory.apply(record)
    return directory
