"""A queue's arguments, and queues behind `Bot` and the blocking client."""

import threading
import time
from typing import Any

import pytest

from tests.support.queues import TIMEOUT, Open, Recorder
from unibus import Bot, Message, Request, connect, sync
from unibus.errors import InvalidInputError, JobError, ReplyTimeoutError
from unibus.testing import TemporaryBus

pytestmark = pytest.mark.changes_bus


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
