"""Sends, verifies and dispatches a room's signals, requests and replies.

Signals use the same keys, signatures and rules as messages, but are bound to their recipient, and only that recipient
can decrypt a direct signal. Because they have no history, a signal must also be recent, and its sender must have write
access now.
"""

import asyncio
import contextlib
import logging
import time
from collections.abc import Awaitable, Callable, Generator
from contextlib import AbstractContextManager, contextmanager
from typing import TypeVar

from nats.aio.msg import Msg
from nats.errors import Error as NatsError

from unibus.client._backoff import PASSING
from unibus.client._context import ClientContext
from unibus.client._http.exchange import ENDED
from unibus.client._logs.room_log import RoomLog
from unibus.client._nats.connection import Connection, came
from unibus.client._reading.decryptor import REFUSED, Opener, check_publisher
from unibus.client._sending.sealer import Seal, Sealer
from unibus.client._signals.dropping_queue import Newest
from unibus.client._signals.requests import Book, Request
from unibus.client._signals.rules import (
    DECLINED,
    QUESTION,
    Directed,
    EphemeralMessage,
    addressee,
    check_addressee,
    check_fresh,
    check_size,
    read_directed,
    read_signal,
)
from unibus.client._signals.subscriptions import SignalSubscriptions
from unibus.client.messages import RejectedFrame, from_unix_ms, log_refusal
from unibus.crypto.frames import Content, Envelope, read_envelope, signal_purpose
from unibus.errors import (
    BrokerUnavailableError,
    ForbiddenError,
    FrameInvalidError,
    InvalidInputError,
    NotFoundError,
    ReplyTimeoutError,
    UnibusError,
    VerificationError,
)
from unibus.model.subjects import ALL, room_signals
from unibus.tasks import end_tasks

SEND_SECONDS = 5
WAITING = 256  # per listener
Report = Callable[[RejectedFrame], None]
T = TypeVar("T", EphemeralMessage, Request)

log = logging.getLogger("unibus.client")


class Signals:
    """The signals of one room for one identity."""

    def __init__(self, context: ClientContext, room: RoomLog) -> None:
        self._context = context
        self._room = room
        self.sealer = Sealer(context, room)
        self._opener = Opener(context, room.id)
        self._book = Book()
        self._hearing = SignalSubscriptions(context, room, self._book.absent, self.end)
        self._signals: dict[Newest[EphemeralMessage], Report] = {}
        self._questions: dict[Newest[Request], Report] = {}
        self._sent_on: Connection | None = None
        self._dropped = 0
        self._task: asyncio.Task[None] | None = None

    @property
    def in_use(self) -> bool:
        """Whether there is a listener for signals or requests."""
        return bool(self._signals or self._questions)

    @property
    def answers(self) -> bool:
        """Whether there is a listener for requests."""
        return bool(self._questions)

    @property
    def dropped(self) -> int:
        """The number of signals and requests dropped because a queue was full."""
        return self._dropped + self._hearing.inbox.dropped + sum(queue.dropped for queue in self._listeners)

    async def signal(self, data: bytes) -> None:
        """Implement `Room.signal`."""
        await self._send(ALL, (check_size(data),))

    async def ask(self, find: Callable[[], Awaitable[str]], handle: str, data: bytes, timeout: float) -> bytes:
        """Implement `Room.request`. `resolve_target` returns the recipient's public nkey."""
        check_size(data)
        try:
            async with asyncio.timeout(timeout):
                target = await find()
                if target == self._context.user:
                    raise InvalidInputError("cannot send a request to yourself")
                if not self._room.state.may_write(target, self._context.directory):
                    raise ForbiddenError(f"{handle} cannot reply without write access to this room")
                with self._hearing.needed(), self._book.asking(target, handle) as asked:
                    await self.listen(write=True)
                    reply = f"{self._hearing.replies}.{asked.token}"
                    await self._send(target, Directed(QUESTION, asked.id, data), reply)
                    return await asked.answer
        except TimeoutError as error:
            raise ReplyTimeoutError(f"{handle} did not reply within {timeout:g} s") from error

    async def listen(self, *, write: bool) -> None:
        """Wait until the subscriptions are active. With `write`, require a connection that may also publish."""
        if write:
            await self.sealer.ready(False)
        elif not self._context.may_hear(self._room.id):
            await self._room.catch_up()  # we may just have been added again, so sync before failing
        with self._hearing.needed():
            while not await self._hearing.on(await self._context.link.connection(self._room.id, write=write)):
                continue
        if self._task is None or self._task.done():
            self._task = asyncio.create_task(self._handle_all(), name=f"signal dispatch {self._room.id}")
            self._task.add_done_callback(self._stopped)

    def hearing(self, report: Report) -> AbstractContextManager[Newest[EphemeralMessage]]:
        """Register a queue for broadcast signals for the duration of the block."""
        return self._listening(self._signals, report)

    def answering(self, report: Report) -> AbstractContextManager[Newest[Request]]:
        """Register a queue for incoming requests for the duration of the block."""
        return self._listening(self._questions, report)

    def end(self, error: UnibusError) -> None:
        """Fail all listeners and pending requests with `error`."""
        self.sealer.mark_stale()
        for queue in self._listeners:
            queue.end(error)
        self._book.fail(error)

    async def close(self) -> None:
        """Unsubscribe and fail all listeners. Idempotent."""
        await self._hearing.close()
        await end_tasks(self._task)
        self.end(BrokerUnavailableError(ENDED))

    def _stopped(self, task: "asyncio.Task[None]") -> None:
        if not task.cancelled() and (error := task.exception()) is not None:
            # A bug here or in an `on_rejected` callback must not leave listeners waiting forever.
            self.end(UnibusError(f"unexpected error while receiving signals: {error!r}"))

    @property
    def _listeners(self) -> list[Newest[EphemeralMessage] | Newest[Request]]:
        return [*self._signals, *self._questions]

    @contextmanager
    def _listening(self, listeners: dict[Newest[T], Report], report: Report) -> Generator[Newest[T], None, None]:
        queue: Newest[T] = Newest(WAITING)
        listeners[queue] = report
        try:
            with self._hearing.needed():
                yield queue
        finally:
            del listeners[queue]
            self._dropped += queue.dropped

    async def _send(self, to: str, parts: tuple[bytes, ...], reply: str = "") -> None:
        try:
            async with asyncio.timeout(SEND_SECONDS):
                connection, seal = await self._ready()
                subject = room_signals(self._room.id, self._context.user, to)
                reader = None if to == ALL else self._context.directory.users[to].sealing
                await connection.nats.publish(subject, seal(parts, signal_purpose(to), reader=reader), reply)
                await connection.wait_writable(SEND_SECONDS)
        except (NatsError, OSError, TimeoutError) as error:
            raise BrokerUnavailableError(f"the signal could not be sent within {SEND_SECONDS:g} s") from error

    async def _ready(self) -> tuple[Connection, Seal]:
        connection = self._context.link.up(self._room.id)
        if connection is None:
            await self.sealer.ready(False)  # check write access before connecting
            connection = await self._context.link.connection(self._room.id)
        # Removals and key changes may have been announced while disconnected.
        seal = await self.sealer.ready(connection is not self._sent_on)
        self._sent_on = connection
        return connection, seal

    async def _answer(self, to: str, said: Directed) -> None:
        """Send a reply, or drop it on a transient error: the requester times out, and the responder keeps serving."""
        try:
            await self._send(to, said)
        except UnibusError as error:
            if error.status not in PASSING:
                raise
            log.warning("a reply in room %s was not sent: %s", self._room.id, error.message)

    async def _handle_all(self) -> None:
        while True:
            msg = await self._hearing.inbox.get()
            try:
                await self._handle(msg)
            except (VerificationError, NotFoundError) as error:
                self.end(error)  # the server's logs are invalid, or we are no longer a member
            except UnibusError as error:
                self._report(None, error)  # the key or logs are unavailable, so the signal is dropped

    async def _handle(self, msg: Msg) -> None:
        to = addressee(msg.subject)
        if to == ALL and not self._signals:
            return
        sender = None
        try:
            envelope = read_envelope(msg.data)
            sender = envelope.sender
            if sender == self._context.user:
                return
            check_publisher(msg.subject, room_signals(self._room.id, sender, to))
            check_addressee(to, self._context.user)
            content = await self._opener.unseal(msg.data, envelope, signal_purpose(to), came(msg), alone=to != ALL)
        except REFUSED as error:
            self._report(sender, error)
            return
        if content is None:
            return
        await self._opener.catch_up(content, came(msg))
        try:
            declined = self._take(envelope, content, to)
        except VerificationError as error:
            self._report(sender, error)
            return
        if declined is not None:
            with contextlib.suppress(ForbiddenError):  # the requester will time out
                await self._answer(sender, declined)

    def _take(self, envelope: Envelope, content: Content, to: str) -> Directed | None:
        """Validate and dispatch a signal. For a request without a listener, return the reply that declines it."""
        room, sender = self._room, envelope.sender
        handle = self._context.directory.handle_of(sender)
        check_fresh(content, time.time(), handle)
        if not room.state.may_write(sender, self._context.directory):
            raise FrameInvalidError(f"{handle} may not write in this room now")
        self._opener.accept(envelope, content)
        sent_at = from_unix_ms(content.sent_at)
        if to == ALL:
            signal = EphemeralMessage(room.id, sender, handle, read_signal(content), sent_at)
            for heard in self._signals:
                heard.put(signal)
            return None
        said = read_directed(content)
        if said.kind != QUESTION:
            self._book.answered(sender, said)
            return None
        question = Request(room.id, sender, handle, said.data, sent_at, said.id, self._answer)
        for asked in self._questions:
            asked.put(question)
        return None if self._questions else Directed(DECLINED, said.id, b"no request handler is running")

    def _report(self, sender: str | None, error: UnibusError) -> None:
        refusal = RejectedFrame(self._room.id, 0, sender, error)
        for report in {*self._signals.values(), *self._questions.values()} or {log_refusal}:
            report(refusal)
