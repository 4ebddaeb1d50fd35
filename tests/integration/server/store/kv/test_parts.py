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
from tests.support.store.kv_servers import (
    TIMEOUT,
    JetStreamServer,
    connect,
    jetstream,
    list_keys,
    open_kv_store,
    put_raw,
    run_servers,
)
from unibus.deploy.ports import free_ports
from unibus.errors import StorageUnavailableError
from unibus.server.store.interface import Append
from unibus.server.store.kv.entry import pack, part_key

MIB = 1024 * 1024
SECOND = Append("log", 2, b"2" * 3 * MIB)


def future_cutoff() -> float:
    """Return a cutoff that makes every part old enough to sweep."""
    return time.time() + 3600


@pytest.fixture(scope="module", params=[1, pytest.param(3, marks=pytest.mark.system)])
def servers(
    tmp_path_factory: pytest.TempPathFactory, request: pytest.FixtureRequest
) -> Iterator[list[JetStreamServer]]:
    with run_servers(tmp_path_factory.mktemp("servers"), request.param) as cluster:
        yield cluster


@pytest.fixture
async def bucket(servers: list[JetStreamServer], tmp_path: Path) -> AsyncIterator[str]:
    """A bucket with one large entry."""
    name = uuid4().hex
    async with open_kv_store(servers[0], tmp_path / "first", name, replicas=len(servers)) as store:
        await store.append(Append("log", 1, b"1" * 2 * MIB))
    yield name
    await jetstream(servers[0], f"STREAM.DELETE.KV_{name}")


class StallingProxy:
    """A TCP proxy that stalls from the first publish to a key matching `pattern` until `release`."""

    def __init__(self, port: int, pattern: bytes) -> None:
        self._target = port
        self._pattern = re.compile(rb"PUB \$KV\.\S+\.%s " % pattern)
        self._released = asyncio.Event()
        self._dropped = False
        self.stalled = asyncio.Event()

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        upstream_reader, upstream_writer = await asyncio.open_connection("127.0.0.1", self._target)
        await asyncio.gather(
            self._forward(reader, upstream_writer), self._forward(upstream_reader, writer), return_exceptions=True
        )

    def release(self) -> None:
        self._released.set()

    def drop(self) -> None:
        """Discard the stalled data."""
        self._dropped = True
        self._released.set()

    async def _forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        window = b""
        while data := await reader.read(1 << 16):
            window = (window + data)[-(1 << 17) :]
            if self._pattern.search(window):
                self.stalled.set()
                await self._released.wait()
                if self._dropped:
                    break
            writer.write(data)
            await writer.drain()
        writer.close()


@asynccontextmanager
async def stalled_writer(
    servers: list[JetStreamServer], bucket: str, replica: Path
) -> AsyncIterator[tuple[asyncio.subprocess.Process, StallingProxy]]:
    """Run a writer subprocess that stalls after three parts of a large entry."""
    proxy = StallingProxy(servers[-1].port, rb"part\.\S+\.3")
    (port,) = free_ports(1)
    async with await asyncio.start_server(proxy.serve, "127.0.0.1", port):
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
            async with asyncio.timeout(TIMEOUT):
                await proxy.stalled.wait()
            yield child, proxy
        finally:
            with contextlib.suppress(ProcessLookupError):
                child.kill()
            await child.wait()
            proxy.drop()


@pytest.mark.system
async def test_only_orphaned_parts_are_swept(servers: list[JetStreamServer], bucket: str, tmp_path: Path) -> None:
    live_parts = set(await list_keys(servers[0], bucket, "part.>"))
    async with stalled_writer(servers, bucket, tmp_path / "child"):
        pass
    all_parts = set(await list_keys(servers[0], bucket, "part.>"))
    assert len(all_parts) == len(live_parts) + 3
    async with open_kv_store(servers[0], tmp_path / "a", bucket, replicas=len(servers)) as store:
        assert await store.sweep_parts(time.time() - 3600) == 0
        assert set(await list_keys(servers[0], bucket, "part.>")) == all_parts, "recent parts were swept"
        assert await store.sweep_parts(future_cutoff()) == 1
        (fence,) = set(await list_keys(servers[0], bucket, "part.>")) - live_parts
        assert fence not in all_parts
        assert await store.sweep_parts(future_cutoff()) == 0
    async with open_kv_store(servers[-1], tmp_path / "b", bucket, name="b", replicas=len(servers)) as other:
        assert await other.sweep_parts(future_cutoff()) == 0
        assert set(await list_keys(servers[0], bucket, "part.>")) == live_parts | {fence}
        await other.append(SECOND)
    await assert_bucket_readable(servers, bucket, tmp_path)


@pytest.mark.system
async def test_sweep_fences_stalled_writer(servers: list[JetStreamServer], bucket: str, tmp_path: Path) -> None:
    async with stalled_writer(servers, bucket, tmp_path / "child") as (child, proxy):
        async with open_kv_store(servers[0], tmp_path / "a", bucket, replicas=len(servers)) as store:
            assert await store.sweep_parts(future_cutoff()) == 1
        proxy.release()
        assert child.stdout is not None
        async with asyncio.timeout(TIMEOUT):
            output = await child.stdout.readline()
    assert output != b"written\n"
    await assert_bucket_readable(servers, bucket, tmp_path)


async def test_sweep_fences_in_flight_commit(servers: list[JetStreamServer], bucket: str, tmp_path: Path) -> None:
    """The parts are stored, but the entry is delayed in the network."""
    proxy = StallingProxy(servers[-1].port, rb"log\.log\.2")
    (port,) = free_ports(1)
    async with await asyncio.start_server(proxy.serve, "127.0.0.1", port):
        slow = open_kv_store(servers[-1], tmp_path / "slow", bucket, replicas=len(servers), dial=lambda: connect(port))
        async with (
            open_kv_store(servers[0], tmp_path / "a", bucket, name="a", replicas=len(servers)) as store,
            slow as writer,
        ):
            append_task = asyncio.create_task(writer.append(SECOND))
            async with asyncio.timeout(TIMEOUT):
                await proxy.stalled.wait()
            assert await store.sweep_parts(future_cutoff()) == 1
            proxy.release()
            with contextlib.suppress(StorageUnavailableError):
                await append_task
    await assert_bucket_readable(servers, bucket, tmp_path)


async def test_parts_of_delayed_entry_are_kept(servers: list[JetStreamServer], bucket: str, tmp_path: Path) -> None:
    """Many other writes separate the entry from its last part."""
    tag = bytes(range(16))
    packed_entry = pack(SECOND, tag)
    for number, part in enumerate(packed_entry.parts):
        await put_raw(servers[0], bucket, part_key(tag, number), part)
    async with open_kv_store(servers[0], tmp_path / "a", bucket, replicas=len(servers)) as store:
        for position in range(1, 30):
            await store.append(Append("other", position, b"x"))
        await put_raw(servers[0], bucket, "log.log.2", packed_entry.data)
        await store.sync()
        for _ in range(2):
            assert await store.sweep_parts(future_cutoff()) == 0
    async with open_kv_store(servers[-1], tmp_path / "b", bucket, replicas=len(servers)) as other:
        assert await other.sweep_parts(future_cutoff()) == 0
    await assert_bucket_readable(servers, bucket, tmp_path)


async def assert_bucket_readable(servers: list[JetStreamServer], bucket: str, tmp_path: Path) -> None:
    """Check that a new node can replicate the whole bucket and extend the log."""
    async with open_kv_store(servers[0], tmp_path / "fresh", bucket, name="fresh", replicas=len(servers)) as store:
        last = await store.last("log")
        assert last is not None
        if last.position == 1:
            await store.append(SECOND)
        entries = [*await store.entries("log", 0, 1), *await store.entries("log", 1, 10)]  # each is a page of its own
    assert [entry.position for entry in entries] == [1, 2]
    assert entries[0].value == b"1" * 2 * MIB
    assert entries[1].value[:1] * len(entries[1].value) == entries[1].value
