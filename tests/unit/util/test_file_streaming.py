"""Ordering, backpressure and shutdown of `DoubleBuffer`."""

import asyncio
import gc

import pytest

from unibus._util.file_streaming import BATCH_BYTES, DoubleBuffer

PIECE = b"x" * (BATCH_BYTES // 2)


class FakeProcessor:
    """Records batch sizes. Each call blocks until `resume` is set."""

    def __init__(self, error: Exception | None = None) -> None:
        self.sizes: list[int] = []
        self.started = asyncio.Event()
        self.resume = asyncio.Event()
        self.running = 0
        self.error = error

    async def __call__(self, pieces: list[bytes]) -> None:
        assert not self.running
        self.running += 1
        self.started.set()
        await self.resume.wait()
        self.running -= 1
        if self.error is not None:
            raise self.error
        self.sizes.append(sum(map(len, pieces)))


async def test_batches_are_processed_in_order() -> None:
    processor = FakeProcessor()
    processor.resume.set()
    async with DoubleBuffer(processor) as buffer:
        for _ in range(5):
            await buffer.write(PIECE)
    assert processor.sizes == [BATCH_BYTES, BATCH_BYTES, BATCH_BYTES // 2]


async def test_backpressure() -> None:
    processor = FakeProcessor()

    async def feed() -> None:
        async with DoubleBuffer(processor) as buffer:
            for _ in range(6):
                await buffer.write(PIECE)

    task = asyncio.create_task(feed())
    await processor.started.wait()
    for _ in range(20):
        await asyncio.sleep(0)
    assert (processor.sizes, processor.running, task.done()) == ([], 1, False)
    processor.resume.set()
    await task
    assert processor.sizes == [BATCH_BYTES, BATCH_BYTES, BATCH_BYTES, 0]


async def test_partial_batch_is_flushed_after_delay() -> None:
    processor = FakeProcessor()
    processor.resume.set()
    async with asyncio.timeout(10), DoubleBuffer(processor) as buffer:
        await buffer.write(PIECE)
        await processor.started.wait()
        await buffer.write(PIECE)
    assert processor.sizes == [BATCH_BYTES // 2, BATCH_BYTES // 2]


async def test_error_is_raised_by_next_flush() -> None:
    processor = FakeProcessor(error=ValueError("full"))
    processor.resume.set()

    async def feed() -> None:
        async with DoubleBuffer(processor) as buffer:
            for _ in range(4):
                await buffer.write(PIECE)

    with pytest.raises(ValueError, match="full"):
        await feed()


@pytest.mark.parametrize("exc_type", [ConnectionError, asyncio.CancelledError])
async def test_exit_on_error_waits_for_batch(exc_type: type[BaseException]) -> None:
    processor = FakeProcessor()

    async def feed_and_fail() -> None:
        async with DoubleBuffer(processor) as buffer:
            await buffer.write(PIECE)
            await buffer.write(PIECE)
            raise exc_type

    task = asyncio.create_task(feed_and_fail())
    await processor.started.wait()
    assert not task.done()
    processor.resume.set()
    with pytest.raises(exc_type):
        await task
    assert processor.sizes == [BATCH_BYTES]


async def test_cancelled_exit_waits_for_batch() -> None:
    processor = FakeProcessor()

    async def feed() -> None:
        async with DoubleBuffer(processor) as buffer:
            await buffer.write(PIECE)

    task = asyncio.create_task(feed())
    await processor.started.wait()
    task.cancel()
    for _ in range(5):
        await asyncio.sleep(0)
    assert (processor.running, task.done()) == (1, False)
    processor.resume.set()
    with pytest.raises(asyncio.CancelledError):
        await task
    assert processor.sizes == [len(PIECE)]


async def test_processing_error_takes_precedence() -> None:
    processor = FakeProcessor(error=ValueError("altered"))
    processor.resume.set()

    async def feed_and_fail() -> None:
        async with DoubleBuffer(processor) as buffer:
            await buffer.write(PIECE)
            await buffer.write(PIECE)
            raise ConnectionError("cut")

    with pytest.raises(ValueError, match="altered"):
        await feed_and_fail()


async def test_error_after_cancellation_is_not_logged(
    caplog: pytest.LogCaptureFixture,
) -> None:
    processor = FakeProcessor(error=ValueError("full"))
    processor.resume.set()

    async def feed() -> None:
        async with DoubleBuffer(processor) as buffer:
            await buffer.write(PIECE + PIECE)
            await asyncio.sleep(60)

    task = asyncio.create_task(feed())
    await processor.started.wait()
    await asyncio.sleep(0)
    task.cancel()
    await asyncio.wait([task])
    del task
    gc.collect()  # asyncio logs unretrieved exceptions on collection
    assert not caplog.records
