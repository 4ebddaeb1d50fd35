"""The library inside other programs: a call works or fails at once with advice, and never hangs."""

import asyncio
import contextlib
import logging
import os
import pickle
import subprocess
import sys
import textwrap
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

import unibus
from unibus import sync
from unibus.errors import InvalidInputError
from unibus.logging import RoomHandler
from unibus.testing import TemporaryBus

Run = Callable[[str], subprocess.CompletedProcess[str]]


@pytest.fixture
def run(bus: TemporaryBus, room: sync.Room, handle: str) -> Run:
    """Run a program as the new user, without a home directory. `ROOM` is the room's name."""
    environment = {"UNIBUS_URL": bus.url, "UNIBUS_IDENTITY": str(bus.profile(handle).identity), "HOME": "/dev/null"}

    def run(program: str) -> subprocess.CompletedProcess[str]:
        source = f"import unibus.sync\nROOM = {room.name!r}\n{textwrap.dedent(program)}"
        result = subprocess.run(
            [sys.executable, "-W", "ignore::DeprecationWarning", "-c", source],
            env=os.environ | environment,
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )
        assert result.returncode == 0, result.stderr
        return result

    return run


def texts(room: sync.Room) -> list[str]:
    return [message.text for message in room.history()]


@contextlib.contextmanager
def installed(handler: logging.Handler) -> Iterator[None]:
    logging.root.addHandler(handler)
    try:
        yield
    finally:
        logging.root.removeHandler(handler)
        handler.close()


@pytest.mark.parametrize("logger", ["unibus.client", "another.library"])
@pytest.mark.changes_bus
def test_a_logging_handler_can_send_while_the_client_logs(room: sync.Room, logger: str) -> None:
    async def warn() -> None:  # as the client does during an outage
        logging.getLogger(logger).warning("from the loop")
        await asyncio.to_thread(logging.getLogger(logger).warning, "from its pool")

    class Handler(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            if record.name == "app":
                room.client.run(warn())
            room.send(record.getMessage())

    with installed(Handler()):
        logging.getLogger("app").warning("from the program")
        received = [message.text for message in room.messages("start", limit=3, timeout=30)]
    assert received == ["from the program", "from the loop", "from its pool"]


@pytest.mark.changes_bus
def test_a_callback_cannot_block_on_its_client(room: sync.Room, tmp_path: Path) -> None:
    (tmp_path / "file").write_text("data")
    with pytest.raises(InvalidInputError, match="callbacks"):
        room.put_blob(tmp_path / "file", "file", progress=lambda *_: room.signal("progress"))


@pytest.mark.changes_bus
def test_closing_fails_the_calls_of_other_threads(bus: TemporaryBus, handle: str) -> None:
    started = threading.Event()

    async def wait_forever() -> None:
        started.set()
        await asyncio.Future()

    with ThreadPoolExecutor(1) as pool, sync.connect(profile=bus.profile(handle)) as client:
        call = pool.submit(client.run, wait_forever())
        started.wait()
    with pytest.raises(InvalidInputError, match="closed"):
        call.result()


@pytest.mark.changes_bus
def test_pickling(room: sync.Room) -> None:
    room.send("hello")
    with pytest.raises(TypeError, match="connect in the other process"):
        pickle.dumps(room)
    (message,) = room.history()
    copy = pickle.loads(pickle.dumps(message))  # noqa: S301
    assert copy == message
    with pytest.raises(InvalidInputError, match="no connection"):
        copy.delete()
    room.delete_message(copy)
    assert texts(room) == []


@pytest.mark.changes_bus
async def test_an_asyncio_client_refuses_another_loop(bus: TemporaryBus, room: sync.Room, handle: str) -> None:
    async with unibus.connect(profile=bus.profile(handle)) as client:
        own = await client.room(room.name)
        await own.send("before")
        calls: list[Any] = [client.users(), own.send("x"), own.flush(), own.history(), own.signal("x"), own.listen()]
        for call in [*calls, own.request("alice", "x"), anext(own.messages()), anext(client.events())]:
            with pytest.raises(InvalidInputError, match="another event loop"):
                await asyncio.to_thread(asyncio.run, asyncio.wait_for(call, 10))
        with pytest.raises(InvalidInputError, match="another event loop"):
            await asyncio.to_thread(own.send_nowait, "x")
        await own.send("after")
    assert texts(room) == ["before", "after"]


def test_connect_needs_asyncio(bus: TemporaryBus) -> None:
    with pytest.raises(InvalidInputError, match="with trio"):
        unibus.connect(profile=bus.profile("alice")).__aenter__().send(None)


def test_no_thread_starts_in_the_master_of_uwsgi(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "uwsgi", SimpleNamespace(worker_id=lambda: 0, masterpid=os.getpid))
    with pytest.raises(InvalidInputError, match="lazy-apps"):
        sync.connect()


async def test_bot_run_refuses_a_running_loop() -> None:
    with pytest.raises(InvalidInputError, match=r"await bot\.serve"):
        unibus.Bot().run()


def test_bot_runs_outside_the_main_thread(bus: TemporaryBus) -> None:
    with ThreadPoolExecutor(1) as pool, pytest.raises(SystemExit, match=r"nobody\.nk"):
        pool.submit(unibus.Bot().run, bus.profile("nobody")).result()


@pytest.mark.changes_bus
def test_fork(run: Run, room: sync.Room) -> None:
    result = run("""
        import gc, os, sys
        room = unibus.sync.connect().room(ROOM)
        room.send("before")
        messages = room.messages("start", timeout=30)
        next(messages)
        if os.fork() == 0:
            try:
                room.send("inherited")
            except unibus.UnibusError as error:
                print(error)
            del room, messages
            gc.collect()
            unibus.sync.connect().room(ROOM).send("child")
            sys.exit()
        os.wait()
        room.send(f"parent read {next(messages).text}")
    """)
    assert "connect in each worker" in result.stdout
    assert (texts(room), result.stderr) == (["before", "child", "parent read child"], "")


@pytest.mark.changes_bus
def test_signals_and_shutdown(run: Run, room: sync.Room) -> None:
    result = run("""
        import atexit, io, signal, threading

        class Late:
            def __del__(self, connect=unibus.sync.connect, error=unibus.UnibusError):
                for call in self.room.topic, connect:
                    try:
                        call()
                    except error as reason:
                        print(reason)

        def interrupt(*_):
            room.send("signal")
            raise KeyboardInterrupt

        def outlive_main():
            threading.main_thread().join()
            room.send(room.put_blob(io.BytesIO(b"data"), "thread") and "thread")

        atexit.register(lambda: room.send(room.put_blob(io.BytesIO(b"data"), "atexit") and "atexit"))
        late = Late()
        late.room = room = unibus.sync.connect().room(ROOM)
        signal.signal(signal.SIGALRM, interrupt)
        signal.setitimer(signal.ITIMER_REAL, 0.2)
        try:
            next(room.signals())
        except KeyboardInterrupt:
            room.send("interrupted")
        unfinished = room.messages("start")
        next(unfinished)
        threading.Thread(target=outlive_main).start()
    """)
    assert (texts(room), result.stderr) == (["signal", "interrupted", "thread", "atexit"], "")
    assert "use atexit" in result.stdout


@pytest.mark.changes_bus
def test_room_handler_with_dict_config_fork_and_exit(run: Run, room: sync.Room) -> None:
    result = run("""
        import logging.config, multiprocessing
        try:
            logging.config.dictConfig({"version": 1, "handlers": {"own": {"()": unibus.sync.connect}}})
        except ValueError as error:
            print(error.__cause__)
        handler = {"class": "unibus.logging.RoomHandler", "room": ROOM, "level": "DEBUG", "flush_timeout": 30}
        root = {"handlers": ["bus"], "level": "DEBUG"}
        logging.config.dictConfig({"version": 1, "handlers": {"bus": handler}, "root": root})
        logging.info("first")
        child = multiprocessing.get_context("fork").Process(target=logging.info, args=["child"])
        child.start()
        child.join()
        logging.config.dictConfig({"version": 1, "disable_existing_loggers": False})  # as uvicorn does
        logging.info("last")
    """)
    assert "use unibus.logging.RoomHandler" in result.stdout
    assert (sorted(texts(room)), result.stderr) == (["child", "first", "last"], "")


@pytest.mark.changes_bus
def test_room_handler_reports_dropped_records(bus: TemporaryBus, room: sync.Room, handle: str) -> None:
    handler = RoomHandler(room.name, profile=bus.profile(handle), capacity=2, flush_timeout=30)
    with installed(handler):
        for text in "\ud800", "€" * 2**20, "dropped", "dropped":  # faster than it connects
            handler.handle(logging.makeLogRecord({"msg": text}))  # pytest's own handler cannot report a surrogate
        handler.flush()
        logging.getLogger("app").warning("last")
    first, long, notice, last = texts(room)
    assert (first, long, last) == ("\\ud800", "€" * (16384 // 3), "last")
    assert notice.startswith("2 log records were dropped")


@pytest.mark.changes_bus
def test_room_handler_sends_alerts(
    bus: TemporaryBus, room: sync.Room, handle: str, capsys: pytest.CaptureFixture[str]
) -> None:
    handler, log = RoomHandler(room.name, profile=bus.profile(handle), flush_timeout=30), logging.getLogger("app")
    handler.setFormatter(logging.Formatter("%(levelname)s %(message)s"))
    alert = unibus.Alert("100% full", title="db-1", priority=5)
    with installed(handler):
        log.error(alert)
        log.error(alert, exc_info=OSError("no space"))
        log.error(unibus.Alert("bad link", priority=5, link="ftp://db-1"))
        log.error(unibus.Alert("long title", title="x" * 20_000))
        log.error("plain")
    first, failure, bad, long, plain = room.history()
    assert (first.alert, failure.text) == (alert, "100% full\nOSError: no space")
    assert ("ftp://db-1" in bad.text, bad.headers, "long title" in long.text) == (True, {"priority": "5"}, True)
    assert (plain.text, plain.alert) == ("ERROR plain", None)
    assert "invalid URL 'ftp://db-1'" in capsys.readouterr().err


def test_room_handler_gives_up_at_exit(bus: TemporaryBus, capsys: pytest.CaptureFixture[str]) -> None:
    unreachable = unibus.Profile("down", "http://127.0.0.1:1", bus.profile("bob").identity)
    with installed(RoomHandler("ops", profile=unreachable, flush_timeout=0.05)):
        logging.getLogger("app").warning("lost")
    assert "were not sent" in capsys.readouterr().err


def test_room_handler_prints_a_wrong_room(bus: TemporaryBus, capsys: pytest.CaptureFixture[str]) -> None:
    with installed(RoomHandler("typo", profile=bus.profile("bob"), flush_timeout=600)):
        logging.getLogger("app").warning("lost")
    assert "cannot log to room typo" in capsys.readouterr().err


@pytest.mark.parametrize("call", ["use_lock()", "await asyncio.to_thread(use_lock)"], ids=["loop", "pool"])
@pytest.mark.changes_bus
def test_a_fork_inherits_no_lock_that_the_clients_threads_hold(run: Run, call: str) -> None:
    result = run(f"""
        import asyncio, os, threading, time
        from unibus.sync._loop_thread import LoopThread
        lock, taken = threading.Lock(), threading.Event()
        def use_lock():  # as an import does, or pydantic while it builds a model
            with lock:
                taken.set()
                time.sleep(0.3)
        async def work():
            {call}
        threading.Thread(target=LoopThread().run, args=[work()]).start()
        taken.wait()
        if os.fork() == 0:
            print("held" if lock.locked() else "free", flush=True)
            os._exit(0)
        os.wait()
    """)
    assert (result.stdout, result.stderr) == ("free\n", "")
