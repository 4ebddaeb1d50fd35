"""The source side of a migration: export and verify the bus of a stopped daemon.

Snapshots go to a temporary directory. The only lasting change is the migration marker, which is written before any data
reaches the cluster, so that two copies of the bus never run at once.
"""

import asyncio
import contextlib
import shutil
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator
from contextlib import AsyncExitStack, asynccontextmanager
from itertools import chain
from pathlib import Path

from unibus.crypto.encoding import b64u
from unibus.crypto.heads import digest
from unibus.errors import BrokerUnavailableError, StartupError, StorageUnavailableError, describe_os_error
from unibus.model.backup import MANIFEST, BackupHeader, BlobPart
from unibus.model.migration import BusTotals, manifest_digest
from unibus.model.records import DIRECTORY
from unibus.server.backup.archive import Manifest
from unibus.server.backup.export import write_snapshots
from unibus.server.backup.migration_marker import MigrationMarker, read_marker, remove_marker, write_marker
from unibus.server.backup.verify import verify
from unibus.server.broker.external.key_file import KEY_FILE_NAME
from unibus.server.broker.process.temporary import NULL_LOGGER, TemporaryServer, temporary_server
from unibus.server.broker.settings.options import BrokerOptions
from unibus.server.data_dir import (
    CONVERSION_MARKER_FILE,
    MESSAGES_DIR,
    MIGRATION_DIR,
    REPLICA_FILE,
    STORE_FILE,
    DataDir,
    open_sqlite,
    was_clustered,
)
from unibus.server.services.interfaces import MessageExporter
from unibus.server.store.blobs.interface import BlobInfo, BlobStore
from unibus.server.store.blobs.objects.connection import BlobConnection
from unibus.server.store.blobs.objects.engine import ObjectBlobStore
from unibus.server.store.damage import DamageTracker
from unibus.server.store.interface import Store
from unibus.server.store.kv.engine import KvStore

NODE_NAME = "migrate-to-kv"
READY_TIMEOUT = 60.0
"""Seconds to wait for a KV store's replica to catch up."""
Progress = Callable[[str, int, int | None], object]
"""Called with the current stage, the units done, and the total if it is known."""


class LocalMigrationSource:
    """A stopped bus. Call `copy` before accessing its contents.

    `marked_digest` is the digest in the marker of an earlier attempt, if there is one.
    """

    def __init__(
        self,
        data_dir: Path,
        store: Store,
        blobs: BlobStore,
        messages: MessageExporter,
        bus: str,
        clock: Callable[[], float],
    ) -> None:
        self.bus = bus
        self._data_dir = data_dir
        self._work_dir = data_dir / MIGRATION_DIR
        self._store = store
        self._blobs = blobs
        self._messages = messages
        marker = read_marker(data_dir)
        self._had_marker = marker is not None
        self.marked_digest = marker.source if marker is not None else None
        # Reuse the first attempt's timestamp, so that a resumed migration sends the same manifest.
        self._started_at = marker.at if marker is not None else int(clock())

    async def copy(self, progress: Progress) -> BusTotals:
        """Snapshot and verify the bus.

        Returns:
            The amount of data to migrate.

        Raises:
            BackupInvalidError: The data fails verification.
            BrokerUnavailableError: The temporary nats-server does not respond.
            StorageUnavailableError: The snapshots cannot be written.
        """
        progress("copying", 0, None)
        header = BackupHeader(bus=self.bus, at=self._started_at, node="")
        with translate_disk_errors(self._data_dir):
            await write_snapshots(self._work_dir, header, self._messages, self._list_blobs(), self._store)
        return await asyncio.to_thread(self._verify, progress)

    @property
    def manifest(self) -> Path:
        """The manifest file."""
        return self._work_dir / MANIFEST

    @property
    def records(self) -> Path:
        """The snapshot of the record store."""
        return self._work_dir / "store.sqlite3"

    @property
    def messages(self) -> Path:
        """The snapshot of the messages."""
        return self._work_dir / "stream.snapshot"

    @property
    def digest(self) -> str:
        """The digest of the bus's contents; see `manifest_digest`."""
        manifest = Manifest(self.manifest)
        return manifest_digest(chain([manifest.header()], manifest.parts(), manifest.heads()))

    def blobs(self) -> list[BlobPart]:
        """List all blobs."""
        return [part for part in Manifest(self.manifest).parts() if isinstance(part, BlobPart)]

    def read(self, blob: BlobPart, start: int, stop: int) -> AsyncGenerator[bytes, None]:
        """Stream a blob's bytes from `start` up to `stop`."""
        return self._blobs.read(blob.room, blob.id, start, stop)

    def mark_migrated(self, to: str, source: str, *, done: bool) -> None:
        """Write the migration marker, after which no daemon starts in this directory."""
        marker = MigrationMarker(bus=self.bus, to=to, at=self._started_at, done=done, source=source)
        with translate_disk_errors(self._data_dir):
            write_marker(self._data_dir, marker)

    def clear_marker(self) -> None:
        """Remove the marker after a migration failed to start, unless an earlier attempt wrote it."""
        if not self._had_marker:
            remove_marker(self._data_dir)

    async def _list_blobs(self) -> AsyncIterator[BlobInfo]:
        """Yield all blobs in a deterministic order. They need no snapshot, because the daemon is stopped."""
        _, blobs = await self._blobs.scan()
        for blob in sorted(blobs, key=lambda blob: blob.key):
            yield blob

    def _verify(self, progress: Progress) -> BusTotals:
        manifest = Manifest(self.manifest)
        verify(manifest, self.records, self.bus, lambda done, total: progress("verifying", done, total))
        lengths, blobs, messages = [head.sequence for head in manifest.heads()], self.blobs(), manifest.messages()
        return BusTotals(
            logs=len(lengths),
            records=sum(lengths),
            messages=messages.messages,
            message_bytes=messages.bytes,
            blobs=len(blobs),
            blob_bytes=sum(part.size for part in blobs),
        )


@contextlib.contextmanager
def translate_disk_errors(data_dir: Path) -> Iterator[None]:
    """Convert an OSError in the block to a StorageUnavailableError."""
    try:
        yield
    except OSError as error:
        raise StorageUnavailableError(
            f"cannot copy records and messages within {data_dir}: {describe_os_error(error)}; fix that and try again"
        ) from error


@asynccontextmanager
async def open_source(
    data_dir: Path, *, nats_server: Path | None, clock: Callable[[], float]
) -> AsyncIterator[LocalMigrationSource]:
    """Lock a data directory and open its bus for migration.

    Args:
        data_dir: The data directory of a stopped daemon.
        nats_server: The binary that reads the messages, or None for the installed one.
        clock: Returns Unix seconds.

    Yields:
        The source, which is usable until the block exits.

    Raises:
        StartupError: The directory is in use or has no bus that can be migrated.
        StorageUnavailableError: The data cannot be read.
    """
    check_has_bus(data_dir)
    with DataDir(data_dir):
        if was_clustered(data_dir):
            raise StartupError(f"{data_dir} already belongs to a cluster: there is nothing to migrate")
        check_embedded_messages(data_dir)
        async with read_source(data_dir, nats_server=nats_server, clock=clock) as source:
            yield source


def check_has_bus(data_dir: Path) -> None:
    """Raise StartupError unless the directory has a record store."""
    if not _uses_kv(data_dir) and not (data_dir / STORE_FILE).exists():
        raise StartupError(f"{data_dir} contains no bus: give the source node's data directory with --from")


def check_embedded_messages(data_dir: Path) -> None:
    """Raise StartupError unless the bus's messages are known to be in the directory."""
    if (data_dir / KEY_FILE_NAME).exists() or not (data_dir / MESSAGES_DIR).exists():
        raise StartupError(
            f"the messages of {data_dir} may be in an external nats-server: keep using it with --nats-url, or make a "
            "backup, restore it into a new directory, and migrate that"
        )


def _uses_kv(data_dir: Path) -> bool:
    return (data_dir / REPLICA_FILE).exists() or (data_dir / CONVERSION_MARKER_FILE).exists()


@asynccontextmanager
async def read_source(
    data_dir: Path, *, nats_server: Path | None, clock: Callable[[], float], messages: MessageExporter | None = None
) -> AsyncIterator[LocalMigrationSource]:
    """Open the bus in a locked directory, like `open_source`. Pass `messages` if an external server has them."""
    async with AsyncExitStack() as stack:
        work_dir = data_dir / MIGRATION_DIR
        work_dir.mkdir(mode=0o700)
        stack.callback(shutil.rmtree, work_dir, ignore_errors=True)
        server = None
        if messages is None:
            options = BrokerOptions(data_dir, port=0, binary=nats_server)
            try:
                with translate_disk_errors(data_dir):
                    messages = server = await stack.enter_async_context(temporary_server(options, work_dir / "run"))
            except BrokerUnavailableError as error:
                raise StorageUnavailableError(f"the messages in {data_dir} cannot be read: {error.message}") from error
        damage = DamageTracker()
        if server is not None and _uses_kv(data_dir):
            store, blobs = await _open_kv(data_dir, server, stack, clock)
        else:
            store, blobs = await open_sqlite(data_dir, stack, damage)
        await blobs.scan()  # skips blobs with damaged metadata, which must not be left behind unnoticed
        if damage.summary:
            raise StartupError(f"{data_dir} has damaged blobs: start its daemon and run `unibus verify`")
        first = await store.entries(DIRECTORY, 0, 1)
        if not first:
            raise StartupError(
                f"the bus in {data_dir} has no users yet: start a KV node on an empty directory and run `unibus init`"
            )
        yield LocalMigrationSource(data_dir, store, blobs, messages, b64u(digest(first[0].value)), clock)


async def _open_kv(
    data_dir: Path, server: TemporaryServer, stack: AsyncExitStack, clock: Callable[[], float]
) -> tuple[Store, BlobStore]:
    """Open a single node's KV store, and wait for its local replica to catch up with the server."""

    async def durable() -> bool:
        return False

    store = await KvStore.open(
        data_dir / REPLICA_FILE,
        server.connect,
        node=NODE_NAME,
        replicas=1,
        log=NULL_LOGGER,
        clock=clock,
        heartbeat=lambda: b"{}",
        durable=durable,
    )

    async def close() -> None:
        with contextlib.suppress(StorageUnavailableError, BrokerUnavailableError):  # it is then listed as offline
            await store.leave()

    stack.push_async_callback(close)
    connection = BlobConnection(server.connect)
    task = asyncio.create_task(connection.run(), name="blob connection")
    stack.push_async_callback(asyncio.wait, [task])
    stack.callback(task.cancel)
    try:
        async with asyncio.timeout(READY_TIMEOUT):
            await store.wait_current()
            await store.sync()
    except TimeoutError as error:
        raise StorageUnavailableError(f"the records in {data_dir} cannot be read: {store.stale_reason()}") from error
    return store, ObjectBlobStore(connection.client, replicas=1, clock=clock)
