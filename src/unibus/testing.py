"""A pytest plugin with a real, temporary bus. Enable it with `pytest -p unibus.testing`, or in `pytest_plugins`.

It works in both plain and async tests, and never uses the developer's profiles. It needs 64-bit Linux, or macOS,
which we have only simulated.

While the plugin is enabled, the application under test and its child processes see neither the developer's profiles nor
their `UNIBUS_*` connection settings. In a test with `unibus_bus`, they see that bus's users as profiles instead.

PYTEST_DONT_REWRITE: this marker lets a test import the module before enabling the plugin.
"""

import asyncio
import atexit
from collections.abc import Callable, Coroutine, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, contextmanager
from functools import cache, partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Self

import pytest

import unibus
from unibus import sync
from unibus._machine.variables import CLIENT_NAMES, PREFIX
from unibus._util.platforms import require_node_support
from unibus.client._config.profiles import TEST_PROFILES_VARIABLE
from unibus.client.lazy import disconnect_lazy_clients
from unibus.deploy.ports import free_ports
from unibus.server.daemon.child import ChildDaemon, stop_daemons
from unibus.sync._loop_thread import Executor
from unibus.sync._worker import call_any_handler
lazy from unibus.client._config.identity_file import new_identity
lazy from unibus.client.setup.bootstrap import create_bus

__all__ = ["TemporaryBus", "unibus_bus"]


class TemporaryBus:
    """A daemon on loopback ports, with users who share one room. Use it as a context manager.

    Args:
        directory: An empty directory for the data, the identities and `daemon.log`.
        users: The users' handles. The first is the admin and owns the room.
        room: The room's name.

    Attributes:
        url: The daemon's URL.
        room: The room, opened by the first user with the blocking client.
    """

    def __init__(self, directory: Path | str, users: Sequence[str] = ("alice", "bob"), room: str = "ops") -> None:
        self._directory = Path(directory).absolute()
        self._users = [users] if isinstance(users, str) else users
        self._room_name = room
        self._http, self._nats = (f"127.0.0.1:{port}" for port in free_ports(2))
        self._daemon = ExitStack()
        self.url = f"http://{self._http}"

    def __enter__(self) -> Self:
        require_node_support()
        admin, *others = self._users
        with ExitStack() as stack:
            stack.callback(self.stop)
            self.start()
            identity = new_identity(self.profile(admin).identity)
            token = (self._directory / "data" / "bootstrap-token").read_text()
            with ThreadPoolExecutor(1) as thread:  # this thread may already have an event loop
                thread.submit(asyncio.run, create_bus(self.url, identity, token, admin)).result()
            self._admin = stack.enter_context(sync.connect(profile=self.profile(admin)))
            self.room = self._admin.create_room(self._room_name)
            for handle in others:
                self.add_user(handle)
                self.room.add(handle)
            self._cleanup = stack.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._cleanup.close()

    def profile(self, handle: str) -> unibus.Profile:
        """Return a user's settings, to pass to `unibus.connect` or `unibus.sync.connect` as `profile`."""
        return unibus.Profile(handle, self.url, self._directory / f"{handle}.nk")

    def add_user(self, handle: str) -> unibus.Profile:
        """Add a user to the bus, but not to the room, and return their settings."""
        profile = self.profile(handle)
        self._admin.admin.add_user(handle, new_identity(profile.identity).card())
        return profile

    def run_bot(self, bot: unibus.Bot, handle: str = "bob") -> AbstractContextManager[None]:
        """Run a bot as `handle` in a background thread. The `with` block is entered once the bot is ready."""
        return self._run_in_background(lambda on_ready: bot.serve(self.profile(handle), on_ready=on_ready))

    def run_worker(
        self,
        queue: str,
        handler: Callable[[Any], Any],
        handle: str | None = None,
        *,
        room: str | None = None,
        **options: Any,
    ) -> AbstractContextManager[None]:
        """Run a worker in a background thread. The `with` block is entered once the worker is ready.

            with unibus_bus.run_worker("upper", shout):
                assert unibus_bus.room.queue("upper").submit("tea").text == "TEA"

        Args:
            queue: The queue's name.
            handler: An async or a blocking function, as for `unibus.run_worker`.
            handle: The worker's user. Defaults to the first user, whom `room.queue` trusts without a list of workers.
            room: The room's name or id. Defaults to the bus's own room.
            **options: See `unibus.queues.Queue.work`.
        """
        room_name = room or self._room_name

        async def work(on_ready: Callable[[], None]) -> None:
            threads = Executor(options.get("concurrency", 1), "unibus job")
            try:
                async with unibus.connect(profile=self.profile(handle or self._users[0]), bot=True) as client:
                    target = await client.room(room_name)
                    call = partial(call_any_handler, handler, threads, target)
                    await target.queue(queue).work(call, on_ready=on_ready, **options)
            finally:
                threads.shutdown(wait=False)

        return self._run_in_background(work)

    @contextmanager
    def _run_in_background(self, serve: Callable[[Callable[[], None]], Coroutine[Any, Any, None]]) -> Iterator[None]:
        """Run `serve`, which gets a function to call once it is ready."""
        ready = asyncio.Event()

        async def start() -> asyncio.Task[None]:
            task = asyncio.create_task(serve(ready.set))
            task.add_done_callback(lambda _: ready.set())
            await ready.wait()
            if task.done():
                task.result()
            return task

        async def stop(task: asyncio.Task[None]) -> None:
            task.cancel()
            await asyncio.wait([task])
            if not task.cancelled():
                task.result()

        task = self._admin.run(start())
        try:
            yield
        finally:
            self._admin.run(stop(task))

    def start(self) -> None:
        """Start the daemon again after `stop`. Raises `UnibusError` if the daemon exits."""
        flags = ["--data-dir", str(self._directory / "data"), "--http-bind", self._http, "--nats-bind", self._nats]
        daemon = ChildDaemon(self._directory / "daemon.log", flags)
        self._daemon.callback(stop_daemons, [daemon])
        daemon.wait_listening()

    def stop(self) -> None:
        """Stop the daemon, to test an outage."""
        self._daemon.close()


class _BusWithProfiles(TemporaryBus):
    def __enter__(self) -> Self:
        unibus.profiles.save_profile(self.profile(self._users[0]))  # the first profile becomes the current one
        return super().__enter__()

    def add_user(self, handle: str) -> unibus.Profile:
        profile = super().add_user(handle)
        unibus.profiles.save_profile(profile)
        return profile


@contextmanager
def _isolate_profiles() -> Iterator[None]:
    with TemporaryDirectory() as directory, pytest.MonkeyPatch.context() as patch:
        patch.setenv(TEST_PROFILES_VARIABLE, directory)
        for name in CLIENT_NAMES:
            patch.delenv(PREFIX + name, raising=False)
        disconnect_lazy_clients()
        try:
            yield
        finally:
            disconnect_lazy_clients()


@cache
def _isolate_process() -> None:
    """Hide the developer's bus from tests without `unibus_bus` too, and from the application's `atexit` functions."""
    stack = ExitStack()
    stack.enter_context(_isolate_profiles())
    atexit.register(stack.close)


@pytest.hookimpl(tryfirst=True)
def pytest_load_initial_conftests() -> None:
    """With `-p`, isolate the process before a `conftest.py` imports the application."""
    _isolate_process()


def pytest_configure() -> None:
    """With `pytest_plugins`, isolate the process before the first test."""
    _isolate_process()


@pytest.fixture
def unibus_bus(tmp_path_factory: pytest.TempPathFactory) -> Iterator[TemporaryBus]:
    """A new bus on which alice, the admin, and bob share the room "ops".

    Each user, including those from `add_user`, has a profile of the same name, and alice's is the current profile.
    Lazy clients connect again in each test.
    """
    with _isolate_profiles(), _BusWithProfiles(tmp_path_factory.mktemp("unibus")) as bus:
        yield bus
