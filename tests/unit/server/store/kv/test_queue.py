"""Batching, timeouts and error propagation in the write queue."""

import asyncio
from collections.abc import Sequence

import pytest

from unibus._util.tasks import resolve_future
from unibus.errors import NoQuorumError, StorageUnavailableError
from unibus.server.store.kv.queue import BatchQueue, QueuedWrite


class FakeServer:
    """Records batches and completes them once `open` is set."""

    def __init__(self) -> None:
        self.batches: list[list[str]] = []
        self.open = asyncio.Event()
        self.error: Exception | None = None

    async def serve(self, batch: Sequence[QueuedWrite[str, str]]) -> None:
        self.batches.append([waiter.item for waiter in batch])
        await self.open.wait()
        if self.error is not None:
            raise self.error
        for waiter in batch:
            resolve_future(waiter.future, waiter.item.upper())


async def test_batches_respect_limits() -> None:
    server = FakeServer()
    queue = BatchQueue(server.serve, max_items=3, max_bytes=10, timeout=20)
    sizes = {"a": 1, "b": 1, "c": 1, "d": 1, "e": 1, "large": 99, "f": 10, "g": 1}
    tasks = [asyncio.create_task(queue.put(item, size)) for item, size in sizes.items()]
    await asyncio.sleep(0)
    server.open.set()
    assert await asyncio.gather(*tasks) == ["A", "B", "C", "D", "E", "LARGE", "F", "G"]
    assert server.batches == [["a", "b", "c"], ["d", "e"], ["large"], ["f"], ["g"]]
    assert await queue.put("h") == "H"


async def test_expired_item_is_never_written() -> None:
    server = FakeServer()
    queue = BatchQueue(server.serve, max_items=1, max_bytes=10, timeout=0.3)
    in_flight = asyncio.create_task(queue.put("in flight"))
    await asyncio.sleep(0)
    with pytest.raises(StorageUnavailableError, match="timed out"):
        await queue.put("late")
    cancelled = asyncio.create_task(queue.put("left"))
    await asyncio.sleep(0)
    cancelled.cancel()
    await asyncio.wait([cancelled])
    server.open.set()
    assert await in_flight == "IN FLIGHT"  # an in-flight item never times out
    assert server.batches == [["in flight"]]


async def test_error_reaches_whole_batch() -> None:
    server = FakeServer()
    server.open.set()
    queue = BatchQueue(server.serve, max_items=9, max_bytes=10, timeout=20)
    for server.error in (NoQuorumError("no quorum"), RuntimeError("a mistake")):
        errors = await asyncio.gather(queue.put("a"), queue.put("b"), return_exceptions=True)
        assert [(type(error), str(error)) for error in errors] == [(type(server.error), str(server.error))] * 2
    server.error = None
    assert await queue.put("c") == "C"
