"""Three daemons with a fleet's store, on the real disk. Routes use TLS, and clients do not."""

import asyncio
import contextlib
import os
import shutil
import struct
import time
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path

import aiohttp
from tests.support.broker.blocks import count_bytes_read

from bench.fleet.blocks import write_blocks
from bench.fleet.dormant import count_frames
from bench.fleet.node import Node
from bench.fleet.probe import SEND_TIMEOUT
from bench.fleet.store import OWNER, REPORTS_PER_SECOND, count_reports, generate_frames, write_records
from bench.fleet.week import drop_page_cache
from bench.harness import MEGABYTE
from bench.support.processes import daemon_pid, nats_server_pid, peak_memory_bytes
from unibus import UnibusError, connect
from unibus.deploy import local
from unibus.deploy.ports import free_nodes
from unibus.errors import UnavailableError
from unibus.model.api.health import Health
from unibus.model.subjects import STREAM
from unibus.server.backup.migration_source import export_bus
from unibus.server.data_dir import MESSAGES_DIR

POLL_INTERVAL = 0.5
COUNT_TIMEOUT = 30.0
EXPIRED_SECONDS = 600
_RAFT_SNAPSHOT_HEADER = struct.Struct("<QQI")  # term, index, and the length of the list of peers
_CLIENT_TLS_SETTINGS = ("UNIBUS_TLS_CERT", "UNIBUS_TLS_KEY")


class ClusterNode(Node):
    """One node of a `FleetCluster`."""

    def __init__(self, base: Path, specs: list[local.LocalNode], spec: local.LocalNode) -> None:
        super().__init__(base / spec.name, (spec.http_port, spec.nats_port))
        self.name = spec.name
        self.blocks = self.data / MESSAGES_DIR / f"jetstream/CORE/streams/{STREAM}/msgs"
        settings = {**local.environment(base, specs, spec), "UNIBUS_PUBLIC_URL": self.url}
        self.environment = {name: value for name, value in settings.items() if name not in _CLIENT_TLS_SETTINGS}


class FleetCluster:
    """`cgroups` has one cgroup for each node, or none.

    `oldest` is the Unix time of the store's first report.
    """

    def __init__(self, directory: Path, cgroups: Sequence[Path] = ()) -> None:
        directory.mkdir()
        specs = list(free_nodes())
        local.prepare(directory, specs, now=time.time(), random=os.urandom)
        self.directory = directory
        self.nodes = [ClusterNode(directory, specs, spec) for spec in specs]
        for node, cgroup in zip(self.nodes, cgroups, strict=False):
            node.cgroup = cgroup
        self.url = ",".join(node.url for node in self.nodes)
        self.oldest = time.time()

    async def start(self, *nodes: ClusterNode) -> None:
        """Start the given nodes, or all nodes, and wait until they are ready."""
        await asyncio.gather(*(node.start(settled=False, slow=False) for node in nodes or self.nodes))

    async def stop(self) -> None:
        await asyncio.gather(*(node.stop() for node in self.nodes))

    async def start_with_import(self, path: Path, sha256: str | None = None) -> None:
        """Start the nodes on empty directories, and wait until they have the bus in the file `path`."""
        importer = self.nodes[0]
        environment = importer.environment
        importer.environment = {**environment, "UNIBUS_IMPORT": str(path), "UNIBUS_IMPORT_SHA256": sha256 or ""}
        await self.start()
        await self.wait_for(lambda health: health.initialized and health.in_sync)
        importer.environment = environment

    async def build_store(self, megabytes: int) -> None:
        """Create the bus with `megabytes` of reports on each node, and leave the nodes stopped."""
        reports = count_reports(megabytes)
        source = Node(self.directory / "source")
        senders = await write_records(source.data, reports // REPORTS_PER_SECOND, ())
        await source.start(slow=False)
        await source.stop()
        export = self.directory / "export"
        _, sha256 = await export_bus(source.data, export, nats_server=None, clock=time.time, progress=lambda *_: None)
        await self.start_with_import(export, sha256)
        await self.stop()

        first, *others = self.nodes
        self.oldest = time.time() - reports / REPORTS_PER_SECOND
        write_blocks(first.blocks, generate_frames(senders, reports, 0))
        for node in others:
            shutil.rmtree(node.blocks)
            shutil.copytree(first.blocks, node.blocks)
        for node in self.nodes:
            _forget_empty_streams(node)
        os.sync()
        drop_page_cache(self.directory)
        await self.start()  # nats-server indexes the blocks
        await asyncio.wait_for(self.wait_for(lambda health: bool(health.broker.stored_bytes), [first]), COUNT_TIMEOUT)
        stored = (await first.fetch_health()).broker.stored_bytes or 0
        await self.stop()
        if abs(stored / MEGABYTE - megabytes) > megabytes / 100:
            raise UnibusError(
                f"nats-server found {stored / MEGABYTE} of {megabytes} MB: check the format of its blocks"
            )

    async def wait_for(self, condition: Callable[[Health], bool], nodes: Iterable[ClusterNode] = ()) -> None:
        """Wait until the given nodes, or all nodes, have each reported `condition`."""
        for node in nodes or self.nodes:
            while True:
                with contextlib.suppress(aiohttp.ClientError):
                    if condition(await node.fetch_health()):
                        break
                await asyncio.sleep(POLL_INTERVAL)

    async def wait_ok(self) -> None:
        await self.wait_for(lambda health: health.status == "ok")

    async def find_leader(self) -> ClusterNode:
        """Return the leader of the message stream."""
        status = (await self.nodes[0].fetch_health()).cluster
        assert status is not None
        return next(node for node in self.nodes if node.name == status.streams[STREAM].leader)

    async def read_old_message(self) -> None:
        """Wait for the first message of the quiet room after the middle of the store."""
        since = datetime.fromtimestamp((self.oldest + time.time()) / 2, UTC)
        async with connect(self.url, OWNER) as owner:
            async for message in (await owner.room("quiet")).messages(since, limit=1):
                if message.sent_at > since + timedelta(minutes=2):
                    raise UnibusError(f"the reader skipped from {since} to {message.sent_at}")

    async def expire_reports(self, reports_per_second: float = 0) -> None:
        """Let the fleet's oldest ten minutes expire, wait until they are gone, and remove the limit again."""
        async with connect(self.url, OWNER, timeout=SEND_TIMEOUT) as owner:
            room = await owner.room("fleet")
            (first,) = [message async for message in room.messages("start", limit=1, on_rejected=lambda _: None)]
            self.oldest = first.sent_at.timestamp() + EXPIRED_SECONDS
            started = time.monotonic()
            remaining = await count_frames(owner, room) - 0.997 * EXPIRED_SECONDS * REPORTS_PER_SECOND
            await room.set_retention(max_age=int(time.time() - self.oldest), max_bytes=None)
            while True:
                with contextlib.suppress(UnavailableError):
                    if await count_frames(owner, room) <= remaining + reports_per_second * (time.monotonic() - started):
                        break
                await asyncio.sleep(POLL_INTERVAL)
            await room.set_retention(max_age=None, max_bytes=None)

    def describe_memory(self) -> str:
        nats_server = max(peak_memory_bytes(nats_server_pid(node.data)) for node in self.nodes) / MEGABYTE
        daemon = max(peak_memory_bytes(daemon_pid(node.data)) for node in self.nodes) / MEGABYTE
        return (
            f"highest peak memory since the nodes' starts: nats-server {nats_server:,.0f} MB, daemon {daemon:,.0f} MB"
        )

    def count_megabytes_read(self) -> list[float]:
        """Return what each nats-server has read since its start, including from its sockets."""
        return [count_bytes_read(node.data) / MEGABYTE for node in self.nodes]


def _forget_empty_streams(node: ClusterNode) -> None:
    """Delete the Raft state of the streams that were empty, or nats-server would truncate the new blocks to match."""
    for path in list((node.data / MESSAGES_DIR).glob("jetstream/SYS/_js_/S-*/snapshots/*")):
        snapshot = path.read_bytes()
        _, _, peer_bytes = _RAFT_SNAPSHOT_HEADER.unpack_from(snapshot)
        _magic, _version, messages, *_ = snapshot[_RAFT_SNAPSHOT_HEADER.size + peer_bytes :]
        if not messages:
            shutil.rmtree(path.parents[1])


@asynccontextmanager
async def run_aged_cluster(
    directory: Path, megabytes: int, cgroups: Sequence[Path] = ()
) -> AsyncIterator[FleetCluster]:
    """Build a store, and start the nodes. The exit stops them, and deletes their data."""
    cluster = FleetCluster(directory, cgroups)
    try:
        await cluster.build_store(megabytes)
        await cluster.start()
        yield cluster
    finally:
        await cluster.stop()
        for node in cluster.nodes:
            shutil.rmtree(node.data, ignore_errors=True)
