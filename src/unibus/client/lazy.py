"""A client that a module can create on import, because it connects only when it is used."""

import asyncio
import os
import sys
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, suppress
from contextvars import Context
from functools import partial, wraps
from typing import Any
from weakref import WeakSet

from unibus._util.tasks import cancel_tasks, check_loop, retrieve_exception
from unibus.client.client import Client, connect, finish_sending, finish_sending_at_exit
from unibus.client.room import Room
from unibus.errors import InvalidInputError

_Connect = Callable[[], AbstractAsyncContextManager[Client]]

_lazy_clients: WeakSet[LazyClient] = WeakSet()


class _Connection:
    """One attempt to connect, and then the task that keeps the client open."""

    def __init__(self, open_client: _Connect) -> None:
        self.loop = asyncio.get_running_loop()
        self.rooms: dict[str, Room] = {}
        self.is_released = False  # by the lazy client, which has then waited for queued messages if it wanted to
        self._opened: asyncio.Future[Client] = self.loop.create_future()
        # An empty context, because the task would otherwise keep the variables of the first caller's request.
        self.task = self.loop.create_task(self._hold(open_client), name="lazy client", context=Context())
        self.task.add_done_callback(retrieve_exception)

    async def _hold(self, open_client: _Connect) -> None:
        async with open_client() as client:
            self._opened.set_result(client)
            with suppress(asyncio.CancelledError):
                await asyncio.Event().wait()  # from here on, the client reconnects by itself
            # The end of `asyncio.run` cancels every task. If its main function has failed, that error is being handled.
            if not self.is_released:
                await finish_sending_at_exit(client, sys.exception())
            raise asyncio.CancelledError

    async def finish_sending(self, error: BaseException | None) -> None:
        if self._opened.done():
            await finish_sending(self._opened.result(), error)

    async def wait_open(self) -> Client:
        if not self._opened.done():
            outcomes: list[asyncio.Future[Any]] = [self._opened, self.task]
            await asyncio.wait(outcomes, return_when=asyncio.FIRST_COMPLETED)
        if self._opened.done():
            return self._opened.result()
        error = None if self.task.cancelled() else self.task.exception()
        raise error or InvalidInputError("this client was closed while it was connecting")


class LazyClient:
    """A client that connects at its first use. Create it with `connect_lazily`. Provisional.

    Concurrent callers share one attempt to connect. If the attempt fails, the next call tries again. A forked child and
    a later event loop each get a new connection. Methods raise the errors of `connect`, and `InvalidInputError` while
    another event loop is using this client.
    """

    def __init__(self, open_client: _Connect) -> None:
        self._open_client = open_client
        # By process id. A child keeps its parent's entry, because finalizing it would disturb the parent's sockets.
        self._connections: dict[int, _Connection] = {}
        _lazy_clients.add(self)

    async def client(self) -> Client:
        """Connect if necessary.

        Returns:
            The client that all callers share.
        """
        return await self._share_connection().wait_open()

    async def room(self, name: str) -> Room:
        """Connect if necessary, and open a room. Later calls return the same room without asking the bus.

        Args:
            name: The room's name or id.

        Returns:
            The room.

        Raises:
            NotFoundError: As for `Client.room`. The next call asks the bus again.
        """
        connection = self._share_connection()
        client = await connection.wait_open()
        room = connection.rooms.get(name)
        if room is None or room.role is None:  # after a removal, another room can have the name
            room = await client.room(name)
            connection.rooms[name] = room
        return room

    async def close(self) -> None:
        """Store the messages of `Room.send_nowait` and disconnect, as leaving the block of `connect` does.

        The next use connects again. The end of `asyncio.run` disconnects too, after waiting at most `send_timeout`.
        """
        await self._disconnect(sys.exception())

    async def _disconnect(self, error: BaseException | None) -> None:
        if (connection := self._find_connection()) is None:
            return
        del self._connections[os.getpid()]
        connection.is_released = True
        try:
            await connection.finish_sending(error)
        finally:
            await cancel_tasks(connection.task)

    def _share_connection(self) -> _Connection:
        connection = self._find_connection() or _Connection(self._open_client)
        self._connections[os.getpid()] = connection
        return connection

    def _find_connection(self) -> _Connection | None:
        connection = self._connections.get(os.getpid())
        if connection is None or connection.task.done() or not connection.loop.is_running():
            return None
        check_loop(connection.loop)
        return connection


def disconnect_lazy_clients() -> None:
    """Make every lazy client of this process read its settings again at its next use. Any thread can call this."""
    for client in list(_lazy_clients):
        if connection := client._connections.pop(os.getpid(), None):  # noqa: SLF001 - same module
            connection.is_released = True
            with suppress(RuntimeError):  # its event loop is closed
                connection.loop.call_soon_threadsafe(connection.task.cancel)


def _lazy_connector[**P](open_client: Callable[P, AbstractAsyncContextManager[Client]]) -> Callable[P, LazyClient]:
    def connect_lazily(*args: P.args, **kwargs: P.kwargs) -> LazyClient:
        """Return a `LazyClient`, which calls `connect` with these arguments at its first use. Provisional."""
        return LazyClient(partial(open_client, *args, **kwargs))

    return wraps(open_client, assigned=())(connect_lazily)


connect_lazily = _lazy_connector(connect)
"""Return a `LazyClient`, which connects at its first use. A web application creates it on import. Provisional.

    bus = unibus.connect_lazily(timeout=3, send_timeout=3)
    room = await bus.room("ops")  # in each request
    await room.send("good morning")

The arguments are the same as for `connect`. Neither they nor the environment are read before the first use.
"""
