"""`connect_lazily`, and how the pytest plugin isolates an application that uses it."""

import asyncio
import multiprocessing
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from contextvars import ContextVar
from pathlib import Path

import pytest

import unibus
from unibus import profiles, sync
from unibus.errors import InvalidInputError, KeyStoreError, NotFoundError, UnavailableError
from unibus.testing import TemporaryBus

pytestmark = pytest.mark.changes_bus

APPLICATION_TESTS = """
import atexit, os, subprocess, sys
import pytest
import unibus.sync

unnamed = unibus.sync.connect_lazily()
named = unibus.sync.connect_lazily(profile="bob")
atexit.register(lambda: named.room("ops").send("leaked at exit"))

@pytest.mark.parametrize("run", range(2))
def test_with_bus(unibus_bus, run):
    unnamed.room("ops").send("unnamed")
    named.room("ops").send("named")
    subprocess.run([sys.executable, "-m", "unibus", "--profile=bob", "send", "ops", "child"], check=True)
    sent = [(message.handle, message.text) for message in unibus_bus.room.history()]
    assert sent == [("alice", "unnamed"), ("bob", "named"), ("bob", "child")]
    assert os.environ["XDG_CONFIG_HOME"] == os.getcwd()

@pytest.mark.parametrize("bus", [unnamed, named])
def test_without_bus(bus):
    with pytest.raises((unibus.errors.KeyStoreError, unibus.errors.NotFoundError)):
        bus.room("ops").send("leaked")
"""
EAGER_CONFTEST = """
import contextlib, unibus.sync
with contextlib.suppress(unibus.UnibusError):
    unibus.sync.connect().room("ops").send("leaked on import")
"""


def count_attempts() -> int:
    return sum(task.get_name() == "lazy client" for task in asyncio.all_tasks())


async def test_callers_share_one_attempt_and_the_next_use_tries_again(bus: TemporaryBus) -> None:
    lazy = unibus.connect_lazily(profile=bus.profile("bob"), timeout=1)
    await asyncio.to_thread(bus.stop)
    first, *others = (asyncio.create_task(lazy.room("ops")) for _ in range(50))
    await asyncio.sleep(0)
    assert count_attempts() == 1
    first.cancel()
    errors = set(await asyncio.gather(*others, return_exceptions=True))
    assert [isinstance(error, UnavailableError) for error in errors] == [True]
    await asyncio.to_thread(bus.start)
    room = await unibus.retry_outages(lambda: lazy.room("ops"))
    await asyncio.to_thread(bus.stop)
    assert await lazy.room("ops") is room
    await asyncio.to_thread(bus.start)
    await lazy.close()
    assert count_attempts() == 0


def test_room_is_found_once_the_user_is_added(bus: TemporaryBus, handle: str) -> None:
    with closing(sync.connect_lazily(profile=bus.profile(handle))) as lazy:
        with pytest.raises(NotFoundError):
            lazy.room("ops")
        bus.room.add(handle)
        lazy.room("ops").send("first")
        lazy.room("ops").leave()
        second = lazy.client().create_room("ops")
        assert lazy.room("ops").id == second.id
    assert lazy.room("ops").id == second.id
    lazy.close()


def test_settings_are_read_at_each_attempt(bus: TemporaryBus) -> None:
    with closing(sync.connect_lazily(profile=bus.profile("latecomer"))) as lazy:
        with pytest.raises(KeyStoreError):
            lazy.client()
        bus.add_user("latecomer")
        assert lazy.client().user.handle == "latecomer"


def test_successive_event_loops_connect_again_and_simultaneous_ones_are_refused(
    bus: TemporaryBus, room: sync.Room, handle: str
) -> None:
    lazy = unibus.connect_lazily(profile=bus.profile(handle))

    async def send(text: str) -> None:
        await (await lazy.room(room.name)).send(text)

    async def send_from_two_loops() -> None:
        await send("second")
        with pytest.raises(InvalidInputError, match="another event loop"):
            await asyncio.to_thread(asyncio.run, send("refused"))

    asyncio.run(send("first"))
    asyncio.run(send_from_two_loops())
    assert [message.text for message in room.history()] == ["first", "second"]


async def test_connection_keeps_no_variables_of_its_first_caller(bus: TemporaryBus, tmp_path: Path) -> None:
    request = ContextVar("request", default="none")
    request.set("first")
    seen = []
    lazy = unibus.connect_lazily(
        profile=bus.profile("bob"), state=tmp_path / "state", on_first_contact=lambda _: seen.append(request.get())
    )
    await lazy.client()
    await lazy.close()
    assert seen == ["none"]


@pytest.mark.filterwarnings("ignore:.*use of fork:DeprecationWarning")
def test_threads_share_one_connection_and_a_forked_child_has_its_own(
    bus: TemporaryBus, room: sync.Room, handle: str
) -> None:
    before = set(threading.enumerate())
    with closing(sync.connect_lazily(profile=bus.profile(handle))) as lazy:
        with ThreadPoolExecutor(40) as threads:
            list(threads.map(lambda _: lazy.room(room.name).send("thread"), range(40)))
        assert [thread.name for thread in set(threading.enumerate()) - before].count("unibus") == 1
        assert [item.handle for item in room.client.admin.connections().connections].count(handle) == 1
        child = multiprocessing.get_context("fork").Process(target=lambda: lazy.room(room.name).send("child"))
        child.start()
        child.join()
        lazy.room(room.name).send("parent")
    assert [message.text for message in room.history(limit=3)] == ["thread", "child", "parent"]


@pytest.mark.parametrize(
    ("options", "conftest"),
    [(["-p", "unibus.testing"], EAGER_CONFTEST), ([], 'pytest_plugins = ["unibus.testing"]')],
    ids=["option", "pytest_plugins"],
)
def test_plugin_keeps_the_application_away_from_the_developers_bus(
    bus: TemporaryBus, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, options: list[str], conftest: str
) -> None:
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    profiles.save_profile(bus.profile("alice"))
    profiles.save_profile(bus.profile("bob"))
    monkeypatch.setenv("UNIBUS_URL", bus.url)
    monkeypatch.setenv("UNIBUS_IDENTITY", str(bus.profile("alice").identity))
    (tmp_path / "test_application.py").write_text(APPLICATION_TESTS)
    (tmp_path / "conftest.py").write_text(conftest)
    before = bus.room.history()
    result = subprocess.run([sys.executable, "-m", "pytest", *options], cwd=tmp_path, check=False)
    assert bus.room.history() == before
    assert result.returncode == 0
