"""Jobs and events that are cancelled, rejected, expired or erased."""

import asyncio
import time
from collections.abc import AsyncIterator, Generator, Iterable, Sequence
from contextlib import aclosing
from functools import partial
from pathlib import Path
from typing import Any, cast

import pytest

from tests.support.queues import Open, Recorder, send_all, stolen_device, wait_for_jobs, working
from unibus import Message, Room
from unibus._errors import BrokerUnavailableError
from unibus._util.tasks import cancel_tasks
from unibus.client._deletion import build_deletion
from unibus.client._queues.log import QueueLog
from unibus.client._queues.state import QueueState
from unibus.client._sending.batching import PublishFuture
from unibus.client.messages import START, Bookmark, Receipt, queue_of
from unibus.errors import ForbiddenError, InvalidInputError, JobError
from unibus.model.bodies import RoomDelete
from unibus.model.room.deletions import Deletions
from unibus.queues import Queue
from unibus.testing import TemporaryBus

pytestmark = pytest.mark.changes_bus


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
        while sum(b"checkpoint" in event.data for event in await read_events(alice)) < 2:  # noqa: ASYNC110 - no event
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
