"""One idempotency key runs one job, until that job is cancelled."""

import asyncio

import pytest

from tests.support.queues import TIMEOUT, Recorder, wait_for_jobs, working
from unibus import IdempotentSender, Room
from unibus.errors import NotFoundError


@pytest.fixture
def racing(monkeypatch):
    """Let two senders both search the room before either sends."""
    barrier = asyncio.Barrier(2)
    send = IdempotentSender.send

    async def send_together(sender, key, data, **options):
        if key.startswith("order"):
            await barrier.wait()
        return await send(sender, key, data, **options)

    monkeypatch.setattr(IdempotentSender, "send", send_together)


async def enqueue_twice(queues, count, **options):
    job_ids = []
    for number in range(count):
        calls = (queue.enqueue(str(number), idempotency_key=f"order-{number}", **options) for queue in queues)
        first, second = await asyncio.gather(*calls)
        assert first == second
        job_ids.append(first)
    return job_ids


@pytest.mark.usefixtures("racing")
async def test_simultaneous_calls_store_one_job(open_as, handle):
    queues = [(await open_as(handle)).queue("q") for _ in range(2)]
    job_ids = await enqueue_twice(queues, 5)
    async with working(queues[0], Recorder(), since="now"):
        pass
    assert [message.text for message in await (await open_as(handle)).history()] == list("01234")
    assert len(set(job_ids)) == 5


@pytest.mark.usefixtures("racing")
@pytest.mark.parametrize(("worker_is", "delay"), [("running", None), ("stopped", None), ("stopped", 0.01)])
async def test_worker_skips_a_repeat_that_its_sender_has_not_deleted(open_as, handle, monkeypatch, worker_is, delay):
    async def die(*_):
        pass

    monkeypatch.setattr(Room, "_delete_repeat", die, raising=False)
    queues = [(await open_as(handle)).queue("q") for _ in range(2)]
    handler = Recorder()
    if worker_is == "stopped":
        job_ids = await enqueue_twice(queues, 5, delay=delay)
    async with working((await open_as(handle)).queue("q"), handler):
        if worker_is == "running":
            job_ids = await enqueue_twice(queues, 5)
        await wait_for_jobs(queues[0])
    assert sorted(handler.texts) == list("01234")

    monkeypatch.undo()
    assert await (await open_as(handle)).queue("q").enqueue("0", idempotency_key="order-0") == job_ids[0]


@pytest.mark.usefixtures("racing")
async def test_simultaneous_submits_get_the_same_reply(open_as, handle):
    async def reply(job):
        return job.job_id

    queues = [(await open_as(handle)).queue("q") for _ in range(2)]
    async with working(queues[0], reply):
        calls = (queue.submit("job", idempotency_key="order", timeout=TIMEOUT) for queue in queues)
        first, second = await asyncio.gather(*calls)
    assert first.id == second.id


@pytest.mark.usefixtures("racing")
async def test_another_users_key_suppresses_no_job(open_as, handle):
    queues = [(await open_as(user)).queue("q", workers=[handle]) for user in (handle, "bob")]
    handler = Recorder()
    async with working(queues[0], handler):
        await asyncio.gather(*(queue.submit("job", idempotency_key="order", timeout=TIMEOUT) for queue in queues))
    assert handler.texts == ["job", "job"]


async def test_cancelling_frees_the_key_in_every_process(open_as, handle):
    canceller, other = [(await open_as(handle)).queue("q") for _ in range(2)]
    job_ids = []
    for sender in (canceller, canceller, other, other):
        job_ids.append(await sender.enqueue("job", idempotency_key="key"))
        assert [await queue.enqueue("job", idempotency_key="key") for queue in (canceller, other)] == job_ids[-1:] * 2
        assert (await sender.job(job_ids[-1])).state == "waiting"
        await canceller.cancel(job_ids[-1])
    assert len(set(job_ids)) == 4


async def test_cancelling_is_safe_to_repeat(open_as, handle):
    queue = (await open_as(handle)).queue("q")
    cancelled, kept = await asyncio.gather(queue.enqueue("cancelled"), queue.enqueue("kept"))
    for canceller in (queue, queue, (await open_as("alice")).queue("q")):
        await canceller.cancel(cancelled)
    with pytest.raises(NotFoundError):
        await queue.cancel(kept, f"{kept}9")
    assert (await queue.job(kept)).state == "waiting"
