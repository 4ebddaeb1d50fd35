"""A store of several blocks, whose reads a test can delay and count."""

import asyncio
import os
import threading
import time
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.support.broker.blocks import BLOCK_BYTES, count_bytes_read
from tests.support.broker.harness import (
    OTHER_ROOM,
    ROOM,
    TIMEOUT,
    BrokerHarness,
    LogRecorder,
    TablePolicy,
    build_broker,
)
from tests.support.processes import trace_nats_server
from unibus._util.tasks import cancel_tasks
from unibus.crypto.encoding import dump_json
from unibus.model import subjects
from unibus.server.broker.filestore import block_files
from unibus.server.broker.indexes import keeper, loading_gate
from unibus.server.broker.session import services
from unibus.server.broker.settings.options import BrokerOptions

FRAME_BYTES = 900_000
FRAMES_PER_BLOCK = BLOCK_BYTES // FRAME_BYTES
BLOCKS = 8
"""The blocks of another room on each side of the quiet room's message."""
MIDDLE_FRAME = BLOCKS * FRAMES_PER_BLOCK + 2


def trace_blocks(data_dir: Path, *options: str, skip_last: bool = False) -> AbstractAsyncContextManager[None]:
    paths = sorted(data_dir.rglob(f"streams/{subjects.STREAM}/msgs/*.blk"), key=lambda path: int(path.stem))
    if skip_last:
        paths.pop()
    blocks = [f"--trace-path={path}" for path in paths]
    return trace_nats_server(data_dir, data_dir.with_suffix(".trace"), *options, *blocks)


def slow_reads(data_dir: Path, seconds: float, *, skip_last: bool = False) -> AbstractAsyncContextManager[None]:
    """Delay each read of a block, even a read that the page cache serves. `skip_last` exempts the newest block."""
    delay = f"--inject=read:delay_enter={round(seconds * 1000)}ms"
    return trace_blocks(data_dir, "--trace=read", delay, skip_last=skip_last)


def start_counting_blocks(data_dir: Path) -> Callable[[], int]:
    before = count_bytes_read(data_dir)
    return lambda: round((count_bytes_read(data_dir) - before) / BLOCK_BYTES)


@contextmanager
def hold_keeper(monkeypatch: pytest.MonkeyPatch) -> Iterator[threading.Event]:
    """Hold the keeper after the newest three blocks until the event is set, in a store that counts as very large."""
    event = threading.Event()

    def read_first_sequence(directory: Path, block: block_files.BlockId) -> int:
        if block.number <= 2 * BLOCKS - 3:
            event.wait(TIMEOUT)
        return block_files.read_first_sequence(directory, block)

    monkeypatch.setattr(keeper, "read_first_sequence", read_first_sequence)
    monkeypatch.setattr(keeper, "MAX_UNLOADED_BYTES", 0)
    monkeypatch.setattr(loading_gate, "MAX_UNGATED_BYTES", 0)
    try:
        yield event
    finally:
        event.set()


@dataclass
class LargeStore(BrokerHarness):
    """A broker whose `ROOM` has three frames, with `BLOCKS` blocks of another room between each two."""

    data_dir: Path = Path()

    @property
    def session(self) -> services.NatsSession:
        return self.broker.supervisor.running()

    async def fill(self) -> None:
        async with self.connect(self.member(ROOM, OTHER_ROOM)) as connection:
            await connection.publish()
            for _ in range(2):
                for _ in range(BLOCKS * FRAMES_PER_BLOCK):
                    await connection.publish(OTHER_ROOM, os.urandom(FRAME_BYTES))
                await connection.publish()

    @asynccontextmanager
    async def sending(self) -> AsyncIterator[None]:
        """Keep a write waiting, which makes every other request wait for a long read too."""

        async def send() -> None:
            while True:
                await self.session.conns.core.publish(subjects.room_messages(OTHER_ROOM, "sender"), os.urandom(8))
                await asyncio.sleep(0.1)

        task = asyncio.create_task(send())
        try:
            yield
        finally:
            await cancel_tasks(task)

    async def lock_store(self) -> None:
        """Start a purge, which holds the store's lock while it reads. Do not wait for the response."""
        request = dump_json({"filter": subjects.room_messages(ROOM), "seq": 2})
        core = self.session.conns.core
        await core.publish(f"$JS.API.STREAM.PURGE.{subjects.STREAM}", request, reply=core.new_inbox())


async def fill_store(data_dir: Path) -> None:
    async with run_broker(data_dir) as store:
        await store.fill()


@asynccontextmanager
async def run_broker(data_dir: Path, clock: Callable[[], float] = time.time) -> AsyncIterator[LargeStore]:
    policy = TablePolicy()
    log = LogRecorder()
    broker = build_broker(BrokerOptions(data_dir, port=0), policy, log.logger, clock=clock)
    await broker.start()
    try:
        yield LargeStore(broker, policy, log, data_dir=data_dir)
    finally:
        await broker.stop()
