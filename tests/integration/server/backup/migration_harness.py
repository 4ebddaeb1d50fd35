"""Migration source and target for tests, with real stores and a fake message stream."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path

from tests.integration.server.services.running import TOKEN, Node, running
from tests.support.archives import without_triggers
from tests.support.builders import AT
from unibus.crypto.encoding import b64u
from unibus.errors import ConstraintError
from unibus.model.backup import Header, Line, Messages, Records, StoredBlob, write_line
from unibus.server.backup.export import measure, write_heads
from unibus.server.backup.migration_target import Moving
from unibus.server.services.interfaces import StreamState
from unibus.server.store.blobs.files import FileBlobs

ENDED = AT + 10
"""When the source stopped, in Unix seconds."""
NOW = AT + 20
FRAMES = b"stream snapshot"
HELD = StreamState(3, 99, 1, 3)


@dataclass
class NotedMessages:
    """An in-memory `MessageImporter`."""

    state: StreamState = field(default_factory=lambda: StreamState(0, 0, 1, 0))

    async def holds(self, state: StreamState) -> bool:
        return self.state == state

    async def take_in(self, path: Path, state: StreamState) -> None:
        if self.state.last and self.state != state:
            raise ConstraintError("the bus has messages already")
        assert await asyncio.to_thread(path.read_bytes) == FRAMES
        self.state = state


class Sent:
    """The data to migrate, based on the store snapshot `records`."""

    def __init__(self, records: Path, bus: str) -> None:
        self.records = records
        self.header = Header(bus=bus, at=ENDED, node="")
        self.frames = FRAMES
        self.blobs: list[StoredBlob] = []

    @classmethod
    async def of(cls, node: Node, records: Path) -> "Sent":
        await node.store.snapshot(records)
        return cls(records, str(node.books.directory.bus))

    def manifest(self) -> bytes:
        held = self.records.with_suffix(".messages")
        held.write_bytes(FRAMES)
        size, digest = measure(held)
        frames = Messages(
            size=size, sha256=digest, messages=HELD.messages, bytes=HELD.bytes, first=HELD.first, last=HELD.last
        )
        size, digest = measure(self.records)
        path = self.records.with_suffix(".manifest")
        with path.open("wb") as file:
            lines: list[Line] = [self.header, frames, *self.blobs, Records(size=size, sha256=digest)]
            file.write(b"".join(map(write_line, lines)))
            write_heads(self.records, file)
        return path.read_bytes()

    def alter(self, statement: str, *values: object) -> None:
        """Run SQL on the snapshot, and assert that it changes a row."""
        with without_triggers(self.records) as db:
            assert db.execute(statement, values).rowcount > 0


@dataclass
class Place:
    """The target node of a migration."""

    node: Node
    moving: Moving
    messages: NotedMessages

    async def begin(self, sent: Sent) -> None:
        """Send the manifest and the records, which starts the migration."""
        await self.moving.take_manifest(TOKEN, blocks(sent.manifest()))
        await self.moving.take_records(TOKEN, blocks(sent.records.read_bytes()))
        await self.node.books.load()

    async def take(self, sent: Sent) -> None:
        """Run a complete migration."""
        await self.begin(sent)
        await self.moving.take_messages(TOKEN, blocks(sent.frames))
        await self.moving.finish(TOKEN)
        await self.node.books.load()


async def blocks(data: bytes) -> AsyncIterator[bytes]:
    for start in range(0, len(data), 1000):
        yield data[start : start + 1000]


@asynccontextmanager
async def place(path: Path, *, token: str | None = TOKEN, shared: bool = True) -> AsyncIterator[Place]:
    await asyncio.to_thread(path.mkdir)
    async with running(path / "unibus.db", now=NOW, bootstrap=token) as node:
        messages = NotedMessages()
        moving = Moving(
            books=node.books,
            store=node.store,
            blobs=await FileBlobs.open(path / "blobs"),
            messages=messages,
            audit=node.audit,
            bootstrap=lambda: token,
            clock=lambda: NOW,
            work=path / "moving",
            shared=shared,
        )
        yield Place(node, moving, messages)


NO_BLOB = b64u(bytes(32))
