"""Rooms of the blocking API."""

# ruff: noqa: SLF001 - the blocking classes share their thread

import asyncio
from collections.abc import Callable, Generator
from contextlib import suppress
from datetime import datetime
from functools import partial
from typing import Unpack

import unibus
from unibus._util.iterators import fail_after_interrupt, read_ahead
from unibus.client.messages import Payload, StartPosition
from unibus.client.room import encode_for, has_deletions, outbox_of
from unibus.errors import UnavailableError, VerificationError
from unibus.sync._loop_thread import ClosedError, LoopThread
from unibus.sync._messages import Message, _messages, _messages_by_handle, to_blocking_message
from unibus.sync._wrapping import _attribute, _blocking, _converted, _in_loop, _iterate, _Wrapper
lazy from unibus.sync._queues import Queue
lazy from unibus.sync._replies import Decision, Request, to_blocking_decision, to_blocking_request

_MAX_POSTED_MESSAGES = 512
_MAX_POSTED_BYTES = 16 * 1024  # in each of those messages
_READ_AHEAD_BYTES = 512 * 1024
_MESSAGE_OVERHEAD = 512  # bytes of memory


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


def _decision(room: Room, decision: unibus.Decision) -> Decision:
    return to_blocking_decision(room, decision)  # imported by the first question, and not with the class


class Room(_Wrapper[unibus.Room]):
    """A `unibus.Room` whose methods block.

    Attributes:
        client: The client that opened it.
    """

    def __init__(self, client: unibus.sync.Client, room: unibus.Room) -> None:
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
            yield to_blocking_request(self, request)
