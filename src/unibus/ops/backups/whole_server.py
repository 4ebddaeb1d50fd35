"""Backs up a whole server. The owner's profile takes the backup, and the owner's recovery code decrypts it."""

import time
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path

from filelock import FileLock

import unibus
from unibus import Profile
from unibus._errors import StartupError, describe_os_error
from unibus._machine.backup_status import BackupStatus
from unibus._machine.server_layout import GATEWAY_NAME, ServerLayout
from unibus._util.files import read_text
from unibus.client.client import recovery_sealing_key
from unibus.crypto.age_keys import to_age_recipient
from unibus.errors import ConstraintError, ForbiddenError
from unibus.ops.backups import nightly, state
from unibus.ops.systemd.installation import Installation
from unibus.ops.systemd.units import DEFAULT_KEEP, Service
from unibus.profiles import list_profiles, load_profile
from unibus.server.backup.age import BUS_DIRECTORY


async def back_up_server(layout: ServerLayout, status: BackupStatus, report: Callable[[str], None]) -> None:
    """Back up the bus and the services' state to the directory in `status`, and save the success in the status file.

    This function blocks the event loop, so run it in a separate process.

    Raises:
        ConstraintError: The owner has no recovery code, or there is not enough disk space.
        ForbiddenError: The owner is no admin, and there is no backup user.
        StartupError: The directory cannot be created.
    """
    with FileLock(layout.root / "backup.lock"):  # the operator may have started another backup by hand
        started_at = time.time()
        installation = Installation(layout.root, layout.data_dir)
        owner = load_profile(status.owner)
        async with unibus.connect(profile=owner) as client:
            recovery_key = client.devices.recovery_key
            sealing_key = recovery_sealing_key(client)
            is_admin = client.user_id in client.admin.directory.admins
        if recovery_key is None or sealing_key is None:
            raise ConstraintError("backups are encrypted to the owner's recovery code: run unibus recovery new")
        signer = owner if is_admin else _find_backup_user(status.bus)

        # A server that replaced separate services also encrypts to the recipients of their backup service.
        installed = installation.services.get("server") or Service("server", "server")
        job = nightly.BackupJob(
            directory=_create_directory(Path(status.directory), status.bus),
            recipients=(to_age_recipient(sealing_key), *installed.recipients),
            keep=installed.keep or DEFAULT_KEEP,
            root=layout.root,
            scratch=layout.root,  # a container's /tmp is in memory
        )
        contents = state.ServerContents(
            profiles=frozenset({owner.name, signer.name, GATEWAY_NAME}),
            has_node=layout.runs_node(owner.url),
            owner=owner.name,
            origin=read_text(layout.origin_path),
        )
        pack = partial(state.pack, installation, owner, contents)
        size = await nightly.write_backup(job, layout.data_dir, pack, partial(unibus.connect, profile=signer), report)

        data_paths = filter(Path.exists, [layout.data_dir, owner.state_path])
        replace(
            status,
            succeeded_at=started_at,
            size=size,
            recovery_key=recovery_key.id,
            shares_disk=job.directory.stat().st_dev in {path.stat().st_dev for path in data_paths},
            error="",
            failing_since=0,
        ).save(layout.root)


def _find_backup_user(bus: str) -> Profile:
    for profile in list_profiles():
        if profile.name == nightly.BACKUP_PROFILE and profile.pinned_bus() == bus:
            return profile
    raise ForbiddenError(
        "the server's owner is not an admin of the bus: get an invite with the role backup, and run "
        f"unibus --profile {nightly.BACKUP_PROFILE} join TOKEN"
    )


def _create_directory(parent: Path, bus: str) -> Path:
    """Create and return the bus's backup directory in `parent`.

    Each bus has its own directory, so that a new server on the same mount never deletes a lost server's backups.
    """
    directory = parent / BUS_DIRECTORY.format(bus)
    try:
        parent.mkdir(0o700, parents=True, exist_ok=True)
        directory.mkdir(0o700, exist_ok=True)
    except OSError as error:
        raise StartupError(
            f"cannot create {directory}: {describe_os_error(error)}; make it writable, or choose another --backups"
        ) from error
    return directory
