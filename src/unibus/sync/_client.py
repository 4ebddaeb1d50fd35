"""The blocking clients, and the functions that connect them."""

# ruff: noqa: SLF001 - the blocking classes share their thread

import asyncio
import os
import sys
import threading
from collections.abc import Callable, Coroutine, Generator
from contextlib import AbstractAsyncContextManager, suppress
from functools import cached_property, partial, wraps
from typing import Any, Self

import unibus
import unibus.client.lazy  # makes mypy infer the types of the connect functions before it checks this module
from unibus._util.iterators import fail_after_interrupt
from unibus.client._logs.listing import InvalidRoomHandler
from unibus.client.client import abort_sending, finish_sending, finish_sending_at_exit
from unibus.sync._loop_thread import ClosedError, Finisher, LoopThread
from unibus.sync._room import Room
from unibus.sync._wrapping import _attribute, _blocking, _converted, _in_loop, _iterate, _open_in_thread, _Wrapper
lazy from unibus.sync._admin import Admin, Devices


class Client(_Wrapper[unibus.Client]):
    """A `unibus.Client` whose methods block. Create it with `connect`, and again after a fork.

    It closes at the end of a `with` block, or when the program exits.

    Attributes:
        aio: The asyncio client, for coroutines that you pass to `run`.
    """

    def __init__(self, thread: LoopThread, client: unibus.Client) -> None:
        super().__init__(thread, client)
        thread.before_exit = partial(finish_sending_at_exit, client)
        self.aio = client

    @cached_property
    def admin(self) -> Admin:
        """The bus's users and nodes; see `unibus.Client.admin`."""
        return Admin(self._thread, self._aio.admin)

    @cached_property
    def devices(self) -> Devices:
        """This user's devices; see `unibus.Client.devices`."""
        return Devices(self._thread, self._aio.devices)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        _close(self._thread, error, partial(finish_sending, self._aio))

    id: str = _attribute()
    user_id: str = _attribute()
    user: unibus.User = _attribute()
    connection_error: str | None = _attribute()

    room = _converted(unibus.Client.room, Room)
    rooms = _converted(unibus.Client.rooms, lambda client, rooms: [Room(client, room) for room in rooms])
    create_room = _converted(unibus.Client.create_room, Room)
    direct = _converted(unibus.Client.direct, Room)
    accept = _converted(unibus.Client.accept, Room)
    decline = _blocking(unibus.Client.decline)
    invitations = _blocking(unibus.Client.invitations)
    users = _blocking(unibus.Client.users)
    find_user = _blocking(_in_loop(unibus.Client.find_user))

    @fail_after_interrupt
    def events(
        self,
        *,
        invitations: bool = False,
        devices: bool = False,
        on_invalid: InvalidRoomHandler | None = None,
        timeout: float | None = None,
    ) -> Generator[unibus.Event]:
        """Follow changes to this identity's rooms; see `unibus.Client.events`."""
        start = _in_loop(unibus.Client.events)  # it notes the known rooms at once
        events = self.run(start(self._aio, invitations=invitations, devices=devices, on_invalid=on_invalid))
        return _iterate(self._thread, events, timeout)

    @property
    def closed(self) -> bool:
        """Whether the client was closed, or belongs to the parent of this process."""
        return self._thread.closed

    def run[T](self, coroutine: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine in the client's event loop, and return its result."""
        return self._thread.run(coroutine)

    def close(self) -> None:
        """Store the messages of `Room.send_nowait` or raise their error, and then disconnect. Idempotent.

        The calls of other threads fail. While an exception is being handled, the client waits at most five seconds,
        and only logs a loss.
        """
        self.__exit__(None, sys.exception(), None)


def _close(thread: LoopThread, error: BaseException | None, finish: Finisher) -> None:
    """End a client's thread. Unless Ctrl-C has ended the caller's work, wait for `finish` first."""
    try:
        if not isinstance(error, KeyboardInterrupt) and thread.explain_refusal() is None:
            with suppress(ClosedError):  # by another thread
                thread.run(finish(error))
    finally:
        thread.close()


class LazyClient:
    """A `unibus.LazyClient` whose methods block. Create it with `connect_lazily`. Provisional.

    Threads share its connection, and a forked child connects again. It closes when the program exits.
    """

    def __init__(self, aio: unibus.LazyClient) -> None:
        self._aio = aio
        self._thread: LoopThread | None = None
        self._locks: dict[int, threading.Lock] = {}  # by process id, because a fork can copy a held lock

    def client(self) -> Client:
        """Connect if necessary, and return the shared client; see `unibus.LazyClient.client`."""
        thread = self._share_thread()
        return Client(thread, thread.run(self._aio.client()))

    def room(self, name: str) -> Room:
        """Connect if necessary, and open a room; see `unibus.LazyClient.room`."""
        client = self.client()
        return Room(client, client.run(self._aio.room(name)))

    def close(self) -> None:
        """Store the queued messages and disconnect, as `Client.close` does. The next use connects again."""
        if self._thread is not None:
            _close(self._thread, sys.exception(), self._aio._disconnect)

    def _share_thread(self) -> LoopThread:
        with self._locks.setdefault(os.getpid(), threading.Lock()):
            if self._thread is None or self._thread.closed:
                self._thread = LoopThread()
                # Whoever ends the thread has waited, and a cancellation does not wait again.
                self._thread.stack.push_async_callback(self._aio._disconnect, asyncio.CancelledError())
            return self._thread


def _connector[**P](open_client: Callable[P, AbstractAsyncContextManager[unibus.Client]]) -> Callable[P, Client]:
    def connect(*args: P.args, **kwargs: P.kwargs) -> Client:
        """Connect to a bus and return a `Client`.

            with unibus.sync.connect() as client:
                client.room("ops").send("good evening")

        The arguments and errors are the same as for `unibus.connect`.
        """
        client = _open_in_thread(open_client(*args, **kwargs), Client)
        client._thread.stack.push_async_callback(abort_sending, client.aio)  # whoever ends the thread has waited
        return client

    return wraps(open_client, assigned=())(connect)


def _lazy_connector[**P](create: Callable[P, unibus.LazyClient]) -> Callable[P, LazyClient]:
    def connect_lazily(*args: P.args, **kwargs: P.kwargs) -> LazyClient:
        """Return a `LazyClient`, which calls `connect` with these arguments at its first use. Provisional."""
        return LazyClient(create(*args, **kwargs))

    return wraps(create, assigned=())(connect_lazily)


connect = _connector(unibus.connect)
"""Connect to a bus and return a `Client`.

    with unibus.sync.connect() as client:
        client.room("ops").send("good evening")

The arguments and errors are the same as for `unibus.connect`.
"""
connect_lazily = _lazy_connector(unibus.connect_lazily)
"""Return a `LazyClient`, which connects at its first use. A web application creates it on import. Provisional.

    bus = unibus.sync.connect_lazily(timeout=3, send_timeout=3)
    bus.room("ops").send("good evening")  # in each request

The arguments are the same as for `unibus.connect`.
"""
