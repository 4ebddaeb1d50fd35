"""Sweeping orphaned parts never leaves an entry that references a deleted part."""

import asyncio
import contextlib
import re
import sys
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path
from uuid import uuid4

import pytest

from tests.support.paths import ROOT
from tests.support.store.kv_servers import WAIT, Server, connect, jetstream, list_keys, node, put_raw, running
from unibus.deploy.ports import free_ports
from unibus.errors import StorageUnavailableError
from unibus.server.store.interface import Append
from unibus.server.store.kv.entry import pack, part_key

MIB = 1024 * 1024
SECOND = Append("log", 2, b"2" * 3 * MIB)


def later() -> float:
    """Return a cutoff that makes every part old enough to sweep."""
    return time.time() + 3600


@pytest.fixture(scope="module", params=[1, pytest.param(3, marks=pytest.mark.system)])
def servers(tmp_path_factory: pytest.TempPathFactory, request: pytest.FixtureRequest) -> Iterator[list[Server]]:
    with running(tmp_path_factory.mktemp("servers"), request.param) as started:
        yield started


@pytest.fixture
async def bucket(servers: list[Server], tmp_path: Path) -> AsyncIterator[str]:
    """A bucket with one large entry."""
    name = uuid4().hex
    async with node(servers[0], tmp_path / "first", name, replicas=len(servers)) as store:
        await store.append(Append("log", 1, b"1" * 2 * MIB))
    yield name
    await jetstream(servers[0], f"STREAM.DELETE.KV_{name}")


class Holding:
    """A TCP proxy that stalls from the first publish to a key matching `pattern` until `release`."""

    def __init__(self, port: int, what: bytes) -> None:
        self._target = port
        self._what = re.compile(rb"PUB \$KV\.\S+\.%s " % what)
        self._released = asyncio.Event()
        self._dropped = False
        self.held = asyncio.Event()

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        behind, to = await asyncio.open_connection("127.0.0.1", self._target)
        await asyncio.gather(self._pass(reader, to), self._pass(behind, writer), return_exceptions=True)

    def release(self) -> None:
        self._released.set()

    def drop(self) -> None:
        """Discard the stalled data."""
        self._dropped = True
        self._released.set()

    async def _pass(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        seen = b""
        while data := await reader.read(1 << 16):
            seen = (seen + data)[-(1 << 17) :]
            if self._what.search(seen):
                self.held.set()
                await self._released.wait()
                if self._dropped:
                    break
            writer.write(data)
            await writer.drain()
        writer.close()


@asynccontextmanager
async def writing(
    servers: list[Server], bucket: str, replica: Path
) -> AsyncIterator[tuple[asyncio.subprocess.Process, Holding]]:
    """Run a writer subprocess that stalls after three parts of a large entry."""
    holding = Holding(servers[-1].port, rb"part\.\S+\.3")
    (port,) = free_ports(1)
    async with await asyncio.start_server(holding.serve, "127.0.0.1", port):
        child = await asyncio.create_subprocess_exec(
            *(
                sys.executable,
                "-m",
                "tests.integration.server.store.kv.child",
                str(port),
                str(replica),
                bucket,
                str(len(servers)),
            ),
            stdout=asyncio.subprocess.PIPE,
            cwd=ROOT,
        )
        try:
            async with asyncio.timeout(WAIT):
                await holding.held.wait()
            yield child, holding
        finally:
            with contextlib.suppress(ProcessLookupError):
                child.kill()
            await child.wait()
            holding.drop()


async def test_what_a_killed_writer_left_is_swept_and_no_more(
    servers: list[Server], bucket: str, tmp_path: Path
) -> None:
    kept = set(await list_keys(servers[0], bucket, "part.>"))
    async with writing(servers, bucket, tmp_path / "child"):
        pass
    left = set(await list_keys(servers[0], bucket, "part.>"))
    assert len(left) == len(kept) + 3
    async with node(servers[0], tmp_path / "a", bucket, replicas=len(servers)) as store:
        assert await store.sweep_parts(time.time() - 3600) == 0
        assert set(await list_keys(servers[0], bucket, "part.>")) == left, "recent parts were swept"
        assert await store.sweep_parts(later()) == 1
        (filled,) = set(await list_keys(servers[0], bucket, "part.>")) - kept
        assert filled not in left
        assert await store.sweep_parts(later()) == 0
    async with node(servers[-1], tmp_path / "b", bucket, name="b", replicas=len(servers)) as other:
        assert await other.sweep_parts(later()) == 0
        assert set(await list_keys(servers[0], bucket, "part.>")) == kept | {filled}
        await other.append(SECOND)
    await check_all_is_read(servers, bucket, tmp_path)


async def test_a_writer_that_was_held_up_and_goes_on_names_no_swept_part(
    servers: list[Server], bucket: str, tmp_path: Path
) -> None:
    async with writing(servers, bucket, tmp_path / "child") as (child, holding):
        async with node(servers[0], tmp_path / "a", bucket, replicas=len(servers)) as store:
            assert await store.sweep_parts(later()) == 1
        holding.release()
        assert child.stdout is not None
        async with asyncio.timeout(WAIT):
            said = await child.stdout.readline()
    assert said != b"written\n"
    await check_all_is_read(servers, bucket, tmp_path)


async def test_parts_of_an_entry_that_is_on_its_way_are_not_named_by_it(
    servers: list[Server], bucket: str, tmp_path: Path
) -> None:
    """The parts are stored, but the entry is delayed in the network."""
    holding = Holding(servers[-1].port, rb"log\.log\.2")
    (port,) = free_ports(1)
    async with await asyncio.start_server(holding.serve, "127.0.0.1", port):
        slow = node(servers[-1], tmp_path / "slow", bucket, replicas=len(servers), dial=lambda: connect(port))
        async with node(servers[0], tmp_path / "a", bucket, name="a", replicas=len(servers)) as store, slow as writer:
            appending = asyncio.create_task(writer.append(SECOND))
            async with asyncio.timeout(WAIT):
                await holding.held.wait()
            assert await store.sweep_parts(later()) == 1
            holding.release()
            with contextlib.suppress(StorageUnavailableError):
                await appending
    await check_all_is_read(servers, bucket, tmp_path)


async def test_parts_whose_entry_came_late_stay_however_often_they_are_looked_at(
    servers: list[Server], bucket: str, tmp_path: Path
) -> None:
    """Many other writes separate the entry from its last part."""
    tag = bytes(range(16))
    stored = pack([SECOND], tag)
    for number, part in enumerate(stored.parts):
        await put_raw(servers[0], bucket, part_key(tag, number), part)
    async with node(servers[0], tmp_path / "a", bucket, replicas=len(servers)) as store:
        for position in range(1, 30):
            await store.append(Append("other", position, b"x"))
        await put_raw(servers[0], bucket, "log.log.2", stored.data)
        await store.sync()
        for _ in range(2):
            assert await store.sweep_parts(later()) == 0
    async with node(servers[-1], tmp_path / "b", bucket, replicas=len(servers)) as other:
        assert await other.sweep_parts(later()) == 0
    await check_all_is_read(servers, bucket, tmp_path)


async def check_all_is_read(servers: list[Server], bucket: str, tmp_path: Path) -> None:
    """Check that a new node can replicate the whole bucket and extend the log."""
    async with node(servers[0], tmp_path / "fresh", bucket, name="fresh", replicas=len(servers)) as store:
        last = await store.last("log")
        assert last is not None
        if last.position == 1:
            await store.append(SECOND)
        entries = [*await store.entries("log", 0, 1), *await store.entries("log", 1, 10)]  # each is a page of its own
    assert [entry.position for entry in entries] == [1, 2]
    assert entries[0].value == b"1" * 2 * MIB
    assert entries[1].value[:1] * len(entries[1].value) == entries[1].value
