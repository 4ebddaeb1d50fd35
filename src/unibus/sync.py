"""A blocking client for scripts, web frameworks and notebooks.

The asyncio client runs in a background thread, so it stays connected between calls and can be shared by threads.
Arguments, results and errors are the same as for `unibus.Client` and `unibus.Room`.
"""

import asyncio
import atexit
import os
import threading
from collections.abc import Callable, Coroutine, Generator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractAsyncContextManager, AsyncExitStack, suppress
from contextvars import copy_context
from functools import wraps
from pathlib import Path
from typing import Any, Concatenate, ParamSpec, Self, TypeVar

import unibus
from unibus import _facade
from unibus._util.tasks import cancel_tasks
from unibus.errors import InvalidInputError

__all__ = ["Client", "Queue", "Room", "connect"]

_STOP_POLL_INTERVAL = 0.05  # seconds
P = ParamSpec("P")
T = TypeVar("T")


def connect(url: str | None = None, identity: unibus.Identity | Path | str | None = None, **options: Any) -> "Client":
    """Connect to a bus, by default with the current profile.

    Args:
        url: A node's URL, or several separated by commas.
        identity: The identity to act as, or its file.
        **options: See `unibus.connect`.

    Returns:
        The client. It closes at the end of a `with` block, or when the program exits.
    """
    return Client(unibus.connect(url, identity, **options))


class Client:
    """A blocking connection. Create it with `connect`, and again after a fork.

    Attributes:
        aio: The asyncio client. Pass its coroutines to `run`.
    """

    def __init__(self, connection: AbstractAsyncContextManager[unibus.Client]) -> None:
        self._pid: int | None = os.getpid()
        self._lock = threading.RLock()  # no call may be submitted after shutdown has begun
        self._stack = AsyncExitStack()
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, name="unibus", daemon=True)
        self._thread.start()
        try:
            self.aio = self.run(self._stack.enter_async_context(connection))
        except BaseException:
            self.close()
            raise
        atexit.register(self.close)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @property
    def closed(self) -> bool:
        """Whether the client was closed, or belongs to the parent of this process."""
        return self._pid != os.getpid()

    def run(self, coroutine: Coroutine[Any, Any, T]) -> T:
        """Wait for any call of the asyncio API, as in `client.run(message.reply("done"))`."""
        with self._lock:
            if self.closed:
                coroutine.close()
                raise InvalidInputError("this client is closed, or was created before a fork: connect again")
            if threading.current_thread() is self._thread:
                coroutine.close()
                raise InvalidInputError("a blocking call cannot be made from one of the client's callbacks")
            future = asyncio.run_coroutine_threadsafe(coroutine, self._loop)
        try:
            return future.result()
        finally:
            future.cancel()  # after Ctrl-C

    def room(self, name: str) -> "Room":
        """Open a room by name or id."""
        return Room(self, self.run(self.aio.room(name)))

    def rooms(self) -> "list[Room]":
        """Fetch the rooms that this identity is in."""
        return [Room(self, room) for room in self.run(self.aio.rooms())]

    def direct(self, handle: str) -> "Room":
        """Open the direct room with a user, creating it if necessary."""
        return Room(self, self.run(self.aio.direct(handle)))

    def invitations(self) -> list[unibus.RoomInvitation]:
        """Fetch the unanswered invitations to rooms."""
        return self.run(self.aio.invitations())

    def accept(self, invitation: unibus.RoomInvitation | str) -> "Room":
        """Accept an invitation, which may be given by its room's name or id."""
        return Room(self, self.run(self.aio.accept(invitation)))

    def decline(self, invitation: unibus.RoomInvitation | str) -> None:
        """Decline an invitation, which may be given by its room's name or id."""
        self.run(self.aio.decline(invitation))

    def create_room(self, name: str, history: unibus.History = "shared") -> "Room":
        """Create a room that this identity owns."""
        return Room(self, self.run(self.aio.create_room(name, history)))

    def close(self) -> None:
        """Disconnect, failing the calls of other threads. Idempotent."""
        with self._lock:
            if self.closed:
                return
            self._pid = None
        atexit.unregister(self.close)
        try:
            asyncio.run_coroutine_threadsafe(self._shut_down(), self._loop).result()
        finally:
            self._loop.call_soon_threadsafe(self._loop.stop)
            self._thread.join()
            self._loop.close()

    async def _shut_down(self) -> None:
        try:
            await self._stack.aclose()
        finally:
            await cancel_tasks(*asyncio.all_tasks() - {asyncio.current_task()})
            await self._loop.shutdown_asyncgens()


def _blocking(
    method: Callable[Concatenate[unibus.Room, P], Coroutine[Any, Any, T]],
) -> "Callable[Concatenate[Room, P], T]":
    @wraps(method)
    def call(room: "Room", /, *args: P.args, **kwargs: P.kwargs) -> T:
        return room.client.run(method(room.aio, *args, **kwargs))

    return call


class Room:
    """A room with blocking methods.

    Attributes:
        id: The room's permanent id.
        client: The client that opened it.
        aio: The asyncio room. Pass its coroutines to `Client.run`.
    """

    def __init__(self, client: Client, room: unibus.Room) -> None:
        self.id = room.id
        self.client = client
        self.aio = room

    def __repr__(self) -> str:
        return repr(self.aio)

    @property
    def name(self) -> str:
        """The room's current name."""
        return self.aio.name

    send = _blocking(unibus.Room.send)
    history = _blocking(unibus.Room.history)
    frame_messages = _blocking(unibus.Room.frame_messages)
    delete_message = _blocking(unibus.Room.delete_message)
    request = _blocking(unibus.Room.request)
    add = _blocking(unibus.Room.add)
    remove = _blocking(unibus.Room.remove)
    topic = _blocking(unibus.Room.topic)
    set_topic = _blocking(unibus.Room.set_topic)
    put_blob = _blocking(unibus.Room.put_blob)
    get_blob = _blocking(unibus.Room.get_blob)
    blob = _blocking(unibus.Room.blob)
    blobs = _blocking(unibus.Room.blobs)
    delete_blob = _blocking(unibus.Room.delete_blob)

    def queue(self, name: str, *, workers: Sequence[str] = ()) -> "Queue":
        """Open a queue group; see `unibus.Room.queue`."""
        return Queue(self.client, self.aio.queue(name, workers=workers))

    def messages(
        self, since: _facade.StartPosition = "now", *, timeout: float | None = None, **options: Any
    ) -> Generator[unibus.Message, None, None]:
        """Read messages in order.

        Args:
            since: "start", "now", a time, or the message or position to read after.
            timeout: Seconds to wait for each message. By default there is no limit.
            **options: See `unibus.Room.messages`.

        Yields:
            Decrypted and verified messages.

        Raises:
            TimeoutError: No message arrived in time.
        """
        messages = self.aio.messages(since, **options)
        lock = asyncio.Lock()  # after Ctrl-C, `close` must wait for the cancelled `read`

        async def read() -> unibus.Message | None:
            async with lock, asyncio.timeout(timeout):
                return await anext(messages, None)

        async def close() -> None:
            async with lock:
                await messages.aclose()

        try:
            while (message := self.client.run(read())) is not None:
                yield message
        finally:
            with suppress(InvalidInputError):  # the client is closed, or its own thread is collecting this generator
                self.client.run(close())


class Queue:
    """A queue group with blocking methods.

    Attributes:
        aio: The asyncio queue.
    """

    def __init__(self, client: Client, queue: unibus.queues.Queue) -> None:
        self._client = client
        self.aio = queue

    def work(
        self,
        handler: Callable[[unibus.Message], Any],
        *,
        concurrency: int = 1,
        stop: threading.Event | None = None,
        **options: Any,
    ) -> None:
        """Run jobs until Ctrl-C or `stop`.

        Args:
            handler: Called in a thread with each job's message, and returns the reply or None. A thread cannot be
                cancelled, so after a timeout or a lost lease it runs to its end, and its result is dropped.
            concurrency: The number of threads.
            stop: Once it is set, take no more jobs, and return when the running ones have ended.
            **options: See `unibus.queues.Queue.work`.
        """

        async def work(threads: ThreadPoolExecutor) -> None:
            async def call(message: unibus.Message) -> Any:
                return await asyncio.wrap_future(threads.submit(copy_context().run, handler, message))

            stopping = asyncio.Event()
            task = asyncio.create_task(self.aio.work(call, concurrency=concurrency, stop=stopping, **options))
            try:
                while stop is not None and not stop.is_set() and not task.done():
                    await asyncio.wait([task], timeout=_STOP_POLL_INTERVAL)
                if stop is not None:
                    stopping.set()
                await task
            finally:
                await cancel_tasks(task)

        with ThreadPoolExecutor(max(1, concurrency), "unibus job") as threads:
            self._client.run(work(threads))

    def jobs(self) -> list[unibus.queues.Job]:
        """List the jobs that are not done, in the room's order."""

        async def collect() -> list[unibus.queues.Job]:
            return [job async for job in self.aio.jobs()]

        return self._client.run(collect())

    def retry(self, *jobs: unibus.queues.Job) -> list[unibus.queues.Job]:
        """Give failed jobs a new set of attempts, and return those that were retried; see `Queue.retry`."""
        return self._client.run(self.aio.retry(*jobs))
