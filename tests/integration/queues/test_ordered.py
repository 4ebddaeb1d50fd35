"""An ordered queue runs one job at a time, and skips none by default."""

import asyncio
from contextlib import AsyncExitStack

import pytest

from tests.support.polling import eventually
from tests.support.queues import TIMEOUT, Recorder, forge, send_all, wait_for_jobs, working
from unibus.client._queues.events import Update
from unibus.client._queues.queue import ignore_declarations
from unibus.errors import InvalidInputError, JobError


async def test_three_workers_keep_the_order_through_retries_and_a_poison_job(open_as, handle):
    room = await open_as(handle)
    texts = [str(number) for number in range(30)]
    failures = {"3": 7, "4": 1, "20": 2}
    steps = []

    async def apply(job):
        steps.append(f"start {job.text}")
        await asyncio.sleep(0.005)
        if job.text == "10":
            raise JobError("poison", retry=False)
        if job.attempt <= failures.get(job.text, 0):
            raise ConnectionError
        steps.append(f"end {job.text}")

    async with AsyncExitStack() as stack:
        for _ in range(3):
            await stack.enter_async_context(working((await open_as(handle)).queue("q"), apply, ordered=True, backoff=0))
        await room.queue("other").enqueue("another queue's job")
        await send_all(room, texts)
        (failed,) = await wait_for_jobs(room.queue("q"), ["failed"])
    expected = []
    for text in texts:
        expected += [f"start {text}"] * (failures.get(text, 0) + 1)
        expected += [f"end {text}"] * (text != "10")
    assert (steps, failed.message.text) == (expected, "10")


async def test_neither_stops_nor_deaths_skip_a_job(open_as, handle):
    room, handler = await open_as(handle), Recorder()
    sent = await room.send("block")
    await room.send("next")
    await forge(room, Update(worker="dead", lease=0.1, count=1, claim=((sent.id, (sent.sequence, sent.offset)),)))
    for count in range(1, 8):
        async with working(room.queue("q"), handler, ordered=True):
            await handler.wait_for("block", count)
    handler.unblock.set()
    async with working(room.queue("q"), handler, ordered=True):
        await wait_for_jobs(room.queue("q"))
    assert handler.texts == ["block"] * 8 + ["next"]


async def test_explicit_attempts_end_a_jobs_retries(open_as, handle):
    room, handler = await open_as(handle), Recorder()
    await send_all(room, ["fail", "next"])
    async with working(room.queue("q"), handler, ordered=True, attempts=2, backoff=0.05):
        await wait_for_jobs(room.queue("q"), ["failed"])
    assert handler.texts == ["fail", "fail", "next"]


async def test_cancelling_the_blocking_job_frees_the_queue_at_once(open_as, handle):
    room, handler = await open_as(handle), Recorder()
    await send_all(room, ["fail", "next"])

    async def find_failure():
        return next(iter([job async for job in room.queue("q").jobs() if job.error]), None)

    async with working(room.queue("q"), handler, ordered=True, backoff=3600):
        job = await eventually(find_failure)
        assert handler.texts == ["fail"]
        await (await open_as("alice")).queue("q", workers=[handle]).cancel(job.id)
        await handler.wait_for("next")


@pytest.mark.parametrize("workers", ["default", "explicit", "named after the user"])
async def test_worker_that_would_break_the_order_does_not_run(open_as, handle, workers):
    name = handle if workers == "named after the user" else "q"

    async def start(**options):
        queue = (await open_as(handle)).queue(name, workers=[handle] if workers == "explicit" else [])
        ready = asyncio.Event()
        task = asyncio.create_task(queue.work(Recorder(), on_ready=ready.set, **options))
        await eventually(lambda: ready.is_set() or task.done())
        return task

    async def assert_stops(task, reason):
        with pytest.raises(InvalidInputError, match=reason):
            await asyncio.wait_for(task, TIMEOUT)

    unordered = await start()
    ordered = await start(ordered=True)
    await assert_stops(unordered, "would break the order")
    await assert_stops(await start(), "would break the order")

    queue = (await open_as(handle)).queue(name)
    await queue.set_workers(ordered=False)
    await assert_stops(ordered, "not declared as ordered")
    await assert_stops(await start(ordered=True), "not declared as ordered")  # a restarted unit undoes nothing
    async with working(queue, Recorder()):
        await queue.submit("job", timeout=TIMEOUT)


async def test_new_workers_keep_the_order_declared(open_as, handle):
    async with working((await open_as(handle)).queue("q"), Recorder(), ordered=True):
        pass
    await (await open_as("alice")).queue("q").set_workers("bob")
    queue = (await open_as("bob")).queue("q")
    with pytest.raises(InvalidInputError, match="would break the order"):
        await queue.work(Recorder())
    with pytest.raises(InvalidInputError, match="one job at a time"):
        await queue.work(Recorder(), ordered=True, concurrency=2)


async def test_bots_queue_does_not_run_beside_its_users_ordered_workers(open_as, handle):
    room = await open_as(handle)
    await room.queue("q").set_workers(handle, ordered=True)
    with pytest.raises(InvalidInputError, match="a bot would break the order"):
        await asyncio.wait_for(ignore_declarations(room.queue("q")).work(Recorder()), TIMEOUT)
