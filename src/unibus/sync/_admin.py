"""A bus's administration and a user's devices, in the blocking API."""

import asyncio
from collections.abc import Callable, Sequence
from pathlib import Path

import unibus
from unibus import admin
from unibus.model.api.damage import ProgressHandler
from unibus.sync._wrapping import _attribute, _blocking, _in_loop, _Wrapper


class Admin(_Wrapper[admin.Admin]):
    """A `unibus.admin.Admin` whose methods block. Provisional."""

    directory: admin.DirectorySnapshot = _attribute()

    add_user = _blocking(admin.Admin.add_user)
    revoke_user = _blocking(admin.Admin.revoke_user)
    set_role = _blocking(admin.Admin.set_role)
    invite_user = _blocking(admin.Admin.invite_user)
    invites = _blocking(admin.Admin.invites)
    wait_for_join = _blocking(admin.Admin.wait_for_join)
    withdraw_invite = _blocking(admin.Admin.withdraw_invite)
    audit_log = _blocking(admin.Admin.audit_log)
    connections = _blocking(admin.Admin.connections)
    room_usage = _blocking(admin.Admin.room_usage)
    verify_storage = _blocking(admin.Admin.verify_storage)
    purge_room = _blocking(admin.Admin.purge_room)
    health = _blocking(admin.Admin.health)
    set_replicas = _blocking(admin.Admin.set_replicas)
    remove_node = _blocking(admin.Admin.remove_node)

    def backup(
        self,
        path: str | Path,
        *,
        progress: ProgressHandler = lambda *_: None,
        allow_message_loss: bool = False,
        check: Callable[[Path], None] | None = None,
    ) -> int:
        """Download and sign a backup of the whole bus; see `unibus.admin.Admin.backup`."""
        run_check = None if check is None else lambda file: asyncio.to_thread(check, file)
        backup = self._aio.backup(path, progress=progress, allow_message_loss=allow_message_loss, check=run_check)
        return self._thread.run(backup)


class Devices(_Wrapper[admin.Devices]):
    """A `unibus.admin.Devices` whose methods block. Provisional."""

    current: unibus.Device = _attribute()
    recovery_key: unibus.Device | None = _attribute()
    unconfirmed: Sequence[unibus.Device] = _attribute()

    plan_revocation = _blocking(_in_loop(admin.Devices.plan_revocation))
    suspect_recovery_key = _blocking(_in_loop(admin.Devices.suspect_recovery_key))
    is_locked = _blocking(_in_loop(admin.Devices.is_locked))
    is_recovery_code = _blocking(_in_loop(admin.Devices.is_recovery_code))
    list = _blocking(admin.Devices.list)
    confirm = _blocking(admin.Devices.confirm)
    declare_server = _blocking(admin.Devices.declare_server)
    add = _blocking(admin.Devices.add)
    invite = _blocking(admin.Devices.invite)
    wait_for_request = _blocking(admin.Devices.wait_for_request)
    approve = _blocking(admin.Devices.approve)
    revoke = _blocking(admin.Devices.revoke)
    review = _blocking(admin.Devices.review)
    set_recovery_code = _blocking(admin.Devices.set_recovery_code)
    lock = _blocking(admin.Devices.lock)
