"""Queue groups on a real bus, through the library, `Bot` and the blocking client."""

import asyncio
import logging
import shutil
import threading
import time
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Generator, Iterable, Sequence
from contextlib import AsyncExitStack, aclosing, asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Any, cast
from urllib.parse import quote

import pytest

from tests.support.clocks import SteppedClock
from tests.support.polling import eventually
from tests.support.queues import TIMEOUT, Open, Recorder, forge, send_all, wait_for_jobs, wait_for_state, working
from unibus import Bot, Message, Request, Room, connect, errors, sync
from unibus._errors import BrokerUnavailableError
from unibus._util.tasks import cancel_tasks
from unibus.client._config.identity_file import new_identity
from unibus.client._deletion import build_deletion
from unibus.client._queues import backlog, worker
from unibus.client._queues.events import Cancel, Failure, Purge, QueueEvent, Retry, Snapshot, Update, parse_event
from unibus.client._queues.log import QueueLog
from unibus.client._queues.state import QueueState
from unibus.client._sending.batching import PublishFuture
from unibus.client.messages import START, Bookmark, Receipt, iter_frame_messages, queue_of
from unibus.errors import ForbiddenError, InvalidInputError, JobError, NotFoundError, ReplyTimeoutError
from unibus.model.bodies import RoomDelete
from unibus.model.room.deletions import Deletions
from unibus.queues import Queue
from unibus.testing import TemporaryBus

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


async def test_unlisted_workers_do_not_pass_for_a_missing_job(open_as: Open, handle: str) -> None:
    queue = (await open_as("bob")).queue("q")
    job_id = await queue.enqueue("job")
    assert (await queue.job(job_id)).state == "waiting"
    async with working((await open_as(handle)).queue("q"), Recorder()):
        with pytest.raises(NotFoundError, match=f"if you trust {handle}") as early:
            await wait_for_state(queue, job_id, "done")
        with pytest.raises(NotFoundError) as late:
            await (await open_as("alice")).queue("q").job(job_id)
        with pytest.raises(NotFoundError) as missing:
            await (await open_as("alice")).queue("q", workers=[handle]).job(f"9{job_id}")
    assert (early.type, late.type, missing.type) == (errors.UnlistedWorkersError,) * 2 + (NotFoundError,)
    assert late.value.code == "not-found"


async def test_a_member_cannot_finish_hold_or_skip_jobs(
    open_as: Open, handle: str, caplog: pytest.LogCaptureFixture
) -> None:
    alice, bob, handler = await open_as("alice"), await open_as("bob"), Recorder()
    queue = (await open_as(handle)).queue("q", workers=[handle])

    async def attack(text: str) -> None:
        sent = await alice.send(text)
        ref, far = (sent.id, (sent.sequence, sent.offset)), (2**50, 0)
        await forge(bob, Update(worker="w", lease=86_400, count=1, claim=(ref,)))
        failure = Failure(id=sent.id, sender="", attempts=9, error="forged")
        await forge(bob, Update(worker="w", lease=1, failed=(failure,), done=(ref, (sent.id, far))))
        await forge(bob, Snapshot(marks=(), through=ref[1], start=far, cursor=far))
        await forge(bob, Update(worker="w", lease=1, count=1, claim=(ref,), reject=(failure,)))
        await forge(bob, Purge(waiting=ref[1]))
        await forge(bob, Cancel(job=sent.id))

    await attack("block before the start")
    async with working(queue, handler):
        await attack("while running")
        handler.unblock.set()
        await handler.wait_for("while running")
    assert handler.texts == ["block before the start", "while running"]
    assert ("unibus.client", logging.WARNING) in [record[:2] for record in caplog.record_tuples if "bob" in record[2]]


async def test_listed_workers_of_two_users_share_the_jobs(open_as: Open, handle: str) -> None:
    bob, other, handler = await open_as("bob"), await open_as(handle), Recorder()
    bobs_queue, others_queue = (room.queue("q", workers=["bob", handle]) for room in (bob, other))
    async with working(bobs_queue, handler), working(others_queue, handler):
        await send_all(bob, [str(number) for number in range(20)])
        await wait_for_jobs(bobs_queue)
    assert sorted(map(int, handler.texts)) == list(range(20))


async def test_old_jobs_are_checked_again_before_they_run(open_as: Open, handle: str) -> None:
    alice, bob, worker, handler = await open_as("alice"), await open_as("bob"), await open_as(handle), Recorder()
    async with working(worker.queue("q"), handler, allow=["alice", "bob"]):
        await alice.send("block")
        await bob.send("from a removed member")
        await worker.send("not allowed")
        await alice.send("a reply", reply_to=await alice.send("deleted"))
        await handler.wait_for("block")
        await (await alice.history(2))[0].delete()
        await alice.remove("bob")
        last = await alice.send("last")
        await worker.frame_messages(last)  # the worker's client now has both records
        handler.unblock.set()
        jobs = await wait_for_jobs(worker.queue("q"), ["failed"] * 2)
    assert handler.texts == ["block", "last"]
    assert [job.error for job in jobs] == [
        "bob can no longer write in the room",
        f"{handle} is not in the allow list",
    ]


async def test_job_from_a_revoked_device_does_not_run(
    bus: TemporaryBus, open_as: Open, handle: str, tmp_path: Path
) -> None:
    room, handler = await open_as(handle), Recorder()
    async with stolen_device(bus, room, handle, tmp_path) as thief:
        await thief.send("from the thief")
    async with working(room.queue("q"), handler):
        (job,) = await wait_for_jobs(room.queue("q"), ["failed"])
    assert (handler.texts, job.error) == ([], f"it is from a device of {handle} that has been revoked")


@asynccontextmanager
async def stolen_device(bus: TemporaryBus, room: Room, handle: str, tmp_path: Path) -> AsyncIterator[Room]:
    """Yield the room as opened by another device of `handle`, and revoke that device afterwards."""
    laptop = new_identity(tmp_path / "laptop.nk")
    async with connect(profile=bus.profile(handle)) as client:
        await client.devices.add("stolen", laptop)
        async with connect(bus.url, laptop) as thief:
            yield await thief.room(room.id)
        await client.devices.revoke("stolen")


@pytest.mark.parametrize("starts", ["before the revocation", "after it"])
async def test_revocation_ends_leases_and_delays_but_keeps_results(
    bus: TemporaryBus, open_as: Open, handle: str, tmp_path: Path, caplog: pytest.LogCaptureFixture, *, starts: str
) -> None:
    room, handler = await open_as(handle), Recorder()
    sent = [await room.send(text) for text in ("done", "leased", "delayed")]
    refs = tuple((item.id, (item.sequence, item.offset)) for item in sent)
    failure = Failure(id=sent[2].id, sender="", attempts=99, error="forged", delay=86_400)
    async with AsyncExitStack() as stack:
        async with stolen_device(bus, room, handle, tmp_path) as thief:
            await forge(thief, Update(worker="thief", lease=86_400, count=3, claim=refs))
            await forge(thief, Update(worker="thief", lease=86_400, done=refs[:1], failed=(failure,)))
            if starts == "before the revocation":
                await stack.enter_async_context(working(room.queue("q"), handler, attempts=1))
            await wait_for_jobs(room.queue("q"), ["running", "waiting"])
        if starts == "after it":
            await wait_for_jobs(room.queue("q"), ["waiting", "waiting"])
            await stack.enter_async_context(working(room.queue("q"), handler, attempts=1))
        await handler.wait_for("delayed")
        await wait_for_jobs(room.queue("q"))
    assert handler.texts == ["leased", "delayed"]
    assert f"the revoked device 'stolen' of {handle} worked on queue q" in caplog.text


async def test_revocation_voids_retries_and_reports_a_purge(
    bus: TemporaryBus, open_as: Open, handle: str, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    room, handler = await open_as(handle), Recorder()
    async with working(room.queue("q"), handler, attempts=1):
        done, failed, _ = [await room.send(text) for text in ("done", "fail", "block")]
        await wait_for_jobs(room.queue("q"), ["failed", "running"])
        await room.send("purged")
        async with stolen_device(bus, room, handle, tmp_path) as thief:
            await thief.queue("q").purge()
            await forge(thief, Retry(jobs=(failed.id,), evicted=((done.id, (done.sequence, done.offset)),)))
            await wait_for_jobs(room.queue("q"), ["waiting", "waiting", "running"])
        await eventually(lambda: "the revoked device 'stolen'" in caplog.text)
        await wait_for_jobs(room.queue("q"), ["failed", "running"])


async def test_revocation_voids_a_checkpoint_and_those_built_on_it(
    bus: TemporaryBus, open_as: Open, handle: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("unibus.client._queues.worker.CHECKPOINT_FRAMES", 2)
    room, other, handler = await open_as(handle), await open_as(handle), Recorder()
    await room.send("older than the queue")
    async with working(room.queue("q"), handler, since="now"):
        await room.send("done")
        await wait_for_jobs(room.queue("q"))
    texts, far = [str(number) for number in range(6)], (2**50, 0)
    async with AsyncExitStack() as stack:
        async with stolen_device(bus, room, handle, tmp_path) as thief:
            sent = await room.send("skipped")
            await forge(thief, Snapshot(marks=(), through=(sent.sequence, sent.offset), start=far, cursor=far))
            await stack.enter_async_context(working(room.queue("q"), handler))
            for text in texts:  # enough frames for this worker to write a checkpoint, which the next one loads
                await room.send(text)
            await stack.enter_async_context(working(other.queue("q"), handler))
            assert handler.texts == ["done"]
            with pytest.raises(ReplyTimeoutError):  # its reader has loaded the forged state too
                await room.queue("q").submit("early", timeout=0)
        await handler.wait_for(texts[-1])
        await room.queue("q").submit("late")
        await wait_for_jobs(room.queue("q"))
    assert sorted(handler.texts) == [*texts, "done", "early", "late", "skipped"]


async def test_queue_without_claims_is_new_once_its_creator_is_revoked(
    bus: TemporaryBus, open_as: Open, handle: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("unibus.client._queues.log.MAX_FIRST_JOB_AGE", 0)
    room = await open_as(handle)
    await room.send("old")
    async with stolen_device(bus, room, handle, tmp_path) as old, working(old.queue("q"), Recorder(), since="now"):
        pass
    with pytest.raises(InvalidInputError, match="queue 'q' is new"):
        async with working(room.queue("q"), Recorder()):
            pass


async def test_an_update_cannot_skip_later_jobs(open_as: Open, handle: str) -> None:
    room, handler, ref = await open_as(handle), Recorder(), (f"{'0' * 40}-0", (2**50, 0))
    async with working(room.queue("q"), handler):
        await forge(room, Update(worker="w", lease=1, done=(ref,)))
        await forge(room, Update(worker="w", lease=1, count=1, claim=(ref,)))
        await room.send("later")
        await handler.wait_for("later")


async def test_new_worker_reads_from_a_checkpoint(open_as: Open, handle: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """The backlog is larger than a worker's memory for it, and no single worker lives long enough for a checkpoint."""
    monkeypatch.setattr(backlog, "MAX_BYTES", 40_000)
    monkeypatch.setattr("unibus.client._queues.worker.CHECKPOINT_FRAMES", 20)
    room, handler, texts = await open_as(handle), Recorder(), ["fail", *map(str, range(150))]
    await send_all(room, texts)
    for text in texts[15::15]:
        stop = asyncio.Event()

        async def run_until(message: Message, text: str = text, stop: asyncio.Event = stop) -> None:
            if message.text == text:
                stop.set()
            await handler(message)

        await room.queue("q").work(run_until, attempts=1, stop=stop)
    assert handler.texts == texts
    applied, apply = [], QueueLog.apply

    def record(*arguments: Any) -> None:
        applied.append(arguments)
        apply(*arguments)

    monkeypatch.setattr(QueueLog, "apply", record)
    assert [job.state async for job in room.queue("q").jobs()] == ["failed"]
    assert len(applied) < 40


async def test_history_reads_trailing_claims_only_once(
    open_as: Open, handle: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    room, frames = await open_as(handle), list[object]()
    await room.send("job")
    for _ in range(30):
        await forge(room, Update(worker="w", lease=1))

    def record(*arguments: Any, **options: Any) -> Any:
        frames.append(arguments)
        return iter_frame_messages(*arguments, **options)

    monkeypatch.setattr("unibus.client._reading.reader.iter_frame_messages", record)
    assert [message.text for message in await room.history(1)] == ["job"]
    assert len(frames) == 31


async def test_since_applies_only_to_a_new_queue(open_as: Open, handle: str) -> None:
    room, handler = await open_as(handle), Recorder()
    await room.send("old")
    for text in ("one", "two"):
        async with working(room.queue("q"), handler, since="now"):
            await wait_for_jobs(room.queue("q"))
        await room.send(text)
    assert handler.texts == ["one"]


async def test_new_queue_runs_old_jobs_only_on_request(
    open_as: Open, handle: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("unibus.client._queues.log.MAX_FIRST_JOB_AGE", 0)
    room, handler = await open_as(handle), Recorder()
    await room.send("old")
    for since in ("start", None):  # an existing queue needs no choice
        async with working(room.queue("q"), handler, since=since):
            await wait_for_jobs(room.queue("q"))
    with pytest.raises(InvalidInputError, match=r"queue 'typo' is new, .* pass --since start"):
        async with working(room.queue("typo"), handler):
            pass
    assert handler.texts == ["old"]


async def test_worker_survives_an_outage_and_a_restored_disk_snapshot(tmp_path: Path) -> None:
    """New jobs then get the positions of finished ones."""
    handler, data, snapshot = Recorder(), tmp_path / "data", tmp_path / "snapshot"
    with TemporaryBus(tmp_path) as bus:
        async with connect(profile=bus.profile("bob")) as client:
            room = await client.room("ops")
            async with working(room.queue("q"), handler):
                await asyncio.to_thread(bus.stop)
                shutil.copytree(data, snapshot)
                await asyncio.to_thread(bus.start)
                for number in range(5):
                    await room.send(f"lost {number}")
                await wait_for_jobs(room.queue("q"))
                lost = await room.queue("q").enqueue("followed")
                await wait_for_state(room.queue("q"), lost, "done")
                await asyncio.to_thread(bus.stop)
                lookup = asyncio.create_task(room.queue("q").job(lost))
                shutil.rmtree(data)
                snapshot.rename(data)
                await asyncio.to_thread(bus.start)
                await room.send("new")
                await handler.wait_for("new")
                with pytest.raises(NotFoundError):
                    await lookup


@pytest.mark.parametrize("lease", [3, pytest.param(10, marks=pytest.mark.slow)])
async def test_outage_costs_no_lease_no_attempt_and_no_second_run(
    bus: TemporaryBus, room: sync.Room, handle: str, monkeypatch: pytest.MonkeyPatch, lease: float
) -> None:
    monkeypatch.setattr("unibus.client._queues.failures.OUTAGE_DELAY", 0)
    runs, is_down, is_back = list[str](), asyncio.Event(), asyncio.Event()

    async def handler(message: Message) -> str:
        runs.append(message.text)
        await (is_back if message.text == "long" else is_down).wait()
        if message.text == "sends":
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(message.reply("progress"))
        return message.text

    async with AsyncExitStack() as stack:
        clients = [connect(profile=bus.profile(handle), send_timeout=lease) for _ in range(2)]
        busy, idle = [(await (await stack.enter_async_context(item)).room(room.id)).queue("q") for item in clients]
        for text in ("long", "replies", "sends"):
            room.send(text)
        await stack.enter_async_context(working(busy, handler, concurrency=3, attempts=1, lease=lease))
        await wait_for_jobs(idle, ["running"] * 3)
        await stack.enter_async_context(working(idle, handler, attempts=1))
        await asyncio.to_thread(bus.stop)
        is_down.set()
        await asyncio.sleep(1.25 * lease)
        bus.start()  # a daemon ends with the thread that started it
        await wait_for_jobs(idle, ["running"])
        is_back.set()
        await wait_for_jobs(idle)
    assert (runs.count("long"), runs.count("replies"), runs.count("sends") > 1) == (1, 1, True)


async def test_submit_returns_the_workers_result_or_failure(open_as: Open, handle: str) -> None:
    alice, bob, room = await open_as("alice"), await open_as("bob"), await open_as(handle)
    queue, calls = alice.queue("q", workers=[handle]), list[str]()

    async def handler(message: Message) -> str | bytes | None:
        calls.append(message.text)
        await bob.send("forged", reply_to=message, headers={"queue": "q"})
        await forge(bob, Update(worker="w", lease=1, done=((message.id, (*message.position,)),)))
        if message.text == "fail" or calls == ["early", "flaky"]:
            raise JobError("no luck")
        return {"quiet": None, "huge": bytes(2**21)}.get(message.text, message.text.upper())

    async def other_queue(_: Message) -> str:
        return "from another queue"

    with pytest.raises(ReplyTimeoutError, match="stays in the queue"):
        await queue.submit("early", timeout=0)
    deleted = asyncio.create_task(queue.submit("deleted"))
    async for message in alice.messages("start"):
        if message.text == "deleted":
            break
    with pytest.raises(InvalidInputError, match="omit reply_to"):
        await room.queue("q").submit("never a job", reply_to=message)
    await (await open_as("alice")).delete_message(message)
    with pytest.raises(JobError, match="cancelled or deleted"):
        await asyncio.wait_for(deleted, TIMEOUT)
    async with working(room.queue("q"), handler, attempts=2, backoff=0), working(room.queue("r"), other_queue):
        reply = await queue.submit("flaky")
        assert (reply and reply.text, await queue.submit("quiet")) == ("FLAKY", None)
        for text, error in {"fail": "failed: no luck", "huge": "its reply cannot be sent"}.items():
            with pytest.raises(JobError, match=error):
                await queue.submit(text)
    assert calls == ["early", "flaky", "flaky", "quiet", "fail", "fail", "huge"]
    assert await alice.queues() == {"q": sorted([handle, "bob"]), "r": [handle]}
    with pytest.raises(NotFoundError, match=f"if you trust {handle}, add"):
        await alice.queue("r").submit("to nobody")


async def test_any_member_follows_a_job_by_its_id(open_as: Open, handle: str) -> None:
    recorder = Recorder()

    async def handler(message: Message) -> str | None:
        await recorder(message)
        return None if message.text == "quiet" else "real"

    alice, bob = await open_as("alice"), await open_as("bob")
    sender, viewer = alice.queue("q", workers=[handle]), bob.queue("q", workers=[handle])
    blocked = await sender.enqueue("block", idempotency_key="key", headers={"a": "b"})
    assert blocked == quote(blocked, safe="") == await sender.enqueue("again", idempotency_key="key")
    failing, quiet = await asyncio.gather(sender.enqueue("fail"), sender.enqueue("quiet"))
    job = await viewer.job(blocked)
    assert (job.id, job.state, job.message.headers, job.reply) == (blocked, "waiting", {"a": "b"}, None)

    async with working((await open_as(handle)).queue("q"), handler, attempts=1):
        assert (await wait_for_state(viewer, blocked, "running")).worker
        await bob.send("forged", reply_to=job.message, headers={"queue": "q"})
        await forge(bob, Update(worker="forger", lease=1, done=((job.message.id, job.message.position),)))
        assert (await viewer.job(blocked)).state == "running"
        recorder.unblock.set()
        await wait_for_state(viewer, quiet, "done")
    for queue in (viewer, sender):  # a reader that saw it happen, and a new one
        jobs = [await queue.job(job_id) for job_id in (blocked, failing, quiet)]
        assert [(job.state, job.reply and job.reply.text, job.error) for job in jobs] == [
            ("done", "real", None),
            ("failed", None, "ValueError: no luck"),
            ("done", None, None),
        ]
    await sender.retry(await sender.job(failing))
    await wait_for_state(viewer, failing, "waiting")
    with pytest.raises(NotFoundError, match=f"if you trust .*{handle}.*, add"):
        await alice.queue("q").job(blocked)


async def test_ids_that_name_no_job(open_as: Open, monkeypatch: pytest.MonkeyPatch) -> None:
    room = await open_as("alice")
    queue = room.queue("q")
    skipped = await queue.enqueue("before the queue's start")
    assert (await queue.job(skipped)).state == "waiting"
    async with working(queue, Recorder(), since="now"):
        pass
    with pytest.raises(NotFoundError, match="skipped"):
        await wait_for_state(queue, skipped, "done")
    purged = await queue.enqueue("purged")
    await queue.purge()
    with pytest.raises(NotFoundError, match="purged"):
        await wait_for_state(queue, purged, "done")

    cancelled, kept = await asyncio.gather(queue.enqueue("cancelled"), queue.enqueue("kept"))
    await queue.cancel(await queue.job(cancelled))
    sequence, frame, offset = kept.split("-")
    malformed = ["", "17.0", f"{frame}-{offset}", f"0-{frame}-0", f"{'9' * 16}-{frame}-0", f"{kept}\n", f"{kept}-0"]
    unknown = [f"{sequence}-{'0' * 40}-{offset}", f"{sequence}-{frame}-99", f"{2**53 - 1}-{frame}-{offset}"]
    for job_id in [*malformed, *unknown, cancelled, await room.queue("other").enqueue("job")]:
        with pytest.raises(NotFoundError):
            await queue.job(job_id)
    assert (await queue.job(kept)).state == "waiting"

    await room.set_retention(max_age=60, max_bytes=None)
    clock = SteppedClock(monkeypatch)
    clock.offset = -3600  # only for frames, because the client signs requests with the clock that it already has
    expiring = await queue.enqueue("expiring")
    clock.offset = 0
    with pytest.raises(NotFoundError, match="retention"):
        await wait_for_state(queue, expiring, "done")


async def test_lookup_omits_the_reply_of_a_revoked_device(
    bus: TemporaryBus, open_as: Open, handle: str, tmp_path: Path
) -> None:
    async def handler(_message: Message) -> str:
        return "forged"

    queue = (await open_as("alice")).queue("q", workers=[handle])
    job_id = await queue.enqueue("job")
    async with stolen_device(bus, await open_as(handle), handle, tmp_path) as thief, working(thief.queue("q"), handler):
        assert (await wait_for_state(queue, job_id, "done")).reply is not None

    async def has_no_reply() -> bool:
        job = await queue.job(job_id)
        return (job.state, job.reply) == ("done", None)

    await eventually(has_no_reply)


@pytest.mark.parametrize("count", [400, pytest.param(10_000, marks=[pytest.mark.slow, pytest.mark.timeout(600)])])
async def test_concurrent_submits_share_a_reader_that_ends_when_unused(
    open_as: Open, handle: str, count: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("unibus.client._queues.results.IDLE_TIMEOUT", 0.05)
    alice, room = await open_as("alice"), await open_as(handle)
    session = alice._session  # noqa: SLF001 - readers are not public

    async def handler(message: Message) -> str:
        assert len(session.readers) <= 1
        return f"did {message.text}"

    async with working(room.queue("q"), handler, concurrency=100, attempts=1):
        calls = [asyncio.create_task(alice.queue("q", workers=[handle]).submit(str(n))) for n in range(count + 1)]
        await asyncio.sleep(0)
        calls[0].cancel()  # the call that started the reader
        replies = await asyncio.gather(*calls[1:])
    assert [reply and reply.text for reply in replies] == [f"did {n + 1}" for n in range(count)]
    await asyncio.wait_for(asyncio.gather(*session.result_readers), TIMEOUT)
    assert (session.readers, session.result_readers) == (set(), {})


async def submit_without_waiting(queue: Queue, text: str, key: str | None = None) -> None:
    with pytest.raises(ReplyTimeoutError):
        await queue.submit(text, timeout=0, idempotency_key=key)


@pytest.mark.parametrize("key", [None, "order-17"])
async def test_submitted_job_runs_only_in_its_queue(open_as: Open, handle: str, key: str | None) -> None:
    room = await open_as(handle)
    charge, refund = room.queue("charge"), room.queue("refund")
    charged, refunded = Recorder(), Recorder()
    async with working(charge, charged, attempts=1), working(refund, refunded):
        await charge.submit("order", idempotency_key=key)
        await refund.submit("return")
        with pytest.raises(JobError):
            await charge.submit("fail")
        await charge.retry(*await wait_for_jobs(charge, ["failed"]))
        await charged.wait_for("fail", 2)
        await room.send("everyone")
        await charged.wait_for("everyone")
        await refunded.wait_for("everyone")
    assert charged.texts == ["order", "fail", "fail", "everyone"]
    assert refunded.texts == ["return", "everyone"]


async def test_another_queues_job_is_not_counted_purged_or_rejected(
    open_as: Open, handle: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("unibus.client._queues.log.MAX_FIRST_JOB_AGE", 0)
    room = await open_as(handle)
    charge, refund = room.queue("charge"), room.queue("refund")
    await submit_without_waiting(charge, "old order")
    async with working(refund, Recorder(), allow=["alice"]):  # the old order does not call for `since`
        await (await open_as("alice")).queue("refund", workers=[handle]).submit("allowed", timeout=TIMEOUT)
    await submit_without_waiting(charge, "new order")
    await submit_without_waiting(refund, "return")
    assert [job.message.text async for job in refund.jobs()] == ["return"]
    assert await refund.purge() == 1
    charged = Recorder()
    async with working(charge, charged, since="start"):
        await wait_for_jobs(charge)
    assert charged.texts == ["old order", "new order"]


@pytest.mark.parametrize("is_one_client", [True, False])
async def test_key_of_a_job_suppresses_nothing_in_another_queue(
    open_as: Open, handle: str, *, is_one_client: bool
) -> None:
    room = await open_as(handle)
    other = room if is_one_client else await open_as(handle)
    await submit_without_waiting(room.queue("charge"), "charge", "order-17")
    await submit_without_waiting(other.queue("charge"), "repeat", "order-17")
    await submit_without_waiting(other.queue("ship"), "ship", "order-17")
    await other.send("everyone", idempotency_key="order-17")
    await submit_without_waiting(room.queue("mail"), "repeat", "order-17")  # that message is this queue's job too
    assert [message.text for message in await room.history()] == ["charge", "ship", "everyone"]


async def test_repeat_of_a_purged_job_is_refused(open_as: Open, handle: str) -> None:
    queue = (await open_as(handle)).queue("q")
    async with working(queue, Recorder()):
        await queue.submit("first")
    await submit_without_waiting(queue, "job", "key")
    assert await queue.purge() == 1
    with pytest.raises(JobError, match="already ended"):
        await (await open_as(handle)).queue("q").submit("job", timeout=0, idempotency_key="key")


async def test_repeated_job_returns_a_reply_that_was_sent_before(open_as: Open, handle: str) -> None:
    replied = asyncio.Event()
    finish = asyncio.Event()

    async def reply_early(message: Message) -> None:
        await message.reply("result")
        replied.set()
        await finish.wait()

    queue = (await open_as(handle)).queue("q")
    async with working(queue, reply_early):
        await submit_without_waiting(queue, "job", "key")
        await replied.wait()
        repeat = partial((await open_as(handle)).queue("q").submit, "job", timeout=TIMEOUT, idempotency_key="key")
        waiting = asyncio.create_task(repeat())
        with pytest.raises(ReplyTimeoutError):
            await repeat(timeout=0.1)  # so the other call is waiting
        finish.set()
        reply = await waiting
    assert reply is not None
    assert reply.text == "result"


async def shout(job: Message) -> str:
    return job.text.upper()


async def test_calls_with_one_key_share_a_job_and_its_reply(open_as: Open, handle: str) -> None:
    alice, room = await open_as("alice"), await open_as(handle)
    submit = partial(alice.queue("q", workers=[handle]).submit, "job", timeout=TIMEOUT, idempotency_key="key")
    calls = [asyncio.create_task(submit()) for _ in range(2)]
    with pytest.raises(ReplyTimeoutError):
        await submit(timeout=0.1)
    async with working(room.queue("q"), shout):
        results = await asyncio.gather(*calls)
    results.append(await submit(timeout=0))
    results.append(await (await open_as("alice")).queue("q", workers=[handle]).submit("job", idempotency_key="key"))
    _, reply = await alice.history()
    assert results == [reply] * 4
    await reply.delete()
    with pytest.raises(JobError, match="already ended"):
        await submit()


async def test_repeat_gets_the_first_jobs_error_or_empty_result(
    open_as: Open, handle: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("unibus.client._queues.state.MAX_FAILED", 1)
    queue = (await open_as(handle)).queue("q")
    handler = Recorder()
    async with working(queue, handler, attempts=1):
        for _ in range(2):
            assert await queue.submit("quiet", idempotency_key="quiet") is None
            for text in ("fail-evicted", "fail-recent"):
                with pytest.raises(JobError, match="no luck"):
                    await queue.submit(text, idempotency_key=text)
    assert handler.texts == ["quiet", "fail-evicted", "fail-recent"]


async def test_repeat_notices_a_reply_deleted_from_a_shared_frame(open_as: Open, handle: str) -> None:
    room = await open_as(handle)
    queue = room.queue("q")

    async def reply_in_a_batch(job: Message) -> None:
        await asyncio.gather(room.send_nowait("result", reply_to=job), room.send_nowait("other", reply_to=earlier.id))

    earlier = await room.send("earlier")
    async with working(queue, reply_in_a_batch, since="now"):
        reply = await queue.submit("job", idempotency_key="key")
    assert reply is not None
    assert await reply.delete() == 1
    with pytest.raises(JobError, match="already ended"):
        await queue.submit("job", idempotency_key="key")


async def test_deleted_result_is_not_replaced_by_an_earlier_reply(open_as: Open, handle: str) -> None:
    async def decide(job: Message) -> str:
        await job.reply("draft: approved")
        return "denied"

    owner = await open_as("alice")
    submit = partial(owner.queue("q", workers=[handle]).submit, "job", idempotency_key="key")
    async with working((await open_as(handle)).queue("q"), decide):
        result = await submit()
    assert result is not None
    assert result.text == "denied"
    await result.delete()

    queue = (await open_as("alice")).queue("q", workers=[handle])
    job = await queue.job(await queue.enqueue("job", idempotency_key="key"))
    assert (job.state, job.reply) == ("done", None)
    with pytest.raises(JobError, match="result is gone"):
        await submit()


async def test_submit_fails_if_the_result_never_arrives(
    open_as: Open, handle: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The submitter sees the same if a node withholds the reply, or an owner deletes it before it is read."""

    async def decide(job: Message) -> str:
        await job.reply("draft: approved")
        return "denied"

    async def lose_reply(*_: object) -> None:
        pass

    monkeypatch.setattr(Queue, "_reply", lose_reply)
    queue = (await open_as("alice")).queue("q", workers=[handle])
    async with working((await open_as(handle)).queue("q"), decide):
        with pytest.raises(JobError, match="its reply is missing"):
            await queue.submit("job", timeout=TIMEOUT)


async def test_repeat_ends_while_a_later_job_waits(open_as: Open, handle: str) -> None:
    room = await open_as(handle)
    queue = room.queue("q")
    await submit_without_waiting(queue, "first", "first")
    (first,) = await room.history()
    calls = []
    for key in ("later", "first"):
        calls.append(asyncio.create_task(queue.submit(key, timeout=TIMEOUT, idempotency_key=key)))
        with pytest.raises(ReplyTimeoutError):
            await queue.submit(key, timeout=0.1, idempotency_key=key)
    await forge(room, Purge(waiting=(first.position.sequence, first.position.offset)))
    with pytest.raises(JobError, match="purged"):
        await calls[1]
    await cancel_tasks(calls[0])


async def test_errors_name_an_unlisted_worker(open_as: Open, handle: str, caplog: pytest.LogCaptureFixture) -> None:
    stale = (await open_as("alice")).queue("q", workers=[handle])
    listed = (await open_as(handle)).queue("q", workers=[handle, "bob"])
    unlisted = (await open_as("bob")).queue("q", workers=[handle, "bob"])
    async with working(listed, shout):
        await stale.submit("first")
    async with working(unlisted, shout):
        waiting = asyncio.create_task(stale.submit("job", timeout=TIMEOUT, idempotency_key="key"))
        await eventually(lambda: "ignoring the claims of bob" in caplog.text)
        await wait_for_jobs(unlisted)
    with pytest.raises(ReplyTimeoutError, match="unlisted worker bob"):
        await stale.submit("job", timeout=0, idempotency_key="key")
    async with working(listed, shout):
        await stale.submit("last")
    with pytest.raises(JobError, match="unlisted worker bob"):
        await waiting


@pytest.fixture
async def machines(bus: TemporaryBus, room: sync.Room) -> AsyncIterator[list[Room]]:
    """The room, as opened by each of eight new users."""
    async with AsyncExitStack() as stack:
        rooms = []
        for number in range(8):
            profile = await asyncio.to_thread(bus.add_user, f"{room.name}-{number}")
            await asyncio.to_thread(room.add, profile.name)
            client = await stack.enter_async_context(connect(profile=profile))
            rooms.append(await client.room(room.id))
        yield rooms


async def test_queue_for_each_machine_runs_a_command_everywhere_without_a_flood(
    open_as: Open, machines: list[Room], monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(worker, "CHECKPOINT_FRAMES", 2)  # fewer than there are queues, as in a fleet of a hundred
    alice = await open_as("alice")
    queues = [machine.queue(f"machine-{number}") for number, machine in enumerate(machines)]
    recorders = [Recorder() for _ in queues]
    async with working(queues[0], recorders[0], since="now"):
        pass  # this machine then goes offline
    async with AsyncExitStack() as stack:
        for queue, recorder in zip(queues[1:], recorders[1:], strict=True):
            await stack.enter_async_context(working(queue, recorder, since="now"))
        await alice.send("upgrade")
        for queue in queues[1:]:
            await wait_for_jobs(queue)
        await stack.enter_async_context(working(queues[0], recorders[0], since="now"))
        await wait_for_jobs(queues[0])

    assert [recorder.texts for recorder in recorders] == [["upgrade"]] * len(queues)
    assert caplog.text == ""
    log = alice.queue("reader")._log  # noqa: SLF001 - the public API hides events
    checkpoints = [message async for message in log.read_after(START) if isinstance(parse_event(message), Snapshot)]
    assert len(queues) <= len(checkpoints) <= 6 * len(queues)


async def test_worker_names_only_the_first_unlisted_workers(
    open_as: Open, machines: list[Room], caplog: pytest.LogCaptureFixture
) -> None:
    for machine in machines:
        await forge(machine, Update(worker="other", lease=1))
    async with working((await open_as("alice")).queue("q", workers=["alice"]), shout):
        pass
    *named, last = caplog.messages
    assert len(named) == 3
    assert all("who is not a listed worker of queue q: to share the jobs" in line for line in named)
    assert last == "queue q has further unlisted workers, whose names are not logged"


async def test_pool_grows_by_a_device(bus: TemporaryBus, open_as: Open, handle: str, tmp_path: Path) -> None:
    submitter = (await open_as("alice")).queue("q", workers=[handle])
    room = await open_as(handle)
    busy = Recorder()
    async with working(room.queue("q"), busy), connect(profile=bus.profile(handle)) as pool:
        await submit_without_waiting(submitter, "block")
        await busy.wait_for("block")
        device = new_identity(tmp_path / "second.nk")
        await pool.devices.add("second", device)
        async with connect(bus.url, device) as second, working((await second.room(room.id)).queue("q"), shout):
            reply = await submitter.submit("job", timeout=TIMEOUT)
    assert reply is not None
    assert reply.text == "JOB"


async def test_retry_omits_a_job_that_was_evicted_meanwhile(
    open_as: Open, handle: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("unibus.client._queues.state.MAX_FAILED", 1)
    room = await open_as(handle)
    queue = room.queue("q")
    send = QueueLog.send

    async def fail_another_job_first(log: QueueLog, event: QueueEvent) -> Receipt:
        if isinstance(event, Retry):
            await room.send("fail 2")
            await wait_for_jobs(queue, ["failed"] * 2)
        return await send(log, event)

    monkeypatch.setattr(QueueLog, "send", fail_another_job_first)
    async with working(queue, Recorder(), attempts=1):
        await room.send("fail 1")
        assert await queue.retry(*await wait_for_jobs(queue, ["failed"])) == []


async def test_result_that_arrives_before_the_jobs_acknowledgement(
    open_as: Open, handle: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    alice, room, handler = await open_as("alice"), await open_as(handle), Recorder()
    send = alice.send

    async def send_slowly(data: str) -> Receipt:
        receipt = await send(data)
        await wait_for_jobs(alice.queue("q", workers=[handle]))
        return receipt

    monkeypatch.setattr(alice, "send", send_slowly)
    async with working(room.queue("q"), handler):
        assert await alice.queue("q", workers=[handle]).submit("job", timeout=10) is None


async def test_every_submit_learns_that_the_reader_has_ended(bus: TemporaryBus, open_as: Open, handle: str) -> None:
    alice, bob = await open_as("alice"), await open_as("bob")
    async with connect(profile=bus.profile(handle)) as client:
        queues = [room.queue("q", workers=["alice"]) for room in (bob, await client.room(alice.id))]
        calls = [asyncio.create_task(queue.submit("job")) for queue in queues for _ in range(2)]
        assert len([message async for message in alice.messages("start", limit=4)]) == 4
        await alice.remove("bob")
    errors = await asyncio.gather(*calls, return_exceptions=True)
    assert list(map(type, errors)) == [NotFoundError] * 2 + [BrokerUnavailableError] * 2


async def test_cancel_and_purge(open_as: Open, handle: str) -> None:
    alice, bob, room, handler = await open_as("alice"), await open_as("bob"), await open_as(handle), Recorder()
    owners, bobs = alice.queue("q", workers=[handle]), bob.queue("q", workers=[handle])
    async with working(room.queue("q"), handler, attempts=1):
        await send_all(alice, ["fail"])
        blocked = asyncio.create_task(owners.submit("block"))
        await handler.wait_for("block")
        await bob.send("cancelled")
        purged = asyncio.create_task(bobs.submit("purged"))
        _, running, waiting, _ = await wait_for_jobs(owners, ["failed", "running", "waiting", "waiting"])
        for call in (bobs.cancel(waiting, running), bobs.purge()):
            with pytest.raises(ForbiddenError):
                await call
        await bobs.cancel(waiting)
        assert await owners.purge() == 1
        with pytest.raises(JobError, match="was purged"):
            await purged
        await owners.cancel(running)
        with pytest.raises(JobError, match="was cancelled"):
            await blocked
        await bobs.submit("next")
    await bob.send("purged while no worker runs")
    assert await owners.purge() == 1
    await owners.retry(*await wait_for_jobs(bobs, ["failed"]))
    async with working(room.queue("q"), handler, attempts=1):
        await bobs.submit("last")
    assert handler.texts == ["fail", "block", "next", "fail", "last"]
    assert await room.queue("q").purge(failed=True) == 1
    await wait_for_jobs(bobs)


async def test_flood_from_outside_the_allow_list_is_rejected_in_batches(open_as: Open, handle: str) -> None:
    alice, bob, room, handler = await open_as("alice"), await open_as("bob"), await open_as(handle), Recorder()
    first = await alice.send("first")
    await asyncio.gather(*(bob.send_nowait("", reply_to=first if number % 2 else None) for number in range(1200)))
    last = await alice.send("last")
    async with working(room.queue("q"), handler, allow=["alice"]):
        await handler.wait_for("last")
        assert (await alice.send("marker")).sequence - last.sequence < 50
        jobs = await wait_for_jobs(room.queue("q"), ["failed"] * 600)
        with pytest.raises(ForbiddenError, match="only a worker or a room owner"):
            await bob.queue("q", workers=[handle]).retry(*jobs)
        with pytest.raises(JobError, match="bob is not in the allow list"):
            await bob.queue("q", workers=[handle]).submit("more")
    assert handler.texts == ["first", "last", "marker"]


async def test_full_queue_does_not_repeat_a_rejection(
    open_as: Open, handle: str, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr("unibus.client._queues.state.MAX_ACTIVE", 1)
    alice, bob, room, handler = await open_as("alice"), await open_as("bob"), await open_as(handle), Recorder()
    async with working(room.queue("q"), handler, allow=["alice"], concurrency=2):
        await alice.send("block")
        await handler.wait_for("block")
        await bob.send("rejected")
        await wait_for_jobs(room.queue("q"), ["running", "waiting"])
        handler.unblock.set()
        await wait_for_jobs(room.queue("q"), ["failed"])
    assert caplog.text.count("rejecting") == 1


async def test_reply_whose_acknowledgement_is_lost_is_stored_once(
    open_as: Open, handle: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    room, resolve, lost = await open_as(handle), PublishFuture.__await__, list[PublishFuture]()

    def lose_acknowledgement(future: PublishFuture) -> Generator[Any, None, Receipt]:
        receipt = yield from resolve(future)
        if future in lost or (not lost and cast("asyncio.Task[None]", asyncio.current_task()).get_name()[:4] == "job "):
            lost.append(future)
            raise BrokerUnavailableError
        return receipt

    async def handler(_: Message) -> str:
        return "reply"

    monkeypatch.setattr(PublishFuture, "__await__", lose_acknowledgement)
    async with working(room.queue("q"), handler):
        await room.queue("q").submit("job")
    assert (bool(lost), [message.text for message in await room.history()]) == (True, ["job", "reply"])


async def test_new_queues_in_an_empty_room_report_no_removed_jobs(
    open_as: Open, handle: str, caplog: pytest.LogCaptureFixture
) -> None:
    alice, room, handler = await open_as("alice"), await open_as(handle), Recorder()
    await alice.set_retention(max_age=None, max_bytes=2**16)
    for name in ("neighbour", "q"):
        async with working(room.queue(name), handler, since="start"):
            pass
    await alice.send("first")
    await wait_for_jobs(room.queue("q"), ["waiting"])
    async with working(room.queue("q"), handler):
        await handler.wait_for("first")
    assert "removed jobs" not in caplog.text


@pytest.mark.parametrize("queue_was", ["missing", "idle", "used"])
async def test_jobs_that_retention_removed_are_reported(
    open_as: Open, handle: str, caplog: pytest.LogCaptureFixture, queue_was: str
) -> None:
    alice, room, handler = await open_as("alice"), await open_as(handle), Recorder()
    if queue_was != "missing":
        async with working(room.queue("q"), handler):
            if queue_was == "used":
                await room.queue("q").submit("done")
    lost = await alice.send("lost")
    for _ in range(3):
        await alice.send(bytes(40_000))
    await alice.set_retention(max_age=None, max_bytes=2**16)
    while await alice.frame_messages(lost):  # noqa: ASYNC110 - no event to wait for
        await asyncio.sleep(0.1)
    async with working(room.queue("q"), handler):
        assert "removed jobs of queue q before they ran" in caplog.text


async def read_events(room: Room) -> list[Message]:
    """Return the queue events that any member can read, with a client of their own."""
    frames = room.queue("q")._log.read(Bookmark(START))  # noqa: SLF001 - the public API hides events
    return [message async for _, messages in frames for message in messages if queue_of(message)]


async def erase(room: Room, messages: Sequence[Message]) -> None:
    for message in messages:
        await room.delete_message(message, whole_frame=True)
    while set(messages) & set(await read_events(room)):  # noqa: ASYNC110 - no event to wait for
        await asyncio.sleep(0.02)


async def deploy_twice(bob: Room, queue: Queue, handler: Recorder) -> None:
    """Run two jobs, and delete the second."""
    async with working(queue, handler, allow=["bob"], lease=1):
        await bob.send("v1")
        second = await bob.send("v2")
        await wait_for_jobs(queue)
    await (await bob.frame_messages(second))[0].delete()


@pytest.mark.parametrize("kept", [0, 1, 2])
async def test_jobs_whose_events_an_owner_erased_wait_for_a_workers_retry(
    open_as: Open, handle: str, caplog: pytest.LogCaptureFixture, kept: int
) -> None:
    """The first two events are the queue's checkpoint and the claim of the first job."""
    alice, bob, room, handler = await open_as("alice"), await open_as("bob"), await open_as(handle), Recorder()
    queue = room.queue("q")
    await deploy_twice(bob, queue, handler)
    await erase(alice, (await read_events(alice))[kept:])
    await bob.send("new")
    async with working(queue, handler, allow=["bob"], since="start"):
        await handler.wait_for("new")
        assert handler.texts == ["v1", "v2", "new"]
        (job,) = await wait_for_jobs(queue, ["failed"])
    assert str(job.error).startswith("alice deleted frame")
    assert str(job.error) in caplog.text

    await alice.queue("q", workers=[handle]).retry(job)
    async with working(queue, handler):  # it starts from a checkpoint that follows the deleted frames
        await wait_for_jobs(queue, ["failed"])
    await queue.retry(job)
    through_retry = len(await read_events(alice))
    async with working(queue, handler):
        await wait_for_jobs(queue)
    await erase(alice, (await read_events(alice))[through_retry:])  # the retry must count only once
    async with working(queue, handler):
        await wait_for_jobs(queue, ["failed"])
    assert handler.texts == ["v1", "v2", "new", "v1"]


@pytest.mark.parametrize("change", [{"number": 1}, {"offset": 0}], ids=str)
async def test_events_that_are_hidden_but_not_erased_still_count(
    open_as: Open, handle: str, change: dict[str, int]
) -> None:
    alice, bob, room, handler = await open_as("alice"), await open_as("bob"), await open_as(handle), Recorder()
    await deploy_twice(bob, room.queue("q"), handler)
    for event in await read_events(alice):
        body = cast(RoomDelete, build_deletion(Deletions(), event, whole_frame=True))
        await alice._log.append(partial(body.model_copy, update=change))  # noqa: SLF001 - a dishonest record
    async with working(room.queue("q"), handler):
        await room.queue("q").submit("new")
    assert handler.texts == ["v1", "v2", "new"]


async def test_events_outlast_a_retention_that_is_raised_before_the_server_applies_it(
    open_as: Open, handle: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    bob, room, handler = await open_as("bob"), await open_as(handle), Recorder()
    await deploy_twice(bob, room.queue("q"), handler)
    cutoff = time.time() * 1000
    monkeypatch.setattr("unibus.client._reading.decryptor.is_past_age_limit", lambda sent_at, *_: sent_at < cutoff)
    await asyncio.sleep(0.01)
    await bob.send("new")
    task = asyncio.create_task(room.queue("q").work(handler, on_ready=monkeypatch.undo))
    await handler.wait_for("new")
    await cancel_tasks(task)
    assert handler.texts == ["v1", "v2", "new"]


@pytest.mark.parametrize("means", ["deletion", "retention"])
async def test_lagging_worker_does_not_repeat_a_job_whose_events_vanished(
    open_as: Open, handle: str, monkeypatch: pytest.MonkeyPatch, means: str
) -> None:
    alice, room, slow, other = await open_as("alice"), await open_as(handle), Recorder(), Recorder()
    queue, follow, resumed = room.queue("q"), QueueLog.follow, asyncio.Event()

    async def lose_connection(state: QueueState) -> AsyncIterator[Iterable[Message]]:
        async with aclosing(follow(queue._log, state)) as frames:  # noqa: SLF001 - only this worker lags
            while not START < state.cursor < state.last_job:  # until it runs one job, and has read the next
                yield await anext(frames)
        await resumed.wait()
        async with aclosing(follow(queue._log, state)) as frames:  # noqa: SLF001 - as above
            async for messages in frames:
                yield messages

    monkeypatch.setattr(queue._log, "follow", lose_connection)  # noqa: SLF001 - as above
    await alice.send("block")
    async with working(queue, slow):
        await slow.wait_for("block")
        job = await alice.send("v1")
        async with working((await open_as(handle)).queue("q"), other):
            await wait_for_jobs(room.queue("q"), ["running"])
        if means == "deletion":
            await erase(alice, [event for event in await read_events(alice) if event.position > job])
        else:
            filler = [await alice.send(bytes(40_000), reply_to=job) for _ in range(3)]
            await alice.set_retention(max_age=None, max_bytes=2**16)
            while await alice.frame_messages(filler[0]):  # noqa: ASYNC110 - no event to wait for
                await asyncio.sleep(0.1)
        resumed.set()
        slow.unblock.set()
        await alice.send("new")
        await slow.wait_for("new")
    assert (slow.texts, other.texts) == (["block", "new"], ["v1"])


async def test_worker_in_a_room_with_retention_reads_its_backlog_again_after_a_reconnect(
    open_as: Open, handle: str
) -> None:
    alice, room, handler = await open_as("alice"), await open_as(handle), Recorder()
    await alice.set_retention(max_age=3600, max_bytes=None)
    await send_all(alice, ["block", "waiting"])
    queue = room.queue("q")
    async with working(queue, handler):
        await handler.wait_for("block")
        log = queue._log  # noqa: SLF001 - the public API cannot drop a connection
        mark = log.retention_mark
        await (await log.context.connections.acquire()).nats.close()
        handler.unblock.set()
        await queue.submit("new")
        assert log.retention_mark != mark
    assert handler.texts == ["block", "waiting", "new"]


async def test_deletions_by_a_revoked_device_of_a_worker_count(
    bus: TemporaryBus, open_as: Open, handle: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    bob, room, handler = await open_as("bob"), await open_as(handle), Recorder()
    await deploy_twice(bob, room.queue("q"), handler)
    async with stolen_device(bus, room, handle, tmp_path) as thief:
        await erase(thief, await read_events(thief))
    monkeypatch.setattr("unibus.client._queues.log.MAX_FIRST_JOB_AGE", 0)
    with pytest.raises(InvalidInputError, match=f"is new or has lost its events .{handle} deleted frame"):
        await room.queue("q").work(handler)
    async with working(room.queue("q"), handler, since="start"):
        await wait_for_jobs(room.queue("q"), ["failed"])
    assert handler.texts == ["v1", "v2"]


async def test_deleting_ordinary_messages_holds_no_job_back(open_as: Open, handle: str) -> None:
    alice, bob, room, handler = await open_as("alice"), await open_as("bob"), await open_as(handle), Recorder()
    queue = room.queue("q")
    await send_all(bob, ["block", "waiting"])
    async with working(queue, handler, lease=1):
        await handler.wait_for("block")
        reply = await room.send("a worker's reply", reply_to=(await bob.history(1))[0])
        while (await read_events(alice))[-1].position < reply:  # noqa: ASYNC110 - a renewal
            await asyncio.sleep(0.02)
        await erase(alice, await alice.frame_messages(reply))
        while sum(b"checkpoint" in event.data for event in await read_events(alice)) < 2:  # noqa: ASYNC110
            await asyncio.sleep(0.02)
    await erase(alice, await alice.frame_messages(await bob.send("deleted by an owner")))
    await erase(room, await room.frame_messages(await room.send("deleted by the worker's user")))
    handler.unblock.set()
    async with working(queue, handler):
        await wait_for_jobs(queue)
    assert handler.texts == ["block", "block", "waiting"]


async def test_job_beyond_the_maximum_age_fails(open_as: Open, handle: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("unibus.client._bots.policy.MAX_CLOCK_SKEW", 0)
    queue, handler = (await open_as(handle)).queue("q"), Recorder()
    async with working(queue, handler, max_age=600):
        await queue.submit("new")
    async with working(queue, handler, max_age=1e-6):
        with pytest.raises(JobError, match="the maximum age is 1e-06"):
            await queue.submit("late")
    with pytest.raises(InvalidInputError, match="max_age must be positive, got 0"):
        await queue.work(handler, max_age=0)
    assert handler.texts == ["new"]


async def test_invalid_arguments(bus: TemporaryBus, open_as: Open, handle: str) -> None:
    room = await open_as(handle)
    with pytest.raises(InvalidInputError, match="invalid queue name 'A B'"):
        room.queue("A B")
    with pytest.raises(InvalidInputError, match="'nobody' is not a user"):
        room.queue("q", workers=["nobody"])
    with pytest.raises(InvalidInputError, match="concurrency must be between 1 and 1,000, got 0"):
        await room.queue("q").work(Recorder(), concurrency=0)
    with pytest.raises(InvalidInputError, match=f"must include this user: add {handle}"):
        await room.queue("q", workers=["bob"]).work(Recorder())
    async with connect(profile=bus.profile(handle)) as client:
        private = await client.create_room("private", "since-join")
        with pytest.raises(InvalidInputError, match="need a room with shared history"):
            await private.queue("q", workers=["bob", handle]).work(Recorder())


def replica(calls: list[str], **options: Any) -> Bot:
    bot = Bot(queue="deploys", **options)

    @bot.command("deploy")
    async def deploy(message: Message, text: str) -> None:
        calls.append(text)
        if text == "flaky" and calls.count(text) == 1:
            raise ConnectionError
        await message.reply(text)

    @bot.on_request
    async def answer(request: Request) -> str:
        calls.append(request.text)
        return request.text

    return bot


def test_bot_replicas_share_commands_and_requests(bus: TemporaryBus, room: sync.Room, handle: str) -> None:
    calls: list[str] = []
    commands, requests = ["flaky", "a", "b", "c"], [f"request {number}" for number in range(10)]
    room.send("/deploy before the first run")
    with bus.run_bot(replica(calls), handle), bus.run_bot(replica(calls), handle):
        sent = [room.send(f"/deploy {text}") for text in commands]
        assert [room.request(handle, text, timeout=TIMEOUT).decode() for text in requests] == requests
        next(message for message in room.messages(sent[0], timeout=TIMEOUT) if message.reply_to == sent[0].id)
    assert sorted(calls) == sorted(["flaky", *commands, *requests])


def test_replica_skips_a_command_for_another_queue(bus: TemporaryBus, room: sync.Room, handle: str) -> None:
    calls: list[str] = []
    with bus.run_bot(replica(calls), handle):
        with pytest.raises(ReplyTimeoutError):
            room.queue("staging", workers=[handle]).submit("/deploy theirs", timeout=0)
        room.queue("deploys", workers=[handle]).submit("/deploy ours", timeout=TIMEOUT)
    assert calls == ["ours"]


def test_new_replica_on_another_machine_runs_the_backlog(bus: TemporaryBus, room: sync.Room, handle: str) -> None:
    calls: list[str] = []
    with bus.run_bot(replica(calls), handle):
        next(room.messages(room.send("/deploy first"), timeout=TIMEOUT))
    sent, state = room.send("/deploy backlog"), bus.profile(handle).state_path
    state.with_name(f"{state.name}.bot.first-run").write_text('{"version": 1, "time": "2999-01-01T00:00:00Z"}')
    with bus.run_bot(replica(calls), handle):
        assert next(room.messages(sent, timeout=TIMEOUT)).text == "backlog"


def test_replica_skips_commands_from_while_it_was_removed(bus: TemporaryBus, room: sync.Room, handle: str) -> None:
    calls: list[str] = []
    with bus.run_bot(replica(calls), handle):
        next(room.messages(room.send("/deploy first"), timeout=TIMEOUT))
    room.remove(handle)
    room.send("/deploy while removed")
    time.sleep(1.05 - time.time() % 1)  # records have whole seconds
    room.add(handle)
    with bus.run_bot(replica(calls), handle):
        next(room.messages(room.send("/deploy second"), timeout=TIMEOUT))
    assert calls == ["first", "second"]


def test_replica_keeps_a_command_that_is_too_old(
    bus: TemporaryBus, room: sync.Room, handle: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    calls: list[str] = []
    monkeypatch.setattr("unibus.client._bots.policy.MAX_CLOCK_SKEW", 0)
    bot = replica(calls, max_command_age=0)

    @bot.on_message
    async def echo(message: Message) -> None:
        await message.reply(message.text)

    with bus.run_bot(bot, handle):
        assert "did not run /deploy" in next(room.messages(room.send("/deploy late"), timeout=TIMEOUT)).text
        next(room.messages(room.send("ping"), timeout=TIMEOUT))
    (job,) = room.queue("deploys", workers=[handle]).jobs()
    assert (calls, job.state, "max_command_age is 0" in str(job.error)) == ([], "failed", True)


def test_replica_rejects_commands_in_batches(bus: TemporaryBus, room: sync.Room, handle: str) -> None:
    calls: list[str] = []
    room.add("bob")
    with bus.run_bot(replica(calls, allow=["alice"]), handle), sync.connect(profile=bus.profile("bob")) as bob:
        bobs = bob.room(room.id)
        for text in ["/deploy flood", "chat"] * 100:
            bobs.send_nowait(text)
        with pytest.raises(JobError, match="bob is not in the allow list"):
            bobs.queue("deploys", workers=[handle]).submit("/deploy more")
        room.queue("deploys", workers=[handle]).submit("/deploy mine")
    jobs = room.queue("deploys", workers=[handle]).jobs()
    assert (calls, [(job.state, job.attempts) for job in jobs]) == (["mine"], [("failed", 0)] * 101)


def test_blocking_job_lookup(room: sync.Room) -> None:
    queue, stop = room.queue("q"), threading.Event()

    def handler(message: Message) -> str:
        stop.set()
        return message.text.upper()

    job_id = queue.enqueue("hello")
    queue.work(handler, stop=stop)
    job = queue.job(job_id)
    assert isinstance(job.reply, sync.Message)
    assert (job.id, job.state, job.reply.text) == (job_id, "done", "HELLO")


def test_blocking_worker(room: sync.Room) -> None:
    queue, stop, texts = room.queue("q"), threading.Event(), ["fail", "hello"]

    def handler(message: Message) -> str:
        time.sleep(0.01)
        if message.text == texts[-1]:
            stop.set()
        if message.text == "fail":
            raise JobError("no", retry=False)
        return message.text.upper()

    for text in texts:
        room.send(text)
    queue.work(handler, stop=stop)
    assert room.history()[-1].text == "HELLO"
    (job,) = queue.jobs()
    queue.retry(job)
    assert [job.state, *(item.state for item in queue.jobs())] == ["failed", "waiting"]
