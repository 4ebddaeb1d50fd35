"""Verifies a backup file. Admins run this on their own machines, so it must import on every client platform."""

from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from unibus._errors import BackupInvalidError
from unibus._util.partial_files import plaintext_directory
from unibus._util.platforms import SERVER_SUPPORTED
from unibus.crypto.nkeys import DeviceId
from unibus.model.api.damage import Damage, DamageHandler, ProgressHandler, catch_damage
from unibus.model.backup import MANIFEST, BackupSignature
from unibus.model.records import DIRECTORY
from unibus.server.backup.age import decrypt_backup
from unibus.server.backup.archive import ArchiveReader, Manifest, stream_state
from unibus.server.backup.verify import VerifiedState, verify
from unibus.server.broker.process.temporary import trial_restore


class FileReport(NamedTuple):
    """The result of verifying a backup file.

    Attributes:
        damage: The damaged items. If there are none, the backup can be restored.
        omitted_rooms: By id, the names of the rooms whose messages the backup leaves out.
    """

    damage: list[Damage]
    omitted_rooms: dict[str, str]


async def verify_backup(
    path: Path,
    *,
    progress: ProgressHandler,
    decrypt_with: Path | None = None,
    nats_server: Path | None = None,
    scratch: Path | None = None,
    restore_messages: bool = SERVER_SUPPORTED,
) -> FileReport:
    """Run the checks of `restore` on a backup file, continuing past damage where possible.

    Args:
        path: The backup.
        progress: Called as the checks advance.
        decrypt_with: The private key for an encrypted backup.
        nats_server: The binary that test-restores the messages; by default the installed one.
        scratch: Where to keep temporary copies of records and messages; by default the system's temporary directory.
        restore_messages: Restore the messages on trial, which needs a system that can run a node. Otherwise they are
            checked only against their hash.

    Raises:
        InvalidInputError: The backup cannot be decrypted.
        UpgradeRequiredError: A newer unibus wrote it.
    """
    findings: list[Damage] = []
    report = findings.append
    omitted_rooms: dict[str, str] = {}
    temporary = plaintext_directory(scratch) if decrypt_with else TemporaryDirectory(prefix=".unibus-", dir=scratch)
    with temporary as directory, catch_damage(report, "archive"):
        work_dir = Path(directory)
        path = await decrypt_backup(path, decrypt_with, work_dir, progress)
        manifest = Manifest(work_dir / MANIFEST)
        signature = _extract_for_checks(path, work_dir, progress, report, with_messages=restore_messages)
        with catch_damage(report, "database"):
            bus = manifest.header().bus
            verified = verify(manifest, work_dir / "store.sqlite3", bus, partial(progress, "checking records"), report)
            omitted_rooms = verified.omitted_rooms
            if signature is not None and DIRECTORY not in verified.damaged_logs:
                with catch_damage(report, "archive"):
                    check_signer(verified, *signature)
        with catch_damage(report, "messages"):
            messages = manifest.messages()
            if restore_messages:
                checked = partial(progress, "checking messages")
                await trial_restore(work_dir / messages.name, stream_state(messages), nats_server, checked)
    distinct = {(damage.kind, damage.name): damage for damage in findings}
    return FileReport(list(distinct.values()), omitted_rooms)


def _extract_for_checks(
    path: Path, work_dir: Path, progress: ProgressHandler, on_damage: DamageHandler, *, with_messages: bool
) -> tuple[DeviceId, BackupSignature] | None:
    """Hash every member, and extract all but the blobs into `work_dir`. Return the signature if it is valid."""
    size = path.stat().st_size
    signature = None
    with path.open("rb") as file:
        archive = ArchiveReader(file, lambda done: progress("reading", done, size), on_damage)
        archive.extract_all(work_dir, with_messages=with_messages)
        with catch_damage(on_damage, "archive"):
            signature = archive.verify_signature()
    return signature


def check_signer(verified: VerifiedState, signer: DeviceId, signature: BackupSignature) -> str:
    """Return the signer, an admin or backup user of the backup's own bus, or raise `BackupInvalidError`."""
    if signature.bus != verified.directory.bus:
        raise BackupInvalidError("the backup was signed for another bus")
    user = verified.directory.active_user_of(signer)
    if user is None or not verified.directory.may_back_up(user):
        raise BackupInvalidError("the backup is not signed by an admin of its bus, or by a user with the backup role")
    return user
