"""Leases, attempts, retries and stops of a queue's jobs."""

import asyncio
import logging
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from typing import Any

import pytest

from tests.support.clocks import SteppedClock
from tests.support.polling import eventually
from tests.support.queues import TIMEOUT, Open, Recorder, forge, send_all, wait_for_jobs, working
from unibus import Message
from unibus._errors import BrokerUnavailableError
from unibus.client._queues import worker
from unibus.client._queues.events import Failure, Purge, QueueEvent, Retry, Update
from unibus.client._queues.log import QueueLog
from unibus.errors import ForbiddenError, JobError, NotFoundError

pytestmark = pytest.mark.changes_bus


async def test_each_job_of_one_frame_runs_once_and_claims_are_hidden(open_as: Open, handle: str) -> None:
    alice, texts, ran = await open_as("alice"), [str(number) for number in range(60)], Counter[int]()

    def handler(number: int) -> Callable[[Message], Awaitable[str]]:
        async def reply(message: Message) -> str:
            ran[number] += 1
            await asyncio.sleep(0.01)
            return f"did {message.text}"

        return reply

    async with AsyncExitStack() as stack:
        for number in range(3):
            await stack.enter_async_context(working((await open_as(handle)).queue("q"), handler(number)))
        await send_all(alice, texts)
        await wait_for_jobs(alice.queue("q", workers=[handle]))
    assert (len(ran), ran.total()) == (3, 60)
    messages = [message async for message in alice.messages("start", follow=False)]
    assert sorted(message.text for message in messages) == sorted([*texts, *(f"did {text}" for text in texts)])
    assert all(message.bot == message.text.startswith("did") for message in messages)
    assert await alice.history(200) == messages
    assert await messages[-1].delete() == 0  # no claim shares its frame


async def test_concurrency_limit_and_leases_outlast_a_long_job(open_as: Open, handle: str) -> None:
    room, first, second = await open_as(handle), Recorder(), Recorder()
    await send_all(room, ["block 1", "block 2", "next"])
    async with working(room.queue("q"), first, concurrency=2, lease=1.5):
        await wait_for_jobs(room.queue("q"), ["running", "running", "waiting"])
        async with working(room.queue("q"), second):
            await second.wait_for("next")
            await asyncio.sleep(1.8)
            first.unblock.set()
            await wait_for_jobs(room.queue("q"))
    assert (first.texts, second.texts) == (["block 1", "block 2"], ["next"])


async def test_failed_job_keeps_its_error_and_can_be_retried(open_as: Open, handle: str) -> None:
    alice, bob, handler = await open_as("alice"), await open_as("bob"), Recorder()
    queue, bobs_queue = (room.queue("q", workers=[handle]) for room in (alice, bob))
    async with working((await open_as(handle)).queue("q"), handler, attempts=3, backoff=0.01):
        await (await open_as(handle)).send("fail")
        (job,) = await wait_for_jobs(queue, ["failed"])
        assert (job.attempts, job.error, handler.texts) == (3, "ValueError: no luck", ["fail"] * 3)
        with pytest.raises(ForbiddenError, match="only its sender, a worker or a room owner"):
            await bobs_queue.retry(job)
        await forge(bob, Retry(jobs=(job.message.id,)))
        await bob.send("marker")
        await handler.wait_for("marker")
        assert handler.texts.count("fail") == 3
        await queue.retry(job)
        await handler.wait_for("fail", 6)
        await wait_for_jobs(queue, ["failed"])
        await job.message.delete()
        await wait_for_jobs(queue)
    with pytest.raises(NotFoundError, match=f"no queue 'q' that is run by alice: .*if you trust {handle}, add"):
        await anext(alice.queue("q").jobs())


async def test_failed_jobs_beyond_a_checkpoints_limit_are_listed_and_retried(
    open_as: Open, handle: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("unibus.client._queues.state.MAX_FAILED", 1)
    monkeypatch.setattr("unibus.client._queues.state.MAX_ACTIVE", 2)
    monkeypatch.setattr("unibus.client._queues.worker.CHECKPOINT_FRAMES", 2)
    alice, room, handler = await open_as("alice"), await open_as(handle), Recorder()
    queue, texts, fixed = room.queue("q"), [f"fail {number}" for number in range(5)], list[str]()
    done = await room.send("done")
    async with working(queue, handler, attempts=1):
        await send_all(room, texts)
        jobs = await wait_for_jobs(queue, ["failed"] * 5)
    assert {job.error for job in jobs} == {"ValueError: no luck"}
    assert await queue.job(jobs[0].id) == jobs[0]
    await forge(alice, Retry(evicted=((done.id, (done.sequence, done.offset)),)))
    assert await alice.queue("q", workers=[handle]).retry(jobs[0]) == []

    async def succeed(message: Message) -> None:
        fixed.append(message.text)

    async with working(queue, succeed):
        assert len(await queue.retry(*jobs)) == 3
        await queue.retry(*await wait_for_jobs(queue, ["failed"] * 2))
        await wait_for_jobs(queue)
    assert sorted(fixed) == texts


@pytest.mark.parametrize(("max_skipped", "reads"), [(1000, 1), (0, 3)])
async def test_jobs_that_lie_close_together_are_listed_in_one_read(
    open_as: Open, handle: str, monkeypatch: pytest.MonkeyPatch, max_skipped: int, reads: int
) -> None:
    room, starts, read = await open_as(handle), list[Any](), QueueLog.read
    async with working(room.queue("q"), Recorder(), attempts=1):
        for text in ("fail 1", "done", "fail 2", "fail 3"):
            await room.send(text)
        await wait_for_jobs(room.queue("q"), ["failed"] * 3)

    def record(queue: QueueLog, start: Any, **options: Any) -> Any:
        starts.append(start)
        return read(queue, start, **options)

    monkeypatch.setattr("unibus.client._queues.log._MAX_SKIPPED_FRAMES", max_skipped)
    monkeypatch.setattr(QueueLog, "read", record)
    assert [job.message.text async for job in room.queue("q").jobs()] == ["fail 1", "fail 2", "fail 3"]
    assert len(starts) == 2 + reads  # after finding the checkpoint and reading on from it


async def test_timeout_and_final_error(open_as: Open, handle: str) -> None:
    async def handler(message: Message) -> None:
        if message.text == "slow":
            await asyncio.sleep(TIMEOUT)
        raise JobError("not an image", retry=False)

    room = await open_as(handle)
    async with working(room.queue("q"), handler, attempts=2, backoff=0, handler_timeout=0.05):
        await send_all(room, ["slow", "bad"])
        jobs = await wait_for_jobs(room.queue("q"), ["failed"] * 2)
    assert [(job.attempts, job.error) for job in jobs] == [
        (2, "timed out after 0.05 s; raise --timeout (in Python, handler_timeout)"),
        (1, "not an image"),
    ]


async def test_cancelled_worker_gives_its_job_back_without_using_an_attempt(open_as: Open, handle: str) -> None:
    room, handler = await open_as(handle), Recorder()
    await room.send("block")
    for count in (1, 2):
        async with working(room.queue("q"), handler, attempts=1, lease=3600):
            await handler.wait_for("block", count)


@pytest.mark.parametrize("has_checkpoint", [False, True])
async def test_starting_worker_continues_retry_delays_but_not_leases(
    open_as: Open, handle: str, monkeypatch: pytest.MonkeyPatch, *, has_checkpoint: bool
) -> None:
    clock = SteppedClock(monkeypatch)
    room, handler = await open_as(handle), Recorder()
    sent = [await room.send(text) for text in ("leased", "not due", "due")]
    refs = tuple((receipt.id, (receipt.sequence, receipt.offset)) for receipt in sent)
    delays = {sent[1].id: 3600, sent[2].id: 40}
    failures = tuple(Failure(id=key, sender="", attempts=1, error="no", delay=delay) for key, delay in delays.items())
    clock.offset = -45
    await forge(room, Update(worker="gone", lease=40, count=3, claim=refs))
    await forge(room, Update(worker="gone", lease=40, failed=failures))
    if has_checkpoint:
        await forge(room, (await room.queue("q")._load()).snapshot())  # noqa: SLF001 - as a worker would
    clock.offset = 0
    async with working(room.queue("q"), handler):
        await handler.wait_for("due")
        await room.queue("q").submit("next")
    assert handler.texts == ["due", "next"]


async def test_failure_that_is_read_live_keeps_its_whole_delay(
    open_as: Open, handle: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    room, handler = await open_as(handle), Recorder()
    sent = await room.send("delayed")
    await forge(room, Update(worker="slow", lease=3600, count=1, claim=((sent.id, (sent.sequence, sent.offset)),)))
    async with working((await open_as(handle)).queue("q"), handler):
        SteppedClock(monkeypatch).offset = -45
        failure = Failure(id=sent.id, sender="", attempts=1, error="no", delay=40)
        await forge(room, Update(worker="slow", lease=3600, failed=(failure,)))
        monkeypatch.undo()
        await room.queue("q").submit("next")
    assert handler.texts == ["next"]


async def test_job_of_a_dead_worker_is_taken_over_until_its_attempts_end(open_as: Open, handle: str) -> None:
    room, handler = await open_as(handle), Recorder()
    refs = [(sent.id, (sent.sequence, sent.offset)) for sent in [await room.send("once"), await room.send("twice")]]
    await forge(room, Update(worker="dead", lease=0.1, count=2, claim=tuple(refs)))
    await forge(room, Update(worker="dead-too", lease=0.1, count=1, reclaim=((refs[1][0], 1),)))
    async with working(room.queue("q"), handler, attempts=2):
        (job,) = await wait_for_jobs(room.queue("q"), ["failed"])
    assert (handler.texts, job.attempts, job.error) == (["once"], 2, "its worker died or lost the lease")


async def test_job_is_cancelled_when_its_lease_is_lost(open_as: Open, handle: str) -> None:
    room, handler = await open_as(handle), Recorder()
    sent = await room.send("block")
    async with working(room.queue("q"), handler):
        await handler.wait_for("block")
        await forge(room, Update(worker="other", lease=3600, count=1, reclaim=((sent.id, 1),)))
        await room.send("next")
        await handler.wait_for("next")


@pytest.mark.parametrize("fails", [False, True])
async def test_second_run_ends_although_the_first_worker_finishes(
    open_as: Open, handle: str, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, fails: bool
) -> None:
    monkeypatch.setattr(worker, "LOST_LEASE_GRACE", 0)
    room, handler = await open_as(handle), Recorder()
    ended = []

    async def rewrite(message: Message) -> str:
        await handler(message)
        ended.append(message.text)
        if fails and message.text == "block":
            raise BrokerUnavailableError
        return f"did {message.text}"

    sent = await room.send("block")
    ref = (sent.id, (sent.sequence, sent.offset))
    await forge(room, Update(worker="slow", lease=0.1, count=1, claim=(ref,)))
    async with working(room.queue("q"), rewrite, concurrency=2):
        await handler.wait_for("block")
        await forge(room, Update(worker="slow", lease=0.1, done=(ref,)))
        await room.queue("q").submit("during")
        handler.unblock.set()
        await room.queue("q").submit("after")
    assert ended == ["during", "block", "after"]
    assert "did block" not in [message.text for message in await room.history()]
    assert len(errors_in(caplog)) == fails


async def test_second_run_that_a_stop_cuts_off_is_an_error(
    open_as: Open, handle: str, caplog: pytest.LogCaptureFixture
) -> None:
    room, handler = await open_as(handle), Recorder()
    sent = await room.send("block")
    ref = (sent.id, (sent.sequence, sent.offset))
    await forge(room, Update(worker="slow", lease=0.1, count=1, claim=(ref,)))
    async with working(room.queue("q"), handler):
        await handler.wait_for("block")
        await forge(room, Update(worker="slow", lease=0.1, done=(ref,)))
        await eventually(lambda: "this run continues" in caplog.text)
    (error,) = errors_in(caplog)
    assert "will not be repeated" in error


@pytest.mark.parametrize("ending", ["done", "purge"])
async def test_waking_worker_is_stopped_although_its_job_has_ended(open_as: Open, handle: str, ending: str) -> None:
    room, handler = await open_as(handle), Recorder()
    sent = await room.send("block")
    place = (sent.sequence, sent.offset)
    events: list[QueueEvent] = [Update(worker="other", lease=3600, count=1, reclaim=((sent.id, 1),))]
    if ending == "done":
        events.append(Update(worker="other", lease=3600, done=((sent.id, place),)))
    else:
        events += [Update(worker="other", lease=3600, leave=True), Purge(waiting=place)]
    async with working(room.queue("q"), handler):
        await handler.wait_for("block")
        await asyncio.gather(*(forge(room, event) for event in events))  # in one frame, so it reads them at once
        await room.queue("q").submit("next", timeout=TIMEOUT)


def errors_in(caplog: pytest.LogCaptureFixture) -> list[str]:
    return [record.getMessage() for record in caplog.records if record.levelno == logging.ERROR]


async def test_each_way_to_fail_for_good_logs_one_error(
    open_as: Open, handle: str, caplog: pytest.LogCaptureFixture
) -> None:
    room = await open_as(handle)
    sent = await room.send("abandoned")
    await forge(room, Update(worker="dead", lease=0.1, count=1, claim=((sent.id, (sent.sequence, sent.offset)),)))
    await forge(room, Update(worker="dead-too", lease=0.1, count=1, reclaim=((sent.id, 1),)))
    await room.send("fail")
    await (await open_as("bob")).send("not allowed")
    async with working(room.queue("q"), Recorder(), attempts=2, backoff=0, allow=[handle]):
        await wait_for_jobs(room.queue("q"), ["failed"] * 3)
    lines = errors_in(caplog)
    assert [sum(cause in line for line in lines) for cause in ("worker died", "no luck", "rejecting")] == [1, 1, 1]


async def test_fifth_stop_fails_a_job_until_it_is_retried(
    open_as: Open, handle: str, caplog: pytest.LogCaptureFixture
) -> None:
    queue, handler = (await open_as(handle)).queue("q"), Recorder()
    senders_queue = (await open_as("bob")).queue("q", workers=[handle])
    await senders_queue.enqueue("block")
    for count in range(1, 6):
        async with working(queue, handler, attempts=1):
            await handler.wait_for("block", count)
    async with working(queue, handler, attempts=1):
        await queue.submit("next", timeout=TIMEOUT / 6)
        (job,) = await wait_for_jobs(senders_queue, ["failed"])
        assert "stopped 5 times" in str(job.error)
        assert len(errors_in(caplog)) == 1
        await senders_queue.retry(job)
        await handler.wait_for("block", 6)
    async with working(queue, handler, attempts=1):
        await handler.wait_for("block", 7)


@pytest.mark.parametrize("has_died", [False, True])
async def test_job_keeps_its_error_when_its_workers_change(open_as: Open, handle: str, has_died: bool) -> None:
    room = await open_as(handle)
    sent = await room.send("job")
    failure = Failure(id=sent.id, sender="", attempts=1, error="disk full", delay=0)
    await forge(room, Update(worker="patient", lease=30, count=1, claim=((sent.id, (sent.sequence, sent.offset)),)))
    await forge(room, Update(worker="patient", lease=30, failed=(failure,)))
    if has_died:
        await forge(room, Update(worker="dead", lease=0.1, count=1, reclaim=((sent.id, 2),)))
    async with working(room.queue("q"), Recorder(), attempts=1):
        (job,) = await wait_for_jobs(room.queue("q"), ["failed"])
    assert job.error == ("its worker died or lost the lease; earlier: disk full" if has_died else "disk full")
