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
from unibus.errors import BrokerUnavailableError, StartupError, StorageUnavailableError, reason_of
from unibus.model.backup import MANIFEST, Header, StoredBlob
from unibus.model.migration import Totals, contents
from unibus.model.records import DIRECTORY
from unibus.server.backup.archive import Manifest
from unibus.server.backup.export import put_aside
from unibus.server.backup.migration_marker import Moved, forget_moved, note_moved, read_moved
from unibus.server.backup.verify import verify
from unibus.server.broker.key_file import NAME as BUS_KEYS
from unibus.server.broker.options import BrokerOptions
from unibus.server.broker.process.temporary import SILENT, Private, private_server
from unibus.server.data_dir import MESSAGES, MOVING, REPLICA, STORE, DataDir, clustered, open_sqlite
from unibus.server.store.blobs.interface import BlobStore, Held
from unibus.server.store.blobs.objects.connection import CoreLink
from unibus.server.store.blobs.objects.engine import ObjectBlobs
from unibus.server.store.damage import DamageTracker
from unibus.server.store.interface import Store
from unibus.server.store.kv.engine import KvStore

_NODE = "migrate-to-kv"
READY_WITHIN = 60.0
"""Seconds to wait for a KV store's replica to catch up."""
Progress = Callable[[str, int, int | None], object]
"""Called with the current stage, the units done, and the total if it is known."""


class Source:
    """A stopped bus. Call `copy` before accessing its contents."""

    def __init__(
        self, data_dir: Path, store: Store, blobs: BlobStore, server: Private, bus: str, clock: Callable[[], float]
    ) -> None:
        self.bus = bus
        self._data_dir = data_dir
        self._work = data_dir / MOVING
        self._store = store
        self._blobs = blobs
        self._server = server
        moved = read_moved(data_dir)
        self._noted = moved is not None
        # Reuse the first attempt's timestamp, so that a resumed migration sends the same manifest.
        self._at = moved.at if moved is not None else int(clock())

    async def copy(self, progress: Progress) -> Totals:
        """Snapshot and verify the bus.

        Returns:
            The amount of data to migrate.

        Raises:
            BackupInvalidError: The data fails verification.
            BrokerUnavailableError: The temporary nats-server does not respond.
            StorageUnavailableError: The snapshots cannot be written.
        """
        progress("copying", 0, None)
        header = Header(bus=self.bus, at=self._at, node="")
        with _writing(self._data_dir):
            await put_aside(self._work, header, self._server, self._held(), self._store)
        return await asyncio.to_thread(self._verify, progress)

    @property
    def manifest(self) -> Path:
        """The manifest file."""
        return self._work / MANIFEST

    @property
    def records(self) -> Path:
        """The snapshot of the record store."""
        return self._work / "store.sqlite3"

    @property
    def messages(self) -> Path:
        """The snapshot of the messages."""
        return self._work / "stream.snapshot"

    @property
    def digest(self) -> str:
        """The digest of the bus's contents; see `manifest_digest`."""
        found = Manifest(self.manifest)
        return contents(chain([found.header()], found.parts(), found.heads()))

    def blobs(self) -> list[StoredBlob]:
        """List all blobs."""
        return [part for part in Manifest(self.manifest).parts() if isinstance(part, StoredBlob)]

    def read(self, blob: StoredBlob, start: int, stop: int) -> AsyncGenerator[bytes, None]:
        """Stream a blob's bytes from `start` up to `stop`."""
        return self._blobs.read(blob.room, blob.id, start, stop)

    def note(self, to: str, *, done: bool) -> None:
        """Write the migration marker, after which no daemon starts in this directory."""
        with _writing(self._data_dir):
            note_moved(self._data_dir, Moved(bus=self.bus, to=to, at=self._at, done=done))

    def forget(self) -> None:
        """Remove the marker after a migration failed to start, unless an earlier attempt wrote it."""
        if not self._noted:
            forget_moved(self._data_dir)

    async def _held(self) -> AsyncIterator[Held]:
        """Yield all blobs in a deterministic order. They need no snapshot, because the daemon is stopped."""
        _, held = await self._blobs.survey()
        for one in sorted(held, key=lambda blob: blob.place):
            yield one

    def _verify(self, progress: Progress) -> Totals:
        manifest = Manifest(self.manifest)
        verify(manifest, self.records, self.bus, lambda done, of: progress("verifying", done, of))
        lengths, blobs, messages = [head.sequence for head in manifest.heads()], self.blobs(), manifest.messages()
        return Totals(
            logs=len(lengths),
            records=sum(lengths),
            messages=messages.messages,
            message_bytes=messages.bytes,
            blobs=len(blobs),
            blob_bytes=sum(part.size for part in blobs),
        )


@contextlib.contextmanager
def _writing(data_dir: Path) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise StorageUnavailableError(
            f"cannot copy records and messages within {data_dir}: {reason_of(error)}; fix that and try again"
        ) from error


@asynccontextmanager
async def open_source(data_dir: Path, *, nats_server: Path | None, clock: Callable[[], float]) -> AsyncIterator[Source]:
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
    kv = (data_dir / REPLICA).exists()
    if not kv and not (data_dir / STORE).exists():
        raise StartupError(f"{data_dir} contains no bus: specify the data directory of the source node")
    async with AsyncExitStack() as stack:
        stack.enter_context(DataDir(data_dir))
        if clustered(data_dir):
            raise StartupError(f"{data_dir} already belongs to a cluster: there is nothing to migrate")
        if (data_dir / BUS_KEYS).exists() or not (data_dir / MESSAGES).exists():
            raise StartupError(
                f"the messages of {data_dir} may be in an external nats-server: make a backup, restore it into a new "
                "directory, and migrate that"
            )
        work = data_dir / MOVING
        work.mkdir(mode=0o700)
        stack.callback(shutil.rmtree, work, ignore_errors=True)
        options = BrokerOptions(data_dir, port=0, binary=nats_server)
        try:
            with _writing(data_dir):
                server = await stack.enter_async_context(private_server(options, work / "run"))
        except BrokerUnavailableError as error:
            raise StorageUnavailableError(f"the messages in {data_dir} cannot be read: {error.message}") from error
        damage = DamageTracker()
        store, blobs = await (_kv(data_dir, server, stack, clock) if kv else open_sqlite(data_dir, stack, damage))
        await blobs.survey()  # skips blobs with damaged metadata, which must not be left behind unnoticed
        if damage.summary:
            raise StartupError(f"{data_dir} has damaged blobs: start its daemon and run `unibus verify`")
        first = await store.entries(DIRECTORY, 0, 1)
        if not first:
            raise StartupError(
                f"the bus in {data_dir} has no users yet: run `unibus init` against the new node instead"
            )
        yield Source(data_dir, store, blobs, server, b64u(digest(first[0].value)), clock)


async def _kv(
    data_dir: Path, server: Private, stack: AsyncExitStack, clock: Callable[[], float]
) -> tuple[Store, BlobStore]:
    """Open a single node's KV store, and wait for its local replica to catch up with the server."""

    async def durable() -> bool:
        return False

    store = await KvStore.open(
        data_dir / REPLICA,
        server.dial,
        node=_NODE,
        replicas=1,
        log=SILENT,
        clock=clock,
        beat=lambda: b"{}",
        durable=durable,
    )

    async def leave() -> None:
        with contextlib.suppress(StorageUnavailableError):  # on failure, it is listed as offline until removed
            await store.forget_node(_NODE)
        await store.close()

    stack.push_async_callback(leave)
    link = CoreLink(server.dial)
    running = asyncio.create_task(link.run(), name="blob link")
    stack.push_async_callback(asyncio.wait, [running])
    stack.callback(running.cancel)
    try:
        async with asyncio.timeout(READY_WITHIN):
            await store.wait_current()
            await store.sync()
    except TimeoutError as error:
        raise StorageUnavailableError(f"the records in {data_dir} cannot be read: {store.current()}") from error
    return store, ObjectBlobs(link.client, replicas=1, clock=clock)
