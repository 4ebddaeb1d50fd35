"""What a handler learns about its attempt, and the progress that it reports."""

import asyncio
import pickle
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.support.polling import eventually, wait_until
from tests.support.queues import forge, wait_for_jobs, wait_for_state, working
from unibus.client._queues.events import Update, parse_event
from unibus.client.messages import START
from unibus.client.room import open_queue_overview
from unibus.errors import InvalidInputError, JobError

pytestmark = pytest.mark.changes_bus


async def wait_for_progress(queue, job_id, value):
    async def has_value():
        return (await queue.job(job_id)).progress == value

    await eventually(has_value)


async def test_progress_belongs_to_one_attempt_and_is_no_result(open_as, handle, caplog):
    room, attempts, steps = await open_as(handle), [], asyncio.Queue()
    queue = (await open_as("bob")).queue("q", workers=[handle])

    async def export(job):
        attempts.append((job.job_id, job.attempt))
        if job.attempt == 1:
            for number in range(1000):
                await job.progress({"done": number, "file": "é\u200b"})
            await job.progress("x" * 200)
            await steps.get()
            raise JobError("disk full")
        await steps.get()
        await job.progress(100)
        await steps.get()

    async with working(room.queue("q"), export, backoff=0):
        job_id = await queue.enqueue("export")
        value = {"done": 999, "file": "é\u200b"}
        await wait_for_progress(queue, job_id, value)
        await forge(room, (await room.queue("q")._load()).snapshot())  # noqa: SLF001 - as a worker would
        assert [job.progress async for job in queue.jobs()] == [value]

        steps.put_nowait("fail")
        await eventually(lambda: len(attempts) == 2)
        assert [(job.state, job.progress) async for job in queue.jobs()] == [("running", None)]
        steps.put_nowait("report")
        await wait_for_progress(queue, job_id, 100)
        steps.put_nowait("end")
        job = await wait_for_state(queue, job_id, "done")
    assert (job.progress, job.reply, attempts) == (None, None, [(job_id, 1), (job_id, 2)])
    assert caplog.text.count("dropping progress") == 1
    events = [parse_event(message) async for message in queue._log.read_after(START)]  # noqa: SLF001 - hidden
    assert sum(1 for event in events if isinstance(event, Update) and event.progress) < 100


def test_blocking_handler_reports_progress(room):
    queue, stop, copies = room.queue("q"), threading.Event(), []

    def export(job):
        copies.append(pickle.loads(pickle.dumps(job)))  # noqa: S301 - as a process pool does
        with pytest.raises(InvalidInputError, match="cannot serialize"):
            job.progress(object())
        job.progress("half")
        stop.wait()

    job_id = queue.enqueue("export")
    with ThreadPoolExecutor(1) as threads:
        worker = threads.submit(queue.work, export, stop=stop)
        try:
            wait_until(lambda: queue.job(job_id).progress == "half", timeout=30)
        finally:
            stop.set()
        worker.result()
    assert [(copy.text, copy.job_id, copy.attempt) for copy in copies] == [("export", job_id, 1)]
    with pytest.raises(InvalidInputError, match="copied message"):
        copies[0].progress(1)


@pytest.mark.parametrize("has_checkpoint", [False, True])
async def test_job_waits_again_once_its_lease_has_expired(open_as, handle, has_checkpoint):
    room = await open_as(handle)
    queue = room.queue("q")
    for worker, lease in {"dead": 1, "alive": 3600}.items():
        job = await room.send(worker)
        await forge(room, Update(worker=worker, lease=lease, count=1, claim=((job.id, (job.sequence, job.offset)),)))
    if has_checkpoint:
        await forge(room, (await queue._load()).snapshot())  # noqa: SLF001 - as a worker would

    dead, alive = await wait_for_jobs(queue, ["waiting", "running"])
    assert (dead.attempts, dead.worker, dead.error) == (1, None, "its worker has stopped responding")
    assert [(await queue.job(job.id)).state for job in (dead, alive)] == ["waiting", "running"]

    overview = open_queue_overview(room)
    await overview.refresh()
    [summary], _ = overview.summarize()
    assert [job.state for job in await overview.fetch_jobs(summary)] == ["waiting", "running"]
