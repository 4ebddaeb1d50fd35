"""Whatever a handler does wrong costs only its own attempts, in workers, bots and request handlers."""

import asyncio
import sys
import threading
import time
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import CancelledError, ThreadPoolExecutor
from contextlib import contextmanager, suppress
from typing import Any, NoReturn

import pytest

from tests.support.polling import eventually, wait_until
from unibus import Bot, Message, Receipt, Request, sync
from unibus.client._queues.events import QueueEvent, Update
from unibus.client._queues.log import QueueLog
from unibus.errors import JobError, ReplyTimeoutError, RequestDeclinedError, UnavailableError
from unibus.testing import TemporaryBus

pytestmark = pytest.mark.changes_bus

TIMEOUT = 30


class UnprintableError(Exception):
    def __str__(self) -> str:
        raise AttributeError


class Abort(BaseException):
    pass


def throw(error: BaseException) -> NoReturn:
    raise error


async def fail_in_task_group() -> None:
    async def fail() -> None:
        raise ValueError

    async with asyncio.TaskGroup() as group:
        group.create_task(fail())


async def fail_after_task_group() -> None:
    with suppress(ExceptionGroup):
        await fail_in_task_group()
    raise ValueError


async def await_cancelled_future() -> None:
    future = asyncio.Future[None]()
    future.cancel()
    await future


async def cancel_own_task() -> None:
    task = asyncio.current_task()
    assert task is not None
    task.cancel()


async def cancel_own_task_and_wait() -> None:
    await cancel_own_task()
    await asyncio.sleep(TIMEOUT)


RAISED: dict[str, Callable[[], Any]] = {
    "exception": lambda: throw(ValueError()),
    "own-timeout": lambda: throw(TimeoutError()),
    "unprintable": lambda: throw(UnprintableError()),
    "stop-iteration": lambda: next(iter(())),
    "cancelled-error": lambda: throw(asyncio.CancelledError()),
    "cancelled-thread": lambda: throw(CancelledError()),
    "exit": lambda: sys.exit(2),
    "generator-exit": lambda: throw(GeneratorExit()),
    "base-exception": lambda: throw(Abort()),
    "base-exception-group": lambda: throw(BaseExceptionGroup("group", [Abort()])),
}
FAULTS: dict[str, Callable[[], Awaitable[None]]] = RAISED | {
    "task-group": fail_in_task_group,
    "after-task-group": fail_after_task_group,
    "cancelled-future": await_cancelled_future,
    "cancel-self": cancel_own_task,
    "cancel-self-and-wait": cancel_own_task_and_wait,
    "exit-in-thread": lambda: asyncio.to_thread(sys.exit, 2),
}
BLOCKING_FAULTS = RAISED | {"keyboard-interrupt": lambda: throw(KeyboardInterrupt())}


class Handler:
    """Commits the fault that a message names, and records its calls."""

    def __init__(self) -> None:
        self.calls: list[str] = []

    async def handle(self, message: Message | Request) -> str | None:
        self.calls.append(message.text)
        if message.text not in FAULTS:
            return "fine"
        await FAULTS[message.text]()
        return None


@contextmanager
def working(room: sync.Room, handler: Callable[[Message], Awaitable[Any]], **options: Any) -> Iterator[None]:
    """Run an asyncio worker in the event loop of the room's client."""
    ready = threading.Event()

    async def start() -> asyncio.Task[None]:
        queue = (await room.client.aio.room(room.id)).queue("q")
        return asyncio.create_task(queue.work(handler, on_ready=ready.set, **options))

    async def stop() -> None:
        task.cancel()
        with suppress(asyncio.CancelledError):
            await task

    task = room.client.run(start())
    try:
        assert ready.wait(TIMEOUT)
        yield
    finally:
        room.client.run(stop())


def assert_each_fails_twice(queue: sync.Queue, faults: list[str], calls: list[str]) -> None:
    for fault in faults:
        with pytest.raises(JobError, match="failed"):
            queue.submit(fault, timeout=TIMEOUT)
    queue.submit("next", timeout=TIMEOUT)
    assert calls == [*(fault for fault in faults for _ in range(2)), "next"]
    assert [(job.state, job.attempts) for job in queue.jobs()] == [("failed", 2)] * len(faults)


def test_worker(room: sync.Room, caplog: pytest.LogCaptureFixture) -> None:
    handler = Handler()
    with working(room, handler.handle, attempts=2, backoff=0):
        assert_each_fails_twice(room.queue("q"), list(FAULTS), handler.calls)
    assert caplog.text.count("giving up") == len(FAULTS)
    errors = {job.message.text: job.error for job in room.queue("q").jobs()}
    assert (errors["exit"], errors["cancel-self"]) == ("SystemExit: 2", "CancelledError")


def test_blocking_worker(room: sync.Room) -> None:
    calls: list[str] = []
    stop = threading.Event()

    def handle(message: sync.Message) -> None:
        calls.append(message.text)
        BLOCKING_FAULTS.get(message.text, lambda: None)()

    with ThreadPoolExecutor() as threads:
        worker = threads.submit(room.queue("q").work, handle, attempts=2, backoff=0, stop=stop)
        try:
            assert_each_fails_twice(room.queue("q"), list(BLOCKING_FAULTS), calls)
        finally:
            stop.set()
    worker.result()


@pytest.mark.parametrize("ending", ["timeout", "cancel", "repeated claim"])
def test_worker_without_a_free_thread_leaves_jobs_to_the_others(
    room: sync.Room, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch, ending: str
) -> None:
    queue = room.queue("q")
    calls: list[str] = []
    stop = threading.Event()
    release = threading.Event()
    updates: list[Update] = []
    send = QueueLog.send

    async def record(log: QueueLog, event: QueueEvent, precondition=None) -> Receipt:
        if isinstance(event, Update):
            if ending == "repeated claim" and not updates:  # as after a lost acknowledgement
                await send(log, event, precondition)
            updates.append(event)
        return await send(log, event, precondition)

    def handle(message: sync.Message) -> None:
        calls.append(message.text)
        assert release.wait(2 * TIMEOUT)

    monkeypatch.setattr(QueueLog, "send", record)
    first, second = queue.enqueue("first"), queue.enqueue("second")
    timeout = None if ending == "cancel" else 1
    with ThreadPoolExecutor() as threads:
        worker = threads.submit(queue.work, handle, attempts=1, lease=1, handler_timeout=timeout, stop=stop)
        try:
            wait_until(lambda: calls, "the first job", TIMEOUT)
            if ending == "cancel":
                queue.cancel(queue.job(first))
            wait_until(lambda: "a thread" in caplog.text, "the warning", TIMEOUT)
            wait_until(lambda: all(job.state != "running" for job in queue.jobs()), "no lease", TIMEOUT)
            sent = len(updates)
            time.sleep(1)  # three renewals
            assert (queue.job(second).state, queue.job(second).attempts, len(updates)) == ("waiting", 0, sent)
            assert caplog.text.count("takes no jobs until a thread is free") == 1
            with working(room, Handler().handle):
                wait_until(lambda: queue.job(second).state == "done", "the other worker", TIMEOUT)
            release.set()
            queue.submit("third", timeout=TIMEOUT)
        finally:
            stop.set()
            release.set()
    worker.result()
    assert calls == ["first", "third"]


@pytest.mark.parametrize("queue", [None, "q"])
def test_bot_commands(bus: TemporaryBus, room: sync.Room, handle: str, queue: str | None) -> None:
    handler = Handler()
    bot = Bot(queue=queue, attempts=1)

    @bot.command("run")
    async def run(message: Message, text: str) -> None:
        handler.calls.append(text)
        await FAULTS[text]() if text in FAULTS else await message.reply("fine")

    def read_replies() -> list[str]:
        return [message.text for message in room.history(100) if message.reply_to]

    with bus.run_bot(bot, handle):
        for text in [*FAULTS, "next"]:
            room.send(f"/run {text}")
        wait_until(lambda: "fine" in read_replies(), lambda: handler.calls[:50], TIMEOUT)
    assert handler.calls == [*FAULTS, "next"]
    assert ["failed" in reply for reply in read_replies()] == [True] * len(FAULTS) + [False]


def test_request_handler(bus: TemporaryBus, room: sync.Room, handle: str) -> None:
    bot = Bot()
    bot.on_request(Handler().handle)
    with bus.run_bot(bot, handle):
        for fault in FAULTS:
            with pytest.raises(RequestDeclinedError, match="the handler failed"):
                room.request(handle, fault, timeout=TIMEOUT)
        assert room.request(handle, "next", timeout=TIMEOUT) == b"fine"


def test_result_and_timeout_after_a_failed_task_group(room: sync.Room) -> None:
    async def handle(message: Message) -> str:
        with suppress(ExceptionGroup):
            await fail_in_task_group()
        if message.text == "hang":
            await asyncio.Event().wait()
        time.sleep(0.2)  # noqa: ASYNC251 - a timeout cannot interrupt this, so the result counts
        return "recovered"

    with working(room, handle, attempts=1, handler_timeout=0.1):
        with pytest.raises(JobError, match="timed out"):
            room.queue("q").submit("hang", timeout=TIMEOUT)
        reply = room.queue("q").submit("block", timeout=TIMEOUT)
    assert reply is not None
    assert reply.text == "recovered"


@pytest.mark.parametrize("replies_itself", [False, True])
def test_handler_that_blocks_the_loop_keeps_its_result(
    bus: TemporaryBus, room: sync.Room, caplog: pytest.LogCaptureFixture, *, replies_itself: bool
) -> None:
    started = threading.Event()
    taken_over = threading.Event()

    async def block(message: Message) -> str | None:
        started.set()
        assert taken_over.wait(TIMEOUT)
        if not replies_itself:
            return "finished"
        await message.reply("finished")
        return None

    async def hang(_message: Message) -> None:
        taken_over.set()
        await asyncio.Event().wait()

    with sync.connect(profile=bus.profile("alice")) as starved, working(starved.room(room.id), block, lease=1):
        room.send("job")
        assert started.wait(TIMEOUT)
        with working(room, hang):
            wait_until(lambda: not list(room.queue("q").jobs()), "the job's result", TIMEOUT)
    assert [message.text for message in room.history()] == ["job", "finished"]
    assert "blocked the event loop" in caplog.text


def test_bot_keeps_a_message_whose_request_was_never_sent(bus: TemporaryBus, room: sync.Room, handle: str) -> None:
    bot = Bot()
    started = threading.Event()
    errors: list[Exception] = []

    @bot.on_message
    async def ask(message: Message) -> None:
        if errors:
            await message.reply("handled again")
            return
        target = await bot.client.room(room.id)
        started.set()
        await eventually(lambda: bot.client.connection_error)
        try:
            await target.request("alice", "ping", timeout=0.2)
        except ReplyTimeoutError as error:
            errors.append(error)
            raise

    with bus.run_bot(bot, handle):
        sent = room.send("question")
        assert started.wait(TIMEOUT)
        bus.stop()
        [error] = wait_until(lambda: errors, "the request's timeout", TIMEOUT)
        bus.start()
        assert isinstance(error, UnavailableError)
        assert error.code == "reply-timeout"
        assert next(room.messages(sent, timeout=2 * TIMEOUT)).text == "handled again"


def test_request_that_was_sent_is_no_outage(bus: TemporaryBus, room: sync.Room, handle: str) -> None:
    bot = Bot(shutdown_timeout=0)
    received = threading.Event()

    @bot.on_request
    async def ignore(_request: Request) -> None:
        received.set()

    with bus.run_bot(bot, handle), pytest.raises(ReplyTimeoutError) as raised:
        room.request(handle, "ping", timeout=3)
    assert isinstance(raised.value, UnavailableError) != received.is_set()


def test_invalid_payload_fails_a_job_at_once_and_declines_a_request(
    bus: TemporaryBus, room: sync.Room, handle: str
) -> None:
    bot = Bot()

    @bot.on_request
    async def add(request: Request) -> str:
        return str(sum(request.json(list[int])))

    with bus.run_bot(bot, handle):
        assert room.request(handle, [1, 2], timeout=TIMEOUT) == b"3"
        with pytest.raises(RequestDeclinedError):
            room.request(handle, ["one"], timeout=TIMEOUT)
    queue = room.queue("q")
    stop = threading.Event()
    with ThreadPoolExecutor() as threads:
        threads.submit(queue.work, lambda job: str(sum(job.json(list[int]))), stop=stop)
        try:
            with pytest.raises(JobError, match=r"0 \(int_parsing\)"):
                queue.submit(["one"], timeout=TIMEOUT)
        finally:
            stop.set()
    assert [job.attempts for job in queue.jobs()] == [1]
