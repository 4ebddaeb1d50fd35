"""Migration source and target for tests, with real stores and a fake message stream."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path

from tests.integration.server.services.harness import TOKEN, ServiceHarness, open_services
from tests.support.archives import without_triggers
from tests.support.builders import SIGNED_AT
from unibus.crypto.encoding import b64u
from unibus.errors import ConstraintError
from unibus.model.backup import BackupHeader, BlobPart, ManifestLine, MessagesPart, RecordsPart, write_line
from unibus.model.migration import MigrationFile
from unibus.server.backup.export import hash_file, write_heads
from unibus.server.backup.migration_target import MigrationService
from unibus.server.services.interfaces import StreamState
from unibus.server.store.blobs.files import FileBlobStore

STOPPED_AT = SIGNED_AT + 10
"""When the source stopped, in Unix seconds."""
NOW = SIGNED_AT + 20
FRAMES = b"stream snapshot"
STREAM_STATE = StreamState(3, 99, 1, 3)


@dataclass
class FakeMessageImporter:
    """An in-memory `MessageImporter`."""

    state: StreamState = field(default_factory=lambda: StreamState(0, 0, 1, 0))

    async def capacity(self) -> int:
        return 2**30

    async def matches(self, state: StreamState) -> bool:
        return self.state == state

    async def import_snapshot(self, path: Path, state: StreamState, source: str) -> None:
        assert source
        if self.state.last and self.state != state:
            raise ConstraintError("the bus has messages already")
        assert await asyncio.to_thread(path.read_bytes) == FRAMES
        self.state = state


class Export:
    """The data to migrate, based on the store snapshot `records`."""

    def __init__(self, records: Path, bus: str) -> None:
        self.records = records
        self.header = BackupHeader(bus=bus, at=STOPPED_AT, node="")
        self.frames = FRAMES
        self.blobs: list[BlobPart] = []

    @classmethod
    async def from_node(cls, node: ServiceHarness, records: Path) -> "Export":
        await node.store.snapshot(records)
        return cls(records, str(node.cache.directory.bus))

    def manifest(self) -> bytes:
        snapshot = self.records.with_suffix(".messages")
        snapshot.write_bytes(FRAMES)
        size, digest = hash_file(snapshot)
        frames = MessagesPart(
            size=size,
            sha256=digest,
            messages=STREAM_STATE.messages,
            bytes=STREAM_STATE.bytes,
            first=STREAM_STATE.first,
            last=STREAM_STATE.last,
        )
        size, digest = hash_file(self.records)
        path = self.records.with_suffix(".manifest")
        with path.open("wb") as file:
            lines: list[ManifestLine] = [self.header, frames, *self.blobs, RecordsPart(size=size, sha256=digest)]
            file.write(b"".join(map(write_line, lines)))
            write_heads(self.records, file)
        return path.read_bytes()

    def alter(self, statement: str, *values: object) -> None:
        """Run SQL on the snapshot, and assert that it changes a row."""
        with without_triggers(self.records) as db:
            assert db.execute(statement, values).rowcount > 0


@dataclass
class Target:
    """The target node of a migration."""

    node: ServiceHarness
    service: MigrationService
    messages: FakeMessageImporter

    async def send(self, file: MigrationFile, data: bytes) -> None:
        """Upload a file in two parts, and import it."""
        middle = len(data) // 2
        await self.service.receive_part(TOKEN, file, 0, data[:middle])
        await self.service.receive_part(TOKEN, file, middle, data[middle:])
        await self.service.import_file(TOKEN, file, ignore_progress)

    async def begin(self, export: Export) -> None:
        """Send the manifest and the records, which starts the migration."""
        await self.send("manifest", export.manifest())
        await self.send("records", export.records.read_bytes())
        await self.node.cache.load()

    async def migrate(self, export: Export) -> None:
        """Run a complete migration."""
        await self.begin(export)
        await self.send("messages", export.frames)
        await self.service.finish(TOKEN, ignore_progress)
        await self.node.cache.load()


def ignore_progress(*_: object) -> None:
    pass


@asynccontextmanager
async def open_target(path: Path, *, token: str | None = TOKEN, shared: bool = True) -> AsyncIterator[Target]:
    await asyncio.to_thread(path.mkdir)
    async with open_services(path / "unibus.db", now=NOW, bootstrap=token) as node:
        messages = FakeMessageImporter()
        service = MigrationService(
            cache=node.cache,
            store=node.store,
            blobs=await FileBlobStore.open(path / "blobs"),
            messages=messages,
            audit=node.audit,
            bootstrap=lambda: token,
            clock=lambda: NOW,
            work_dir=path / "migrating",
            shared=shared,
        )
        yield Target(node, service, messages)


UNKNOWN_BLOB = b64u(bytes(32))
