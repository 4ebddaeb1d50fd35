"""Migrates a stopped single-node bus into a cluster.

The steps are manifest, records (which the target verifies first), blobs, messages, and a commit after which the cluster
serves the bus. Completed steps are skipped, so an interrupted migration can resume. The source is marked before
anything is uploaded, so that two installations never serve the same bus.
"""

import asyncio
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import aclosing
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from unibus._util.tasks import for_each
from unibus.client._admin.migration_api import MigrationClient
from unibus.errors import ConstraintError, UnibusError, UnreachableError, VerificationError
from unibus.model.api.schemas import MAX_REQUEST_BYTES, BusView
from unibus.model.backup import BlobPart
from unibus.model.migration import BusTotals, MigrationFile, MigrationStatus
from unibus.model.sizes import format_size

MAX_CONCURRENT_UPLOADS = 4
MAX_RETRIES = 2
ACTIVATION_TIMEOUT = 30.0
"""Seconds to wait for the target to start serving the imported bus."""
_POLL_INTERVAL = 0.25
MigrationProgress = Callable[[str, int, int | None], object]
"""Called with the current stage, the units done, and the total if it is known."""


class MigratableBus(Protocol):
    """The bus to migrate. Implemented in `unibus.server.backup.migration_source`."""

    @property
    def bus(self) -> str:
        """The bus id."""

    @property
    def manifest(self) -> Path:
        """The snapshot's manifest file."""

    @property
    def records(self) -> Path:
        """The snapshot's records file."""

    @property
    def messages(self) -> Path:
        """The snapshot's messages file."""

    @property
    def digest(self) -> str:
        """A digest of the snapshot, used to detect changes between attempts."""

    @property
    def marked_digest(self) -> str | None:
        """The digest that an earlier attempt wrote to the migration marker, if any."""

    async def copy(self, progress: MigrationProgress) -> BusTotals:
        """Take a snapshot, verify it, and return its totals."""

    def blobs(self) -> Sequence[BlobPart]:
        """Return all blobs in the snapshot."""

    def read(self, blob: BlobPart, start: int, stop: int) -> AsyncGenerator[bytes, None]:
        """Stream a byte range of a blob."""

    def mark_migrated(self, to: str, source: str, *, done: bool) -> None:
        """Write the migration marker, which prevents a daemon from serving the data with the digest `source`."""

    def clear_marker(self) -> None:
        """Remove the migration marker after an attempt that uploaded nothing."""


@dataclass(frozen=True, slots=True)
class MigrationResult:
    """How much was migrated (or would be, in a dry run), and whether an earlier attempt was resumed."""

    totals: BusTotals
    resumed: bool


async def migrate(
    source: MigratableBus,
    target: MigrationClient,
    progress: MigrationProgress,
    *,
    destination: str,
    space_hint: str,
    mark_source: bool = True,
    dry_run: bool = False,
) -> MigrationResult | None:
    """Migrate a bus into a cluster.

    Args:
        source: The stopped bus.
        target: The cluster node that imports it.
        progress: Progress callback.
        destination: The target's name in errors and in the source's marker.
        space_hint: What to do if the target is too small.
        mark_source: Write the marker. Unnecessary if the target is discarded after an interruption.
        dry_run: Run all checks, but change nothing.

    Returns:
        The result, or None if an earlier attempt has finished.

    Raises:
        ConstraintError: The target has another bus or another copy of this one or is too small, or the source changed
            since an earlier attempt.
        BootstrapTokenError: The target rejected the token.
        BackupInvalidError: The source failed verification.
    """

    def mark(digest: str, *, done: bool) -> None:
        if mark_source and not dry_run:
            source.mark_migrated(destination, digest, done=done)

    if (served := await target.fetch_served_bus()) is not None:
        mark(_confirm_migrated(source, served, destination), done=True)
        return None
    status = await target.fetch_status()
    resumed = status.stage == "started"
    if resumed and status.bus != source.bus:
        raise ConstraintError(f"bus {status.bus} is being migrated to {destination}; finish that migration first")
    totals = await source.copy(progress)
    digest = source.digest
    if resumed and status.source != digest:
        raise ConstraintError(
            "the source changed since the migration started; empty the target nodes' data directories and start again"
        )
    size = totals.message_bytes + totals.blob_bytes
    if status.capacity is not None and size > status.capacity:
        raise ConstraintError(
            f"the messages and blobs take {format_size(size)}, but {destination} has room for "
            f"{format_size(status.capacity)}: {space_hint}"
        )
    if dry_run:
        return MigrationResult(totals, resumed)
    mark(digest, done=False)
    await _upload(source, target, progress)
    await _wait_until_served(target)
    mark(digest, done=True)
    return MigrationResult(totals, resumed)


def _confirm_migrated(source: MigratableBus, served: BusView, destination: str) -> str:
    """Return the source's digest if the target was filled with exactly its data. All copies share the bus id."""
    if served.bus != source.bus:
        raise ConstraintError(f"{destination} already serves another bus ({served.bus}); migrate to an empty cluster")
    if source.marked_digest is None or source.marked_digest != served.migrated_from:
        raise ConstraintError(
            f"{destination} already serves bus {served.bus}, but from another copy, which may lack this directory's "
            "messages and revocations; nothing was changed: to migrate this directory, use an empty target"
        )
    return source.marked_digest


async def _upload(source: MigratableBus, target: MigrationClient, progress: MigrationProgress) -> None:
    try:
        status = await _send_file(target, "manifest", source.manifest, progress)
        await _send_file(target, "records", source.records, progress)
    except UnibusError:
        await _unmark_if_target_empty(source, target)
        raise
    await _send_blobs(source, target, progress)
    if not status.messages:
        await _send_file(target, "messages", source.messages, progress)
    await target.finish(progress)


async def _unmark_if_target_empty(source: MigratableBus, target: MigrationClient) -> None:
    try:
        if (await target.fetch_status()).stage == "none":
            source.clear_marker()
    except UnibusError:
        return  # the target's state is unknown, so keep the marker


async def _send_file(
    target: MigrationClient, name: MigrationFile, path: Path, progress: MigrationProgress
) -> MigrationStatus:
    size = (await asyncio.to_thread(path.stat)).st_size
    with path.open("rb") as file:
        for offset in range(0, size or 1, MAX_REQUEST_BYTES):  # an empty file has one part too
            await target.upload_file(name, offset, await asyncio.to_thread(file.read, MAX_REQUEST_BYTES))
            progress(f"sending {name}", file.tell(), size)
    return await target.import_file(name, progress)


async def _send_blobs(source: MigratableBus, target: MigrationClient, progress: MigrationProgress) -> None:
    blobs = source.blobs()
    total_bytes, sent_bytes = sum(blob.size for blob in blobs), 0

    def on_sent(count: int) -> None:
        nonlocal sent_bytes
        sent_bytes += count
        progress("sending blobs", sent_bytes, total_bytes)

    await for_each(lambda blob: _send_blob(source, target, blob, on_sent), blobs, MAX_CONCURRENT_UPLOADS)


async def _send_blob(
    source: MigratableBus, target: MigrationClient, blob: BlobPart, on_sent: Callable[[int], None]
) -> None:
    reported_bytes, retries = 0, 0
    while True:
        try:
            status = await target.fetch_upload(blob.room, blob.id)
            while not status.stored:
                start = status.offset
                async with aclosing(source.read(blob, start, min(blob.size, start + MAX_REQUEST_BYTES))) as blocks:
                    data = b"".join([bytes(block) async for block in blocks])  # the source may reuse its buffer
                status = await target.upload_blob(blob.room, blob.id, start, data)
                if status.offset <= start and not status.stored:
                    raise VerificationError(
                        f"the upload of blob {blob.id} makes no progress; "
                        "check the target with `unibus health`, then run the command again"
                    )
                on_sent(status.offset - reported_bytes)
                reported_bytes = status.offset
        except UnreachableError:  # a rate limit in the middle of an upload can look like a closed connection
            retries += 1
            if retries > MAX_RETRIES:
                raise
            await asyncio.sleep(1)
        else:
            on_sent(status.offset - reported_bytes)
            return


async def _wait_until_served(target: MigrationClient) -> None:
    try:
        async with asyncio.timeout(ACTIVATION_TIMEOUT):
            while await target.fetch_served_bus() is None:  # noqa: ASYNC110 - polls a remote node
                await asyncio.sleep(_POLL_INTERVAL)
    except TimeoutError as error:
        raise UnreachableError(
            "the migration finished, but the target does not serve the bus yet; run `unibus health` there"
        ) from error
