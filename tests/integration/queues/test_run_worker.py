"""`run_worker` as the main program of a real process."""

import asyncio
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

import unibus
from tests.support.polling import wait_until
from unibus.errors import InvalidInputError, JobError
from unibus.testing import TemporaryBus

pytestmark = pytest.mark.changes_bus

TIMEOUT = 30
PROGRAM = """
import asyncio, functools, hashlib, logging.config, multiprocessing, os, sys, time
from concurrent.futures import ThreadPoolExecutor
import unibus.logging, unibus.sync

async def coroutine(job):
    await job.reply("progress")
    return job.text.upper()

def blocking(job):
    job.reply("progress")
    return job.text.upper()

def decorated(job):
    return coroutine(job)

@functools.wraps(coroutine)
def wrapped(job):
    return coroutine(job)

def sleep(job):
    job.reply("progress")
    time.sleep(float(job.text))
    return "slept"

async def sleep_in_thread(job):
    await job.reply("progress")
    await asyncio.to_thread(time.sleep, float(job.text))

def fork(job):
    context = multiprocessing.get_context("fork")
    started = context.Event()
    # No signal handler in Python can run during this long call.
    child = context.Process(target=lambda: (started.set(), hashlib.pbkdf2_hmac("sha256", b"", b"", 10**9)))
    child.start()
    started.wait()
    time.sleep(0.2)
    child.terminate()
    child.join()
    return str(child.exitcode)

own_pool = ThreadPoolExecutor()

def use_own_pool(job):
    return own_pool.submit(str.upper, job.text).result()

logging.config.dictConfig({"version": 1})  # disables the existing loggers, as Django's LOGGING does
handler, room, timeout = sys.argv[1:]
if "LOG_ROOM" in os.environ:
    logging.getLogger().addHandler(unibus.logging.RoomHandler(os.environ["LOG_ROOM"], logging.ERROR))
unibus.run_worker(room, "q", globals()[handler], attempts=1, shutdown_timeout=float(timeout))
if handler == "use_own_pool":
    time.sleep(3)  # longer than a hung handler may delay the exit
    print("cleaned up", file=sys.stderr)
"""
Start = Callable[..., "subprocess.Popen[bytes]"]


@pytest.fixture
def log(tmp_path: Path) -> Path:
    return tmp_path / "worker.log"


@pytest.fixture
def start(bus: TemporaryBus, log: Path) -> Iterator[Start]:
    processes = []

    def start(handler: str, room: str = "ops", timeout: float = TIMEOUT, **variables: str) -> subprocess.Popen[bytes]:
        variables |= {"UNIBUS_URL": bus.url, "UNIBUS_IDENTITY": str(bus.profile("alice").identity)}
        with log.open("w") as stderr:
            command = [sys.executable, "-c", PROGRAM, handler, room, str(timeout)]
            processes.append(subprocess.Popen(command, env=os.environ | variables, stderr=stderr))
        return processes[-1]

    yield start
    for process in processes:
        process.kill()
        process.wait()


def wait_for_progress(bus: TemporaryBus) -> unibus.Message:
    return next(message for message in bus.room.messages("start", timeout=TIMEOUT) if message.text == "progress")


@pytest.mark.parametrize("handler", ["coroutine", "blocking", "decorated", "wrapped"])
def test_each_kind_of_handler_replies_as_a_bot(bus: TemporaryBus, start: Start, handler: str) -> None:
    worker = start(handler)
    reply = bus.room.queue("q").submit("tea", timeout=TIMEOUT)
    assert reply is not None
    assert (reply.text, reply.bot, wait_for_progress(bus).bot) == ("TEA", True, True)
    worker.send_signal(signal.SIGINT)
    assert worker.wait(TIMEOUT) == 0


def test_signal_lets_the_job_finish_and_tells_systemd(bus: TemporaryBus, start: Start) -> None:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(f"\0unibus-test-{os.getpid()}")
        systemd.settimeout(TIMEOUT)
        worker = start("sleep", NOTIFY_SOCKET=f"@unibus-test-{os.getpid()}")
        job = bus.room.queue("q").enqueue("1")
        wait_for_progress(bus)
        worker.terminate()
        assert systemd.recv(100) == b"EXTEND_TIMEOUT_USEC=60000000"
    assert worker.wait(TIMEOUT) == 0
    assert bus.room.queue("q").job(job).state == "done"


@pytest.mark.parametrize("handler", ["sleep", "sleep_in_thread"])
def test_process_ends_although_a_thread_hangs(bus: TemporaryBus, start: Start, log: Path, handler: str) -> None:
    worker = start(handler, timeout=0.1)
    bus.room.queue("q").enqueue("1000")
    wait_for_progress(bus)
    worker.terminate()
    assert worker.wait(TIMEOUT) == 0
    assert [(job.state, job.attempts) for job in bus.room.queue("q").jobs()] == [("waiting", 0)]
    assert "a handler's thread is still running" in log.read_text()


def test_waits_for_the_bus_and_logs_despite_disabled_loggers(bus: TemporaryBus, start: Start, log: Path) -> None:
    bus.stop()
    start("sleep")
    wait_until(lambda: "retrying" in log.read_text(), "the outage's warning", 2 * TIMEOUT)
    bus.start()
    with pytest.raises(JobError, match="ValueError"):
        bus.room.queue("q").submit("no number", timeout=TIMEOUT)
    assert "giving up" in log.read_text()


def test_room_handler_gets_the_last_failure_and_does_not_silence_the_log(
    bus: TemporaryBus, start: Start, log: Path
) -> None:
    logs = bus.room.client.create_room("logs")
    start("sleep", LOG_ROOM="logs")
    bus.room.queue("q").enqueue("no number")
    assert "giving up" in next(logs.messages("start", timeout=TIMEOUT)).text
    assert "working on queue q" in log.read_text()


def test_handler_can_terminate_its_forked_child(bus: TemporaryBus, start: Start, log: Path) -> None:
    start("fork")
    for _ in range(2):
        reply = bus.room.queue("q").submit("job", timeout=TIMEOUT)
        assert reply is not None
        assert int(reply.text) == -signal.SIGTERM
    assert "stopping" not in log.read_text()


def test_idle_thread_does_not_cut_the_programs_cleanup_short(bus: TemporaryBus, start: Start, log: Path) -> None:
    worker = start("use_own_pool")
    bus.room.queue("q").submit("job", timeout=TIMEOUT)
    worker.terminate()
    assert worker.wait(TIMEOUT) == 0
    assert log.read_text().endswith("cleaned up\n")


def test_handler_must_be_callable() -> None:
    with pytest.raises(InvalidInputError, match="got 'pack'"):
        unibus.run_worker("ops", "q", "pack")  # type: ignore[arg-type]


def test_wrong_room_ends_with_one_line(start: Start, log: Path) -> None:
    assert start("blocking", room="missing").wait(TIMEOUT) == 1
    [line] = log.read_text().splitlines()
    assert "missing" in line


async def test_refuses_an_event_loop_and_other_threads() -> None:
    with pytest.raises(InvalidInputError, match=r"use Queue\.work"):
        unibus.run_worker("ops", "q", print)
    with pytest.raises(InvalidInputError, match=r"use Queue\.work"):
        await asyncio.to_thread(unibus.run_worker, "ops", "q", print)


async def shout_async(job):
    return job.text.upper()


@pytest.mark.parametrize("handler", [shout_async, lambda job: job.text.upper()])
def test_plugin_runs_a_worker_in_one_line(bus: TemporaryBus, handler) -> None:
    with bus.run_worker("upper", handler):
        assert bus.room.queue("upper").submit("tea", timeout=TIMEOUT).text == "TEA"
