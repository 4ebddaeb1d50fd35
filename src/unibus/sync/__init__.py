"""The blocking API, for scripts, web frameworks and notebooks.

The asyncio client runs in a background thread, so it stays connected between calls and can be shared by threads.
Members, arguments, results and errors are the same as for the asyncio classes with the same names. In addition,
iterators take a `timeout`: the seconds to wait for each item before `TimeoutError` closes the iterator. Callbacks other
than a queue's handler run in the background thread, so they must be quick and cannot use the client.

The messages in `OpenItems` are those of the asyncio API, so reply to such a message with
`room.send("ack", reply_to=message)`.
"""

# ruff: noqa: SLF001 - the classes of this module share their thread

import asyncio
import os
import sys
import threading
from collections.abc import AsyncGenerator, Callable, Coroutine, Generator, Sequence
from contextlib import AbstractAsyncContextManager, suppress
from dataclasses import dataclass, field, fields
from datetime import datetime
from functools import partial, wraps
from operator import attrgetter
from pathlib import Path
from types import TracebackType
from typing import Any, Concatenate, Self, TypedDict, Unpack, cast

import unibus
import unibus.client.lazy  # makes mypy infer the types of the connect functions before it checks this module
from unibus import admin, queues
from unibus._util.iterators import fail_after_interrupt, read_ahead
from unibus._util.tasks import cancel_tasks
from unibus.client._bots.handlers import call_in_thread
from unibus.client._logs.listing import InvalidRoomHandler
from unibus.client._queues.job import copy_message, message_values
from unibus.client.client import abort_sending, finish_sending, finish_sending_at_exit
from unibus.client.messages import Payload, SignalPayload, StartPosition
from unibus.client.room import encode_for, has_deletions, outbox_of
from unibus.client.spool.spool import spool_totals
from unibus.errors import InvalidInputError, UnavailableError, VerificationError
from unibus.model.api.damage import ProgressHandler
from unibus.sync._loop_thread import ClosedError, Executor, Finisher, LoopThread

__all__ = [
    "Admin",
    "Client",
    "Decision",
    "Devices",
    "IdempotentSender",
    "Job",
    "JobMessage",
    "LazyClient",
    "Message",
    "PublishFuture",
    "Queue",
    "Request",
    "Room",
    "Spool",
    "WorkOptions",
    "connect",
    "connect_lazily",
    "spool",
]

_STOP_POLL_INTERVAL = 0.05  # seconds
_MAX_POSTED_MESSAGES = 512
_MAX_POSTED_BYTES = 16 * 1024  # in each of those messages
_READ_AHEAD_BYTES = 512 * 1024
_MESSAGE_OVERHEAD = 512  # bytes of memory
_Run = Callable[[Coroutine[Any, Any, Any]], Any]


class _Wrapper[A]:
    def __init__(self, thread: LoopThread, aio: A) -> None:
        self._thread = thread
        self._aio = aio


def _blocking[A, **P, T](
    method: Callable[Concatenate[A, P], Coroutine[Any, Any, T]],
) -> Callable[Concatenate[_Wrapper[A], P], T]:
    return _converted(method, lambda _, result: result)


def _converted[A, **P, T, R](
    method: Callable[Concatenate[A, P], Coroutine[Any, Any, T]], convert: Callable[[Any, T], R]
) -> Callable[Concatenate[_Wrapper[A], P], R]:
    """Wrap a coroutine method. `convert` is called with the wrapper and the result."""

    @wraps(method)
    def call(self: _Wrapper[A], /, *args: P.args, **kwargs: P.kwargs) -> R:
        return convert(self, self._thread.run(method(self._aio, *args, **kwargs)))

    return call


def _in_loop[A, **P, T](method: Callable[Concatenate[A, P], T]) -> Callable[Concatenate[A, P], Coroutine[Any, Any, T]]:
    """Make a plain method run in the loop, which may otherwise change the state that it reads."""

    @wraps(method)
    async def call(self: A, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return method(self, *args, **kwargs)

    return call


class _Attribute:
    """Reads the asyncio object's attribute of the same name, in the loop if possible."""

    def __set_name__(self, _: type, name: str) -> None:
        self._read = attrgetter(name)

    def __get__(self, wrapper: _Wrapper[Any] | None, _: type) -> Any:
        if wrapper is None:
            return self
        if wrapper._thread.explain_refusal():
            return self._read(wrapper._aio)
        return wrapper._thread.run(_in_loop(self._read)(wrapper._aio))


_attribute: Callable[[], Any] = _Attribute


def _iterate[T](thread: LoopThread, items: AsyncGenerator[T], timeout: float | None) -> Generator[T]:
    lock = asyncio.Lock()  # after Ctrl-C, `close` must wait for the cancelled `read`

    async def read() -> T | None:
        async with lock, asyncio.timeout(timeout):
            return await anext(items, None)

    async def close() -> None:
        async with lock:
            await items.aclose()

    try:
        while (item := thread.run(read())) is not None:
            yield item
    finally:
        with suppress(InvalidInputError):  # the client is closed, or its own thread is collecting this generator
            thread.run(close())


_request_values = attrgetter(*(item.name for item in fields(unibus.Request)))


@dataclass(slots=True, unsafe_hash=True)
class Message(unibus.Message):
    """A `unibus.Message` whose methods block."""

    _run: _Run | None = field(default=None, repr=False, compare=False)

    def __reduce__(self) -> tuple[object, ...]:
        return Message, unibus.Message.__reduce__(self)[1]

    def reply(  # type: ignore[override]  # it blocks
        self, data: Payload, *, idempotency_key: str | None = None, **options: Unpack[unibus.SendOptions]
    ) -> unibus.Receipt:
        """Send a message to the same room, with `reply_to` set to this message; see `unibus.Message.reply`."""
        return self._call(unibus.Message.reply, data, idempotency_key=idempotency_key, **options)

    def delete(self, *, whole_frame: bool = False) -> int:  # type: ignore[override]  # it blocks
        """Delete this message and its attachment for everyone; see `unibus.Message.delete`."""
        return self._call(unibus.Message.delete, whole_frame=whole_frame)

    def _call[T](self, method: Callable[..., Coroutine[Any, Any, T]], *args: object, **kwargs: object) -> T:
        if self._run is None:
            raise InvalidInputError("a copied message has no connection: pass it to room.send or room.delete_message")
        return cast("T", self._run(method(self, *args, **kwargs)))


@dataclass(slots=True, eq=False)
class JobMessage(Message):
    """A `unibus.queues.JobMessage` whose methods block. Provisional."""

    _job: queues.JobMessage = field(kw_only=True, repr=False)

    def __reduce__(self) -> tuple[object, ...]:
        return to_blocking_job, (self._job, None)

    @property
    def attempt(self) -> int:
        """The attempt's number, from 1."""
        return self._job.attempt

    @property
    def job_id(self) -> str:
        """The id that `Queue.enqueue` returned for this job."""
        return self._job.job_id

    def progress(self, value: object) -> None:
        """Report how far the job is; see `unibus.queues.JobMessage.progress`."""
        return self._call(lambda _: self._job.progress(value))


@dataclass(frozen=True, slots=True)
class Request(unibus.Request):
    """A `unibus.Request` whose methods block."""

    _thread: LoopThread = field(repr=False, compare=False)

    def reply(self, data: SignalPayload) -> None:  # type: ignore[override]  # it blocks
        """Send a reply; see `unibus.Request.reply`."""
        self._thread.run(unibus.Request.reply(self, data))

    def decline(self, reason: str = "") -> None:  # type: ignore[override]  # it blocks
        """Decline the request; see `unibus.Request.decline`."""
        self._thread.run(unibus.Request.decline(self, reason))


@dataclass(frozen=True, slots=True)
class Job(queues.Job):
    """A `unibus.queues.Job` whose `message` and `reply` are messages of the blocking API. Provisional."""

    message: Message
    reply: Message | None = None


@dataclass(frozen=True, slots=True)
class Decision(unibus.Decision):
    """A `unibus.Decision` whose `reply` is a message of the blocking API."""

    reply: Message | None = None


class PublishFuture:
    """The pending result of `Room.send_nowait`."""

    _aio: unibus.PublishFuture  # set in the loop, before any later call runs there

    def __init__(self, thread: LoopThread) -> None:
        self._thread = thread

    def _enqueue(self, room: unibus.Room, message: bytes) -> None:
        with suppress(UnavailableError):  # the client has closed, so every later call fails
            self._aio = outbox_of(room).enqueue(message)

    def withdraw(self) -> bool:
        """Take the message out of the send queue, unless it has been published; see `unibus.PublishFuture.withdraw`."""
        return self._call(unibus.PublishFuture.withdraw)

    def is_in_doubt(self) -> bool:
        """Return whether the message has failed but may be stored; see `unibus.PublishFuture.is_in_doubt`."""
        return self._call(unibus.PublishFuture.is_in_doubt)

    def result(self) -> unibus.Receipt:
        """Wait until the message is stored. The result and the errors are the same as for `Room.send`."""

        async def wait() -> unibus.Receipt:
            return await self._get_queued()

        return self._thread.run(wait())

    def _call(self, method: Callable[[unibus.PublishFuture], bool]) -> bool:
        async def call() -> bool:
            return method(self._get_queued())

        return self._thread.run(call())

    def _get_queued(self) -> unibus.PublishFuture:
        if not hasattr(self, "_aio"):
            raise ClosedError("this client was closed before the message was queued")
        return self._aio


class IdempotentSender(_Wrapper[unibus.IdempotentSender]):
    """A `unibus.IdempotentSender` whose methods block. Provisional."""

    load = _blocking(unibus.IdempotentSender.load)
    find = _blocking(unibus.IdempotentSender.find)
    find_stored = _blocking(unibus.IdempotentSender.find_stored)
    send = _blocking(unibus.IdempotentSender.send)
    forget = _blocking(_in_loop(unibus.IdempotentSender.forget))


class WorkOptions(TypedDict, total=False):
    """The options that `Queue.work` passes on to `unibus.queues.Queue.work`."""

    ordered: bool
    attempts: int | None
    backoff: float
    lease: float
    handler_timeout: float | None
    since: StartPosition | None
    allow: Sequence[str] | None
    max_age: float | None
    include_replies: bool
    include_removed: bool
    on_ready: Callable[[], object]


def to_blocking_job(job: queues.JobMessage, run: _Run | None) -> JobMessage:
    """Copy a job's message. The copy's methods pass their coroutines to `run`. Internal."""
    return copy_message(job, JobMessage, _run=run, _job=job)


def _job(source: _Wrapper[Any], job: queues.Job) -> Job:
    reply = None if job.reply is None else _message(source, job.reply)
    return Job(_message(source, job.message), job.state, job.attempts, job.worker, job.error, reply, job.progress)


class Queue(_Wrapper[queues.Queue]):
    """A `unibus.queues.Queue` whose methods block. Provisional."""

    name: str = _attribute()

    submit = _converted(queues.Queue.submit, lambda queue, reply: None if reply is None else _message(queue, reply))
    enqueue = _blocking(queues.Queue.enqueue)
    job = _converted(queues.Queue.job, _job)
    cancel = _blocking(queues.Queue.cancel)
    purge = _blocking(queues.Queue.purge)
    set_workers = _blocking(queues.Queue.set_workers)

    def work(
        self,
        handler: Callable[[JobMessage], Payload | None],
        *,
        concurrency: int = 1,
        stop: threading.Event | None = None,
        **options: Unpack[WorkOptions],
    ) -> None:
        """Run jobs until Ctrl-C or `stop`.

        Args:
            handler: Called in a thread with each job's message, and returns the reply or None. A thread cannot be
                cancelled, so after a timeout, `cancel` or a lost lease the handler runs to its end, and its result is
                dropped. Until then its thread is busy. A worker without a free thread leaves jobs to the others.
            concurrency: The number of threads.
            stop: Once this event is set, take no more jobs, and return when the running jobs have ended.
            **options: See `unibus.queues.Queue.work`.
        """

        async def work(threads: Executor) -> None:
            async def call(job: queues.JobMessage) -> Payload | None:
                return await call_in_thread(threads, partial(handler, to_blocking_job(job, self._thread.run)))

            stopping = asyncio.Event()
            task = asyncio.create_task(self._aio.work(call, concurrency=concurrency, stop=stopping, **options))
            try:
                while stop is not None and not stop.is_set() and not task.done():
                    await asyncio.wait([task], timeout=_STOP_POLL_INTERVAL)
                if stop is not None:
                    stopping.set()
                await task
            finally:
                await cancel_tasks(task)

        with Executor(max(1, concurrency), "unibus job") as threads:
            self._thread.run(work(threads))

    @fail_after_interrupt
    def requests(self, *, timeout: float | None = None) -> Generator[Request]:
        """Receive requests. Each request goes to only one of the processes that call this method."""
        for request in _iterate(self._thread, self._aio.requests(), timeout):
            yield _request(self, request)

    @fail_after_interrupt
    def jobs(self, *, timeout: float | None = None) -> Generator[Job]:
        """List the jobs that are not done, in the room's order."""
        for job in _iterate(self._thread, self._aio.jobs(), timeout):
            yield _job(self, job)

    def retry(self, *jobs: Job | str) -> list[Job]:
        """Give failed jobs a new set of attempts, and return those that were retried."""
        return cast("list[Job]", self._thread.run(self._aio.retry(*jobs)))


def _message(source: _Wrapper[Any], message: unibus.Message) -> Message:
    return to_blocking_message(message, source._thread.run)


def to_blocking_message(message: unibus.Message, run: _Run) -> Message:
    """Copy a message. The copy's methods pass their coroutines to `run`. Internal."""
    values: list[Any] = [*message_values(message), run]
    return Message(*values)


def _messages(source: _Wrapper[Any], messages: list[unibus.Message]) -> list[Message]:
    return [_message(source, message) for message in messages]


def _messages_by_handle(source: _Wrapper[Any], messages: dict[str, unibus.Message]) -> dict[str, Message]:
    return {handle: _message(source, message) for handle, message in messages.items()}


def _decision(source: _Wrapper[Any], decision: unibus.Decision) -> Decision:
    reply = None if decision.reply is None else _message(source, decision.reply)
    return Decision(decision.id, decision.question, decision.status, decision.answer, reply)


def _request(source: _Wrapper[Any], request: unibus.Request) -> Request:
    values: list[Any] = [*_request_values(request), source._thread]
    return Request(*values)


class Room(_Wrapper[unibus.Room]):
    """A `unibus.Room` whose methods block.

    Attributes:
        client: The client that opened it.
    """

    def __init__(self, client: Client, room: unibus.Room) -> None:
        super().__init__(client._thread, room)
        self.client = client

    def __repr__(self) -> str:
        return repr(self._aio)

    id: str = _attribute()
    name: str = _attribute()
    is_direct: bool = _attribute()
    archived: bool = _attribute()
    role: unibus.RoomRole | None = _attribute()
    writable: bool = _attribute()
    history_policy: unibus.History = _attribute()
    epoch: int = _attribute()
    change_count: int = _attribute()
    retention: unibus.Retention = _attribute()
    members: dict[str, unibus.RoomRole] = _attribute()
    invited: dict[str, unibus.RoomRole] = _attribute()
    revoked_members: dict[str, datetime] = _attribute()
    hosts: dict[str, tuple[str, ...]] = _attribute()
    former_hosts: dict[str, tuple[str, ...]] = _attribute()
    signals_dropped: int = _attribute()

    may_read = _blocking(_in_loop(unibus.Room.may_read))
    may_write = _blocking(_in_loop(unibus.Room.may_write))
    history_allows = _blocking(_in_loop(unibus.Room.history_allows))
    idempotent_sender = _converted(
        _in_loop(unibus.Room.idempotent_sender), lambda room, sender: IdempotentSender(room._thread, sender)
    )
    queue = _converted(_in_loop(unibus.Room.queue), lambda room, queue: Queue(room._thread, queue))
    queues = _blocking(unibus.Room.queues)
    history = _converted(unibus.Room.history, _messages)
    latest = _converted(unibus.Room.latest, _messages_by_handle)
    frame_messages = _converted(unibus.Room.frame_messages, _messages)
    send = _blocking(unibus.Room.send)
    flush = _blocking(unibus.Room.flush)
    delete_message = _blocking(unibus.Room.delete_message)
    ask = _converted(unibus.Room.ask, _decision)
    ask_text = _blocking(unibus.Room.ask_text)
    send_question = _blocking(unibus.Room.send_question)
    wait_for_decision = _converted(unibus.Room.wait_for_decision, _decision)
    open_items = _blocking(unibus.Room.open_items)
    signal = _blocking(unibus.Room.signal)
    request = _blocking(unibus.Room.request)
    listen = _blocking(unibus.Room.listen)
    changes = _blocking(unibus.Room.changes)
    add = _blocking(unibus.Room.add)
    remove = _blocking(unibus.Room.remove)
    rotate = _blocking(unibus.Room.rotate)
    leave = _blocking(unibus.Room.leave)
    set_role = _blocking(unibus.Room.set_role)
    topic = _blocking(unibus.Room.topic)
    set_topic = _blocking(unibus.Room.set_topic)
    set_retention = _blocking(unibus.Room.set_retention)
    archive = _blocking(unibus.Room.archive)
    put_blob = _blocking(unibus.Room.put_blob)
    get_blob = _blocking(unibus.Room.get_blob)
    blobs = _blocking(unibus.Room.blobs)
    blob = _blocking(unibus.Room.blob)
    delete_blob = _blocking(unibus.Room.delete_blob)

    def send_nowait(self, data: Payload, **options: Unpack[unibus.SendOptions]) -> PublishFuture:
        """Queue a message without waiting for the bus; see `unibus.Room.send_nowait`."""
        message = encode_for(self._aio, data, options)
        future = PublishFuture(self._thread)
        self._thread.post(partial(future._enqueue, self._aio, message))
        if len(message) > _MAX_POSTED_BYTES or self._thread.posted_count >= _MAX_POSTED_MESSAGES:
            self._thread.run(asyncio.sleep(0))  # the send queue, which `wait_writable` watches, must not fall behind
        return future

    def wait_writable(self) -> None:
        """Wait until the send queue has free space; see `unibus.Room.wait_writable`."""
        if outbox_of(self._aio).needs_attention or self._thread.explain_refusal():
            self._thread.run(self._aio.wait_writable())

    @fail_after_interrupt
    def messages(
        self,
        since: StartPosition = "now",
        *,
        follow: bool = True,
        durable: str | None = None,
        limit: int | None = None,
        on_rejected: Callable[[unibus.RejectedFrame], None] | None = None,
        on_rollback: Callable[[VerificationError], None] | None = None,
        timeout: float | None = None,
    ) -> Generator[Message]:
        """Read messages in order, each exactly once, resuming automatically after reconnects.

            for message in room.messages("start", follow=False):
                print(message.handle, message.text)

        `timeout` is the seconds to wait for each message. The other arguments and the errors are the same as for
        `unibus.Room.messages`.
        """
        messages = self._aio.messages(
            since, follow=follow, durable=durable, limit=limit, on_rejected=on_rejected, on_rollback=on_rollback
        )
        run = self._thread.run
        if durable is not None:  # the cursor records a message when the next one is requested
            for message in _iterate(self._thread, messages, timeout):
                yield to_blocking_message(message, run)
            return
        batches = read_ahead(messages, lambda message: message.footprint + _MESSAGE_OVERHEAD, _READ_AHEAD_BYTES)
        for batch in _iterate(self._thread, batches, timeout):
            for message in batch:
                if not (has_deletions(self._aio) and message.deleted):  # a slow caller can be far behind
                    yield to_blocking_message(message, run)

    @fail_after_interrupt
    def batches(
        self,
        since: StartPosition = "now",
        *,
        follow: bool = True,
        durable: str | None = None,
        max_messages: int = 1000,
        limit: int | None = None,
        on_rejected: Callable[[unibus.RejectedFrame], None] | None = None,
        on_rollback: Callable[[VerificationError], None] | None = None,
        timeout: float | None = None,
    ) -> Generator[list[Message]]:
        """Read messages in order, in lists that suit one transaction or one request.

            for batch in room.batches("start", durable="archiver"):
                save([message.data for message in batch])

        `timeout` is the seconds to wait for each batch. The other arguments and the errors are the same as for
        `unibus.Room.batches`.
        """
        batches = self._aio.batches(
            since,
            follow=follow,
            durable=durable,
            max_messages=max_messages,
            limit=limit,
            on_rejected=on_rejected,
            on_rollback=on_rollback,
        )
        for batch in _iterate(self._thread, batches, timeout):
            yield _messages(self, batch)

    @fail_after_interrupt
    def signals(
        self,
        *,
        on_rejected: Callable[[unibus.RejectedFrame], None] | None = None,
        on_rollback: Callable[[VerificationError], None] | None = None,
        timeout: float | None = None,
    ) -> Generator[unibus.Signal]:
        """Receive other members' signals; see `unibus.Room.signals`."""
        return _iterate(self._thread, self._aio.signals(on_rejected=on_rejected, on_rollback=on_rollback), timeout)

    @fail_after_interrupt
    def requests(
        self, *, on_rejected: Callable[[unibus.RejectedFrame], None] | None = None, timeout: float | None = None
    ) -> Generator[Request]:
        """Receive requests to this identity; see `unibus.Room.requests`."""
        for request in _iterate(self._thread, self._aio.requests(on_rejected=on_rejected), timeout):
            yield _request(self, request)


class Admin(_Wrapper[admin.Admin]):
    """A `unibus.admin.Admin` whose methods block. Provisional."""

    directory: admin.DirectorySnapshot = _attribute()

    add_user = _blocking(admin.Admin.add_user)
    revoke_user = _blocking(admin.Admin.revoke_user)
    set_role = _blocking(admin.Admin.set_role)
    invite_user = _blocking(admin.Admin.invite_user)
    invites = _blocking(admin.Admin.invites)
    wait_for_join = _blocking(admin.Admin.wait_for_join)
    withdraw_invite = _blocking(admin.Admin.withdraw_invite)
    audit_log = _blocking(admin.Admin.audit_log)
    connections = _blocking(admin.Admin.connections)
    room_usage = _blocking(admin.Admin.room_usage)
    verify_storage = _blocking(admin.Admin.verify_storage)
    purge_room = _blocking(admin.Admin.purge_room)
    health = _blocking(admin.Admin.health)
    set_replicas = _blocking(admin.Admin.set_replicas)
    remove_node = _blocking(admin.Admin.remove_node)

    def backup(
        self,
        path: str | Path,
        *,
        progress: ProgressHandler = lambda *_: None,
        allow_message_loss: bool = False,
        check: Callable[[Path], None] | None = None,
    ) -> int:
        """Download and sign a backup of the whole bus; see `unibus.admin.Admin.backup`."""
        run_check = None if check is None else lambda file: asyncio.to_thread(check, file)
        backup = self._aio.backup(path, progress=progress, allow_message_loss=allow_message_loss, check=run_check)
        return self._thread.run(backup)


class Devices(_Wrapper[admin.Devices]):
    """A `unibus.admin.Devices` whose methods block. Provisional."""

    current: unibus.Device = _attribute()
    recovery_key: unibus.Device | None = _attribute()
    unconfirmed: Sequence[unibus.Device] = _attribute()

    plan_revocation = _blocking(_in_loop(admin.Devices.plan_revocation))
    suspect_recovery_key = _blocking(_in_loop(admin.Devices.suspect_recovery_key))
    is_locked = _blocking(_in_loop(admin.Devices.is_locked))
    is_recovery_code = _blocking(_in_loop(admin.Devices.is_recovery_code))
    list = _blocking(admin.Devices.list)
    confirm = _blocking(admin.Devices.confirm)
    declare_server = _blocking(admin.Devices.declare_server)
    add = _blocking(admin.Devices.add)
    invite = _blocking(admin.Devices.invite)
    wait_for_request = _blocking(admin.Devices.wait_for_request)
    approve = _blocking(admin.Devices.approve)
    revoke = _blocking(admin.Devices.revoke)
    review = _blocking(admin.Devices.review)
    set_recovery_code = _blocking(admin.Devices.set_recovery_code)
    lock = _blocking(admin.Devices.lock)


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
        self.admin = Admin(thread, client.admin)
        self.devices = Devices(thread, client.devices)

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


class Spool(_Wrapper[unibus.Spool]):
    """A `unibus.Spool` whose methods block. Create it with `spool`, and again after a fork. Provisional."""

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        try:
            if not self._thread.closed:  # closing the thread would limit the wait, and hide its errors
                self._thread.run(self._thread.stack.__aexit__(kind, error, traceback))
        finally:
            self._thread.close()

    stall_reason: str | None = _attribute()

    send = _blocking(unibus.Spool.send)

    def count_waiting(self) -> int:
        """Count the messages in the file; see `unibus.Spool.count_waiting`."""
        final_count = spool_totals(self._aio).waiting
        return self._thread.run(self._aio.count_waiting()) if final_count is None else final_count

    def close(self) -> None:
        """Wait for the saved messages and close the file, as the end of a `with` block does. Idempotent."""
        self.__exit__(None, None, None)


def _open_in_thread[A, T](context: AbstractAsyncContextManager[A], wrap: Callable[[LoopThread, A], T]) -> T:
    thread = LoopThread()
    try:
        return wrap(thread, thread.run(thread.stack.enter_async_context(context)))
    except BaseException:
        thread.close()
        raise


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


def _spool_opener[**P](open_spool: Callable[P, AbstractAsyncContextManager[unibus.Spool]]) -> Callable[P, Spool]:
    def spool(*args: P.args, **kwargs: P.kwargs) -> Spool:
        """Open a spool and return a `Spool`. Provisional.

            with unibus.sync.spool("fleet", "fleet.spool") as spool:
                spool.send({"free_gb": 58})

        The arguments and errors are the same as for `unibus.spool`.
        """
        return _open_in_thread(open_spool(*args, **kwargs), Spool)

    return wraps(open_spool, assigned=())(spool)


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
spool = _spool_opener(unibus.spool)
"""Open a spool and return a `Spool`. Provisional.

    with unibus.sync.spool("fleet", "fleet.spool") as spool:
        spool.send({"free_gb": 58})

The arguments and errors are the same as for `unibus.spool`.
"""
