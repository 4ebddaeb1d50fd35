"""Reads the bus of a stopped daemon to move it to a cluster. Everything is verified, and nothing is changed.

Copies of records and messages are in a temporary directory. Only the note about the move stays. It is written before
anything reaches the cluster: from then on no daemon starts here, so that there are never two of the same bus.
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
"""Seconds that a store on a nats-server may take to be current."""
Progress = Callable[[str, int, int | None], object]
"""Told what is being done, how far it is, and of how much where that is known."""


class Source:
    """A bus that does not run. `bus` is its id. Call `copy` before using its contents."""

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
        # The time is that of the first try, so that a try that goes on moves the same thing.
        self._at = moved.at if moved is not None else int(clock())

    async def copy(self, progress: Progress) -> Totals:
        """Put copies aside and verify them; how much there is.

        Raises BackupInvalidError, BrokerUnavailableError, StorageUnavailableError.
        """
        progress("copying", 0, None)
        header = Header(bus=self.bus, at=self._at, node="")
        with _writing(self._data_dir):
            await put_aside(self._work, header, self._server, self._held(), self._store)
        return await asyncio.to_thread(self._verify, progress)

    @property
    def manifest(self) -> Path:
        """The file that names all parts."""
        return self._work / MANIFEST

    @property
    def records(self) -> Path:
        """The copy of the store."""
        return self._work / "store.sqlite3"

    @property
    def messages(self) -> Path:
        """The snapshot of the messages."""
        return self._work / "stream.snapshot"

    @property
    def digest(self) -> str:
        """The digest of all that there is, as `model.migration.contents` gives it."""
        found = Manifest(self.manifest)
        return contents(chain([found.header()], found.parts(), found.heads()))

    def blobs(self) -> list[StoredBlob]:
        """All blobs."""
        return [part for part in Manifest(self.manifest).parts() if isinstance(part, StoredBlob)]

    def read(self, blob: StoredBlob, start: int, stop: int) -> AsyncGenerator[bytes, None]:
        """A blob's bytes from `start` up to `stop`."""
        return self._blobs.read(blob.room, blob.id, start, stop)

    def note(self, to: str, *, done: bool) -> None:
        """Note that the bus goes `to` a node, or lives there once it is `done`. No daemon starts here any more."""
        with _writing(self._data_dir):
            note_moved(self._data_dir, Moved(bus=self.bus, to=to, at=self._at, done=done))

    def forget(self) -> None:
        """Take the note away, if it was not there when this began: nothing has come of the move."""
        if not self._noted:
            forget_moved(self._data_dir)

    async def _held(self) -> AsyncIterator[Held]:
        """All blobs, which need no copies, in an order that each try has."""
        _, held = await self._blobs.survey()
        for one in sorted(held, key=lambda held: held.place):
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
    """What the disk refuses in here is told as what the move needs it for."""
    try:
        yield
    except OSError as error:
        raise StorageUnavailableError(
            f"cannot copy records and messages within {data_dir}: {reason_of(error)}; mend that and try again"
        ) from error


@asynccontextmanager
async def open_source(data_dir: Path, *, nats_server: Path | None, clock: Callable[[], float]) -> AsyncIterator[Source]:
    """The bus in `data_dir`, held until this is left. `clock` gives Unix seconds.

    Raises StartupError when a daemon uses the directory or it holds no bus that can be moved, StorageUnavailableError.
    """
    kv = (data_dir / REPLICA).exists()
    if not kv and not (data_dir / STORE).exists():
        raise StartupError(f"{data_dir} holds no bus: name the data directory of the node that it is moved from")
    async with AsyncExitStack() as stack:
        stack.enter_context(DataDir(data_dir))
        if clustered(data_dir):
            raise StartupError(f"{data_dir} belongs to a cluster: its bus is in the kv already")
        if (data_dir / BUS_KEYS).exists() or not (data_dir / MESSAGES).exists():
            raise StartupError(
                f"the messages of {data_dir} may be in an external nats-server: make a backup, restore it into a new "
                "directory, and move that"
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
            raise StartupError(f"the bus in {data_dir} has no users yet: found one with unibus init at the new node")
        yield Source(data_dir, store, blobs, server, b64u(digest(first[0].value)), clock)


async def _kv(
    data_dir: Path, server: Private, stack: AsyncExitStack, clock: Callable[[], float]
) -> tuple[Store, BlobStore]:
    """The store of a node that was alone; what its replica has not caught up with is in the server."""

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
        with contextlib.suppress(StorageUnavailableError):  # then it counts as a node that is away until it is removed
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
