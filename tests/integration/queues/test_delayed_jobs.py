"""Delayed jobs on a real node."""

import asyncio
import shutil
import time
from datetime import UTC, datetime, timedelta
from random import Random

import pytest

from tests.support.bus import run_bus
from tests.support.internals import context_of
from tests.support.polling import eventually
from tests.support.queues import TIMEOUT, Recorder, forge, wait_for_jobs, wait_for_state, working
from tests.support.restore import restore_backdated
from unibus import connect
from unibus.apps.queue_watch import describe_late
from unibus.client._admin.backup import fetch_backup
from unibus.client._queues.events import LAST_PLACE, NO_PLACE, Mark, Release, Snapshot
from unibus.client._queues.job import parse_job_id
from unibus.client._queues.log import QueueLog
from unibus.client.messages import START, queue_of
from unibus.client.room import address_to_queue, open_queue_overview
from unibus.errors import InvalidInputError, JobError, NotFoundError
from unibus.testing import TemporaryBus

pytestmark = pytest.mark.changes_bus

DAY = 86_400


async def summarize(room):
    overview = open_queue_overview(room)
    await overview.refresh()
    [summary], _ = overview.summarize()
    return summary


async def send_with_due(room, text, due):
    """Send a delayed job with any due time, as `enqueue` would not."""
    return await address_to_queue(room, "q").send(text, _due=due)


async def test_job_waits_unseen_until_it_is_due(open_as, handle):
    alice, room = await open_as("alice"), await open_as(handle)
    queue = alice.queue("q", workers=[handle])

    async def tell_time(_job):
        return datetime.now(UTC).isoformat()

    async with working(room.queue("q"), tell_time):
        tomorrow = await queue.enqueue("tomorrow", delay=timedelta(days=1))
        at = datetime.now(UTC) + timedelta(seconds=1)
        soon = await queue.enqueue("soon", at=at)
        replies = [await queue.submit("now", timeout=TIMEOUT), (await wait_for_state(queue, soon, "done")).reply]
        [job] = await wait_for_jobs(queue, ["waiting"])
    assert datetime.fromisoformat(replies[1].text) >= at
    assert (job.id, job) == (tomorrow, await queue.job(tomorrow))
    assert job.due_at > at + timedelta(hours=23)
    assert {message.text for message in await alice.history(10)} == {"now", *(reply.text for reply in replies)}
    summary = await summarize(alice)
    assert (summary.counts["waiting"], len(summary.delayed), summary.age) == (0, 1, None)


async def test_submit_waits_for_a_delayed_job_that_others_overtake(open_as, handle):
    queue = (await open_as(handle)).queue("q")

    async def shout(job):
        if job.text == "fail":
            raise JobError("no luck", retry=False)
        return job.text.upper()

    async with working(queue, shout), asyncio.timeout(TIMEOUT):
        purged = asyncio.create_task(queue.submit("purged", delay=DAY))
        await wait_for_jobs(queue, ["waiting"])
        replies = await asyncio.gather(queue.submit("later", delay=1, idempotency_key="key"), queue.submit("now"))
        repeated = await (await open_as(handle)).queue("q").submit("again", idempotency_key="key")
        assert [reply.text for reply in (*replies, repeated)] == ["LATER", "NOW", "LATER"]
        with pytest.raises(JobError, match="failed: no luck"):
            await queue.submit("fail", delay=0.1)
        assert (await queue.purge(), purged.done()) == (0, False)
        assert await queue.purge(delayed=True) == 1
        with pytest.raises(JobError, match="was purged"):
            await purged
        assert await queue.purge(failed=True) == 1
        await wait_for_jobs(queue)


async def test_key_finds_a_delayed_job_of_another_process_which_can_be_cancelled(open_as):
    first, second = [(await open_as("alice")).queue("q") for _ in range(2)]
    job_id = await first.enqueue("cancelled", delay=1, idempotency_key="key")
    assert await second.enqueue("cancelled", delay=1, idempotency_key="key") == job_id
    await second.cancel(await second.job(job_id))
    handler = Recorder()
    async with working(first, handler):
        await first.submit("later", delay=1, timeout=TIMEOUT)
    assert handler.texts == ["later"]
    with pytest.raises(NotFoundError, match="cancelled"):
        await first.job(job_id)


async def test_age_counts_from_the_due_time(open_as, handle, monkeypatch):
    room = await open_as(handle)
    job_id = await room.queue("q").enqueue("job", delay=0.2)
    due_at = (await room.queue("q").job(job_id)).due_at
    await eventually(lambda: datetime.now(UTC) > due_at)
    summary = await summarize(room)  # of a queue without workers
    assert (summary.counts["waiting"], summary.delayed) == (1, [])
    assert summary.oldest_at >= due_at.timestamp()

    ages = []
    monkeypatch.setattr("unibus.client._queues.queue.explain_command_age", lambda since, *_: ages.append(since))
    async with working(room.queue("q"), Recorder(), max_age=60):
        job = await wait_for_state(room.queue("q"), job_id, "done")
    assert set(ages) == {max(due_at, job.message.sent_at)}


async def test_new_queue_skips_old_delayed_jobs_but_not_future_ones(open_as, handle, monkeypatch):
    monkeypatch.setattr("unibus.client._queues.log.MAX_FIRST_JOB_AGE", 0)
    room, handler = await open_as(handle), Recorder()
    queue = room.queue("q")
    await send_with_due(room, "old", int(time.time() - DAY) * 1000)
    future = await queue.enqueue("future", delay=DAY)
    with pytest.raises(InvalidInputError, match="--since start"):
        await asyncio.wait_for(queue.work(handler), TIMEOUT)
    async with working(queue, handler, since="now"):
        await queue.submit("new", delay=0.1, timeout=TIMEOUT)
    assert (handler.texts, [job.id async for job in queue.jobs()]) == (["new"], [future])


async def test_bad_jobs_fail_visibly(open_as, handle):
    bob, room, handler = await open_as("bob"), await open_as(handle), Recorder()
    await send_with_due(room, "invalid", "tomorrow")
    await bob.queue("q").enqueue("not allowed", delay=0.1)
    early = parse_job_id(await room.queue("q").enqueue("early", delay=DAY))
    async with working(room.queue("q"), handler, allow=[handle], since="start"):
        await wait_for_jobs(room.queue("q"), ["failed", "failed", "waiting"])
        due = int(time.time() * 1000) + 1
        await forge(room, Release(mark=Mark(NO_PLACE, early, due, LAST_PLACE), jobs=((early.id, early, due),)))
        jobs = await wait_for_jobs(room.queue("q"), ["failed"] * 3)
    assert handler.texts == []
    assert [job.error for job in jobs] == [
        "its due time is invalid",
        "bob is not in the allow list",
        "a worker has claimed it with a false due time",
    ]


async def test_invalid_delays_are_refused(open_as):
    room = await open_as("alice")
    await room.set_retention(max_age=7 * DAY, max_bytes=None)
    cases = [
        ({"at": datetime(2030, 1, 1)}, "with a time zone"),  # noqa: DTZ001 - the mistake
        ({"at": "tomorrow"}, "with a time zone"),
        ({"at": datetime.now(UTC), "delay": 1}, "either delay or at"),
        ({"delay": "60"}, "seconds or a timedelta"),
        ({"delay": float("nan")}, "seconds or a timedelta"),
        ({"delay": float("inf")}, "at most 366 days"),
        ({"delay": 4 * DAY}, "at most half"),
    ]
    for options, error in cases:
        with pytest.raises(InvalidInputError, match=error):
            await room.queue("q").enqueue("job", **options)
    with pytest.raises(TypeError, match=r"Queue.enqueue\(\) got an unexpected keyword argument 'countdown'"):
        await room.queue("q").enqueue("job", countdown=60)
    past = await room.queue("q").enqueue("job", at=datetime(2020, 1, 1, tzinfo=UTC))
    assert (await room.queue("q").job(past)).due_at is None


async def test_erased_event_fails_no_job_that_was_due_after_it(open_as, handle):
    alice, room, handler = await open_as("alice"), await open_as(handle), Recorder()
    queue = room.queue("q")
    async with working(queue, handler):
        await queue.submit("finished", delay=0.1, timeout=TIMEOUT)
    await queue.enqueue("reminder", delay=DAY)
    sent = await room.send("erased")
    await (await alice.frame_messages(sent))[0].delete()
    await alice.queue("other").enqueue("a later frame")

    async def load_after_erasure():
        state = await queue._log.load()  # noqa: SLF001 - a day cannot be waited for
        return state if state.erased[0] else None

    state = await eventually(load_after_erasure)
    now = int(time.time() * 1000)
    assert state.explain_erased("reminder", sent.sequence - 1, now + DAY * 1000) is None
    assert "alice deleted frame" in state.explain_erased("finished", 1, now - DAY * 1000)


async def test_retention_that_removes_a_future_job_is_reported(open_as, handle, caplog):
    alice, room = await open_as("alice"), await open_as(handle)
    queue = room.queue("q")
    async with working(queue, Recorder()):
        job = parse_job_id(await queue.enqueue("reminder", delay=DAY))
    assert not (await summarize(alice)).loses_delayed
    await alice.set_retention(max_age=DAY // 2, max_bytes=None)
    assert "retention removes delayed jobs" in describe_late([await summarize(alice)], set(), 900).lines[0]

    for _ in range(3):
        await alice.queue("q").enqueue(bytes(40_000))
    await forge(room, (await queue._log.load()).snapshot())  # noqa: SLF001 - as a worker would
    await alice.set_retention(max_age=None, max_bytes=2**16)

    async def is_removed():
        return not await queue._log.fetch_frame(job.sequence)  # noqa: SLF001 - the public API hides delayed jobs

    await eventually(is_removed)
    assert (await summarize(alice)).loses_delayed
    async with working(queue, Recorder()):
        await eventually(lambda: "has removed delayed jobs of queue q before they ran" in caplog.text)


async def test_jobs_that_fall_due_in_any_order_need_few_reads(open_as, handle, monkeypatch):
    room, handler, reads, read = await open_as(handle), Recorder(), [], QueueLog.read
    now = int(time.time() * 1000)
    offsets = Random(1).sample(range(100), 100)  # noqa: S311 - a seeded order
    for offset in offsets:
        await send_with_due(room, str(offset), now - 1000 + offset)

    def record(log, start, **options):
        reads.append(start)
        return read(log, start, **options)

    monkeypatch.setattr(QueueLog, "read", record)
    async with working(room.queue("q"), handler, concurrency=10):
        await eventually(lambda: len(handler.texts) == 100)
    assert handler.texts == [str(offset) for offset in range(100)]
    assert len(reads) < 20


async def test_checkpoint_of_a_worker_that_knows_no_delays_hides_no_job(open_as, handle):
    room, handler = await open_as(handle), Recorder()
    queue = room.queue("q")
    await forge(room, Snapshot())
    async with working(queue, handler):  # its checkpoint spares later readers the search through the whole room
        await queue.submit("done", delay=0.1, timeout=TIMEOUT)
    events = [message async for message in queue._log.read_after(START) if queue_of(message)]  # noqa: SLF001 - hidden
    assert b'"marks":[]' in events[1].data
    job = parse_job_id(await queue.enqueue("waiting", delay=0.1))
    await forge(room, Snapshot(through=job))
    summary = await summarize(room)
    assert summary.counts["waiting"] + len(summary.delayed) == 1
    async with working(queue, handler):
        await wait_for_jobs(queue)
    assert handler.texts == ["done", "waiting"]


async def test_retry_after_replaces_the_backoff(open_as, handle, caplog):
    queue = (await open_as(handle)).queue("q")

    async def handler(job):
        raise JobError("rate limited", retry_after=float(job.text))

    async with working(queue, handler, attempts=2, backoff=3000):
        with pytest.raises(JobError, match="rate limited"):
            await queue.submit("0", timeout=TIMEOUT)
        await queue.enqueue("1e9")
        await eventually(lambda: "retrying in 3600 s" in caplog.text)
    with pytest.raises(InvalidInputError, match="retry_after must be a number"):
        JobError("rate limited", retry_after="30")
    assert JobError("rate limited", retry_after=timedelta(minutes=2)).retry_after == 120


async def test_jobs_are_retried_and_cancelled_by_id(open_as, handle):
    queue = (await open_as(handle)).queue("q")
    async with working(queue, Recorder(), attempts=1):
        failed = await queue.enqueue("fail")
        await wait_for_jobs(queue, ["failed"])
    reminder = await queue.enqueue("reminder", delay=3600)

    assert [job.id for job in await queue.retry(failed)] == [failed]
    with pytest.raises(NotFoundError, match="invalid job id"):
        await queue.cancel(failed, "typo")
    await queue.cancel(reminder)
    assert [(job.id, job.state) async for job in queue.jobs()] == [(failed, "waiting")]


async def test_running_worker_keeps_its_jobs_through_a_restored_disk_snapshot(tmp_path):
    """The new job gets a position that a lost mark had covered."""
    handler, data, snapshot = Recorder(), tmp_path / "data", tmp_path / "snapshot"
    with TemporaryBus(tmp_path) as bus:
        async with connect(profile=bus.profile("bob")) as client:
            room = await client.room("ops")
            queue = room.queue("q")
            async with working(queue, handler):
                kept = await queue.enqueue("kept", delay=DAY)
                await asyncio.to_thread(bus.stop)
                shutil.copytree(data, snapshot)
                await asyncio.to_thread(bus.start)
                for _ in range(3):
                    await queue.submit("lost", delay=0.1, timeout=TIMEOUT)
                await asyncio.to_thread(bus.stop)
                shutil.rmtree(data)
                snapshot.rename(data)
                await asyncio.to_thread(bus.start)
                await send_with_due(room, "new", int(time.time() - 60) * 1000)
                await handler.wait_for("new")
                assert [job.id for job in await wait_for_jobs(queue, ["waiting"])] == [kept]


async def test_jobs_survive_a_restore_from_a_backup(tmp_path):
    handler = Recorder()
    async with run_bus(tmp_path / "data") as node:
        await node.bootstrap()
        async with node.connect_as("ada") as ada:
            queue = (await ada.create_room("jobs")).queue("q")
            async with working(queue, handler):
                await queue.submit("before", delay=0.1, timeout=TIMEOUT)
            await queue.enqueue("after", delay=0.1)
            tomorrow = await queue.enqueue("tomorrow", delay=DAY)
            await fetch_backup(context_of(ada), tmp_path / "backup", lambda *_: None)
    await restore_backdated(tmp_path / "backup", tmp_path / "restored")
    async with run_bus(tmp_path / "restored") as node, node.connect_as("ada") as ada:
        queue = (await ada.room("jobs")).queue("q")
        async with working(queue, handler):
            await queue.submit("new", delay=0.1, timeout=TIMEOUT)
            [job] = await wait_for_jobs(queue, ["waiting"])
    assert (sorted(handler.texts), job.id) == (["after", "before", "new"], tomorrow)
