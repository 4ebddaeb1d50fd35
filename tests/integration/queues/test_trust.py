"""Whose events and jobs a queue trusts, and what a revocation voids."""

import logging
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from tests.support.polling import eventually
from tests.support.queues import Open, Recorder, forge, send_all, stolen_device, wait_for_jobs, wait_for_state, working
from unibus import errors
from unibus.client._queues.events import Cancel, Failure, Purge, Retry, Snapshot, Update
from unibus.errors import InvalidInputError, NotFoundError, ReplyTimeoutError
from unibus.testing import TemporaryBus

pytestmark = pytest.mark.changes_bus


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
