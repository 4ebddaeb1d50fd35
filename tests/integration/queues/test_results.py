"""Submitting a job, repeating it with a key, and following it to its result."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path
from urllib.parse import quote

import pytest

from tests.support.clocks import SteppedClock
from tests.support.polling import eventually
from tests.support.queues import TIMEOUT, Open, Recorder, forge, stolen_device, wait_for_jobs, wait_for_state, working
from unibus import Message, Room, connect, sync
from unibus._errors import BrokerUnavailableError
from unibus._util.tasks import cancel_tasks
from unibus.client._config.identity_file import new_identity
from unibus.client._queues import worker
from unibus.client._queues.events import Purge, QueueEvent, Retry, Snapshot, Update, parse_event
from unibus.client._queues.log import QueueLog
from unibus.client.messages import START, Receipt
from unibus.errors import InvalidInputError, JobError, NotFoundError, ReplyTimeoutError
from unibus.queues import Queue
from unibus.testing import TemporaryBus

pytestmark = pytest.mark.changes_bus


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

    async def fail_another_job_first(log: QueueLog, event: QueueEvent, precondition=None) -> Receipt:
        if isinstance(event, Retry):
            await room.send("fail 2")
            await wait_for_jobs(queue, ["failed"] * 2)
        return await send(log, event, precondition)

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
