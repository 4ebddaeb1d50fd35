"""Opens the stores for records and blobs: SQLite and files on a single node, JetStream in a cluster.

Must never open one kind of store on the data of the other: the bus would seem to be gone, and could be created a second
time.
"""

import time
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from dataclasses import dataclass
from pathlib import Path

from structlog.typing import FilteringBoundLogger

from unibus.errors import StartupError, StorageUnavailableError
from unibus.server.backup.migration_marker import check_not_moved
from unibus.server.broker.cluster.monitor import RECORDS
from unibus.server.daemon.config.options import Options
from unibus.server.data_dir import COMMITTED_BLOBS, MESSAGES, REPLICA, STORE, clustered, open_sqlite
from unibus.server.store.blobs.interface import BlobStore
from unibus.server.store.blobs.objects.connection import CoreLink
from unibus.server.store.blobs.objects.engine import ObjectBlobs
from unibus.server.store.damage import DamageTracker
from unibus.server.store.interface import Store
from unibus.server.store.kv.engine import KvStore
from unibus.server.store.kv.node import Dial

_ALONE = Path(MESSAGES) / "jetstream" / "CORE" / "streams" / "KV_unibus"
"""Where a nats-server keeps a bucket that it made while it was in no cluster."""
_BESIDE = (Path(MESSAGES) / "jetstream" / "CORE" / "streams" / "ROOMS", COMMITTED_BLOBS)
"""What is made after the store of a node on sqlite, and never without it."""


@dataclass(frozen=True, slots=True)
class Engine:
    """The stores for records and blobs. `kv` and `link` are None with SQLite."""

    store: Store
    blobs: BlobStore
    kv: KvStore | None = None
    link: CoreLink | None = None


async def open_engine(
    options: Options,
    stack: AsyncExitStack,
    log: FilteringBoundLogger,
    *,
    dial: Dial,
    beat: Callable[[], bytes],
    durable: Callable[[], Awaitable[bool]],
    full: Callable[[], bool],
    damage: DamageTracker,
) -> Engine:
    """The engine that was asked for, until `stack` is closed. `dial`, `beat` and `durable` are as `KvStore.open` takes
    them, `full` as `ObjectBlobs` does.

    Raises StartupError.
    """
    check_data(options.data_dir, options.store, in_cluster=options.cluster is not None)
    try:
        if options.store == "sqlite":
            return Engine(*await open_sqlite(options.data_dir, stack, damage))
        kv = await KvStore.open(
            options.data_dir / REPLICA,
            dial,
            node=options.node_name,
            replicas=options.replicas,
            log=log,
            clock=time.time,
            beat=beat,
            durable=durable,
        )
    except StorageUnavailableError as error:
        raise StartupError(error.message) from error
    stack.push_async_callback(kv.close)
    link = CoreLink(dial)
    blobs = ObjectBlobs(link.client, replicas=options.replicas, clock=time.time, beside=RECORDS, full=full)
    return Engine(kv, blobs, kv, link)


def check_data(data_dir: Path, store: str, *, in_cluster: bool) -> None:
    """Return if what lies in `data_dir` is this engine's, or nothing. Raises StartupError."""
    check_not_moved(data_dir)
    if store == "kv" and (data_dir / STORE).exists():
        raise StartupError(
            f"{data_dir} holds a bus on sqlite: "
            "start with another --data-dir, and move the bus with unibus migrate-to-kv"
        )
    if store == "sqlite" and (data_dir / REPLICA).exists():
        raise StartupError(f"{data_dir} belongs to a node with --store kv: say so, or name another --data-dir")
    records = data_dir / STORE
    lost = store == "sqlite" and not (records.exists() and records.stat().st_size)
    if lost and any((data_dir / made).exists() for made in _BESIDE):
        # A new store would know none of the rooms, and what is in no room's records is cleared away.
        raise StartupError(
            f"{data_dir} holds messages and blobs, but {STORE} is gone or empty: "
            "put it back, or move the directory away and restore a backup"
        )
    if in_cluster and (data_dir / _ALONE).exists() and not clustered(data_dir):
        raise StartupError(
            f"{data_dir} holds a bus of one node, which nats-server does not take into a cluster: "
            "start with another --data-dir, and move the bus with unibus migrate-to-kv"
        )
    if not in_cluster and clustered(data_dir):
        # nats-server does not load what several were to keep, and would begin anew in its place.
        raise StartupError(
            f"{data_dir} belongs to a node of a cluster: start it with --cluster-name, --routes and the rest, as before"
        )
