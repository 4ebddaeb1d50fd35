"""Jobs survive a broken worker, restarts of the workers and restores of the bus."""

import asyncio
import shutil
import subprocess
from contextlib import suppress

import pytest

from tests.support.bus import run_bus
from tests.support.clocks import SteppedClock
from tests.support.internals import context_of
from tests.support.polling import eventually
from tests.support.queues import TIMEOUT, Recorder, forge, wait_for_jobs, wait_for_state, working
from tests.support.restore import restore_backdated
from unibus.client._admin.backup import fetch_backup
from unibus.client._queues.events import Failure, Update, parse_event
from unibus.client.messages import START
from unibus.errors import JobError


@pytest.mark.parametrize("fault", ["fails", "rejects"])
async def test_broken_worker_attracts_no_jobs_while_another_is_idle(open_as, handle, monkeypatch, fault):
    # On a busy machine, an idle worker can need longer for its claim than a failing worker waits.
    monkeypatch.setattr("unibus.client._queues.claim_order.MAX_WAIT", TIMEOUT)

    async def fail(_job):
        raise JobError("no disk", retry=False)

    async def has_second_worker_spoken():
        events = [parse_event(message) async for message in queue._log.read_after(START)]  # noqa: SLF001 - hidden
        return len({event.worker for event in events if isinstance(event, Update)}) == 2

    queue = (await open_as(handle)).queue("q")
    async with working(queue, fail, allow=["alice"] if fault == "rejects" else None):
        with pytest.raises(JobError):
            await queue.submit("alone")
        async with working((await open_as(handle)).queue("q"), Recorder()):
            with suppress(JobError):
                await queue.submit("contested")
            await eventually(has_second_worker_spoken)
            for number in range(8):
                await queue.submit(str(number), timeout=TIMEOUT)


@pytest.mark.parametrize("restore", ["snapshot", "backup"])
async def test_worker_that_lives_through_a_restore_drops_no_job(tmp_path, restore):
    """The worker's result for the last job is under way when the bus goes back."""
    data = tmp_path / "data"
    saved = tmp_path / "saved"
    handler = Recorder()
    async with run_bus(data, users=["ada"]) as bus, bus.connect_as("ada") as client:
        room = await client.create_room("jobs")
        queue = room.queue("q")
        async with working(queue, handler):
            pass
        for text in ("one", "two", "three", "block"):
            await queue.enqueue(text)
        if restore == "backup":
            await fetch_backup(context_of(client), saved, lambda *_: None)
        else:
            await bus.stop()
            shutil.copytree(data, saved)
            await bus.start()
        async with working(queue, handler):
            await handler.wait_for("block")
            await bus.stop()
            handler.unblock.set()
            shutil.rmtree(data)
            if restore == "backup":
                await restore_backdated(saved, data)
            else:
                saved.rename(data)
            outbox = room._session.queue_outbox  # noqa: SLF001 - the public API hides events
            await eventually(lambda: outbox.busy)
            await bus.start()
            await queue.enqueue("new")
            await wait_for_jobs(queue)
    assert handler.texts == ["one", "two", "three", "block"] * 2 + ["new"]


async def test_checkpoint_does_not_begin_a_retry_delay_again(open_as, handle, monkeypatch):
    room = await open_as(handle)
    queue = room.queue("q")
    sent = await room.send("job")
    clock = SteppedClock(monkeypatch)
    clock.offset = -200
    failure = Failure(id=sent.id, sender="", attempts=1, error="rate limited", delay=190)
    await forge(room, Update(worker="gone", lease=30, count=1, claim=((sent.id, (sent.sequence, sent.offset)),)))
    await forge(room, Update(worker="gone", lease=30, failed=(failure,)))
    clock.offset = 0
    await forge(room, (await queue._load()).snapshot())  # noqa: SLF001 - as a worker would
    handler = Recorder()
    async with working(queue, handler):
        await queue.submit("next", timeout=TIMEOUT)
    assert handler.texts == ["job", "next"]


@pytest.mark.parametrize("checkpoint_fits", [True, False])
async def test_delayed_jobs_that_wait_for_a_retry_hold_up_no_others(open_as, handle, monkeypatch, checkpoint_fits):
    if not checkpoint_fits:
        monkeypatch.setattr("unibus.client._queues.worker.CHECKPOINT_FRAMES", 2)
        monkeypatch.setattr("unibus.client._queues.worker.MAX_MESSAGE_BYTES", 100)

    async def handler(job):
        if job.text == "limited":
            raise JobError("rate limited", retry_after=3600)

    async def have_all_failed_once():
        return [(job.state, job.attempts) async for job in queue.jobs()] == [("waiting", 1)] * 501

    queue = (await open_as(handle)).queue("q")
    await asyncio.gather(*(queue.enqueue("limited", delay=0.01) for _ in range(501)))
    for _ in range(2):  # the second worker loads what the first has left
        async with working(queue, handler, concurrency=100):
            await queue.submit("other", delay=0.05, timeout=TIMEOUT / 3)
            await eventually(have_all_failed_once)


async def test_only_the_workers_log_has_the_secrets_of_an_error(open_as, handle, caplog):
    url = f"postgres://shop:{'hunter2' * 30}@db/shop?api_key=sesame"

    async def handler(_job):
        raise subprocess.CalledProcessError(2, ["psql", url])

    queue = (await open_as(handle)).queue("q")
    async with working(queue, handler, attempts=1):
        job = await wait_for_state(queue, await queue.enqueue("job"), "failed")
    assert "['psql', 'postgres://***@db/shop?api_key=***']" in job.error
    (line,) = caplog.messages
    assert url in line
    assert f"job {job.id} " in line
