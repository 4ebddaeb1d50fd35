"""Task cancellation and thread mapping helpers."""

import asyncio
import gc
import os
import threading
from collections.abc import Sequence

import pytest

from tests.support.virtual_room import VirtualLoop
from unibus._util.tasks import MIN_ITEMS_PER_THREAD, BackgroundTasks, cancel_tasks, map_in_threads, wait_for_tick


async def swallow_cancellations(times: int, cancellations: list[int]) -> None:
    """Run forever, ignoring the first `times` cancellations."""
    while True:
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            cancellations.append(times)
            if len(cancellations) > times:
                raise


async def await_cancelled_future() -> None:
    future = asyncio.get_running_loop().create_future()
    future.cancel()
    await future


async def fail() -> None:
    raise RuntimeError


async def test_interrupted_cancellation_still_discards_exceptions(caplog: pytest.LogCaptureFixture) -> None:
    tasks = [asyncio.create_task(fail()), asyncio.create_task(swallow_cancellations(0, []))]
    cleanup = asyncio.create_task(cancel_tasks(*tasks))
    await asyncio.sleep(0)
    cleanup.cancel()
    await asyncio.wait([cleanup, *tasks])
    assert cleanup.cancelled()
    del tasks, cleanup
    await asyncio.sleep(0)
    gc.collect()
    assert "never retrieved" not in caplog.text


@pytest.mark.parametrize("fault", [fail, await_cancelled_future])
async def test_supervised_task_starts_again_and_shows_its_failure(monkeypatch: pytest.MonkeyPatch, fault) -> None:
    async def run_next_step() -> None:
        await steps.pop(0)()

    monkeypatch.setattr("unibus._util.tasks.MIN_RESTART_DELAY", 0.001)
    errors: list[tuple[str, type]] = []
    steps = [fault, fault, lambda: asyncio.sleep(0)]
    tasks = BackgroundTasks(lambda name, error: errors.append((name, type(error))))
    await tasks.supervise(run_next_step, "flaky")
    assert (steps, errors, tasks.failing) == ([], [("flaky", RuntimeError)] * 2, ["flaky"])
    monkeypatch.setattr("unibus._util.tasks.FAILURE_WINDOW", 0)
    assert tasks.failing == []


async def test_supervised_task_that_fails_in_its_cleanup_is_not_started_again() -> None:
    async def run() -> None:
        try:
            started.set()
            await asyncio.Event().wait()
        finally:
            await fail()

    started = asyncio.Event()
    errors: list[str] = []
    tasks = BackgroundTasks(lambda name, _: errors.append(name))
    task = tasks.supervise(run, "closing")
    await started.wait()
    await tasks.close()
    assert (errors, type(task.exception())) == (["closing"], RuntimeError)


async def test_background_tasks_report_failures_and_run_until_closed() -> None:
    errors: list[tuple[str, type]] = []
    tasks = BackgroundTasks(lambda name, error: errors.append((name, type(error))))
    running = tasks.spawn(swallow_cancellations(0, []), "running", endless=True)
    finishing = [
        tasks.spawn(fail(), "fails", endless=True),
        tasks.spawn(asyncio.sleep(0), "returns"),
        tasks.spawn(asyncio.sleep(0), "returns too early", endless=True),
        tasks.spawn(await_cancelled_future(), "leaks a cancellation", endless=True),
    ]
    await asyncio.wait(finishing)
    assert len(tasks) == 1
    await tasks.close()
    assert running.cancelled()
    assert dict(errors) == dict.fromkeys(["fails", "returns too early", "leaks a cancellation"], RuntimeError)


async def test_swallowed_cancellation_is_repeated() -> None:
    cancellations: list[int] = []
    task = asyncio.create_task(swallow_cancellations(2, cancellations))
    await asyncio.sleep(0)
    await cancel_tasks(task, retry_interval=0.01)
    assert task.cancelled()
    assert len(cancellations) == 3


async def test_task_exceptions_are_discarded() -> None:
    failed, done, running = (
        asyncio.ensure_future(coroutine) for coroutine in (fail(), asyncio.sleep(0), asyncio.Event().wait())
    )
    await asyncio.wait([failed, done])
    await cancel_tasks(failed, None, done, running)
    assert isinstance(failed.exception(), RuntimeError)
    assert running.cancelled()


async def test_cancel_without_tasks() -> None:
    await cancel_tasks()
    await cancel_tasks(None)


async def test_cleanup_is_not_interrupted() -> None:
    cleaned = asyncio.Event()

    async def slow_cleanup() -> None:
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(0.05)
            cleaned.set()

    task = asyncio.create_task(slow_cleanup())
    await asyncio.sleep(0)
    await cancel_tasks(task)
    assert cleaned.is_set()


def double(numbers: Sequence[int]) -> list[tuple[int, int]]:
    """Return each number doubled, with the ID of the thread that processed it."""
    return [(2 * number, threading.get_ident()) for number in numbers]


@pytest.mark.parametrize("count", [0, 1, MIN_ITEMS_PER_THREAD - 1])
async def test_small_input_runs_inline(count: int) -> None:
    assert await map_in_threads(double, range(count)) == [
        (2 * number, threading.get_ident()) for number in range(count)
    ]


@pytest.mark.parametrize("count", [MIN_ITEMS_PER_THREAD, 2 * MIN_ITEMS_PER_THREAD + 1, 50 * MIN_ITEMS_PER_THREAD + 7])
async def test_large_input_uses_threads_and_keeps_order(count: int) -> None:
    results = await map_in_threads(double, range(count))
    threads = {thread for _, thread in results}
    assert [number for number, _ in results] == list(range(0, 2 * count, 2))
    assert threading.get_ident() not in threads
    assert len(threads) <= min(4, os.cpu_count() or 1)


async def test_thread_error_propagates() -> None:
    with pytest.raises(ZeroDivisionError):
        await map_in_threads(
            lambda numbers: [1 // number for number in numbers], range(-MIN_ITEMS_PER_THREAD, MIN_ITEMS_PER_THREAD)
        )


@pytest.mark.parametrize(("start", "end"), [(0.3, 2), (1.9, 2), (2, 4), (1.999, 4)])
def test_polls_wake_at_the_same_tick_and_only_once(start: float, end: float) -> None:
    """An event loop may end a sleep a little early, as at 1.999."""

    async def wait() -> float:
        await asyncio.sleep(start)
        await wait_for_tick(2)
        return asyncio.get_running_loop().time()

    assert asyncio.run(wait(), loop_factory=VirtualLoop) == pytest.approx(end)
