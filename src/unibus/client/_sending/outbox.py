"""Sends messages to one room: batches them into frames and retries each frame until it is acknowledged.

Only one frame is in flight, so messages are stored in the order they were queued. A retry sends the same bytes, which
the node deduplicates. Before its deduplication window ends, retries pause until a lookup shows that the frame is not
stored, because a second copy would look like a replay.

Messages are never sealed twice. Readers could not recognize the second frame as a copy, so a delayed first frame, or a
node that lied in the lookup, would deliver the messages twice.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import chain
from math import inf
from typing import Literal

from nats.aio.msg import Msg
from nats.errors import Error as NatsError
from nats.errors import MaxPayloadError

from unibus._errors import BrokerUnavailableError
from unibus._util.tasks import backoff_delays, cancel_tasks, check_loop
from unibus.client._http.session import CLOSED_MESSAGE
from unibus.client._nats.connection import BrokerConnection
from unibus.client._nats.manager import ConnectionManager
from unibus.client._sending.acks import is_pending_notice, read_ack, retry_delay
from unibus.client._sending.batching import (
    Batch,
    Batcher,
    CongestionWindow,
    PublishFuture,
    UnawaitedFailure,
    is_settled,
)
from unibus.client._sending.clock import PauseAwareClock
from unibus.client._sending.sealer import FrameSealer, SealFunction, unix_ms
from unibus.crypto.encoding import b64u
from unibus.crypto.frames import SealedFrame
from unibus.errors import ForbiddenError, RateLimitedError, TooLargeError, UnavailableError, UnibusError
from unibus.errors._remedies import Advice, Remedy
from unibus.model.subjects import room_messages

ACK_TIMEOUT = 3.0  # seconds before a frame is sent again
MAX_RETRY_DELAY = 1.0  # seconds between retries while nats-server cannot store
SEND_TIMEOUT = 60.0  # seconds before a frame fails
RETRY_WINDOW_MS = 300_000
"""Half of nats-server's deduplication window, to allow for clock skew."""
TIMEOUT_CHECK_INTERVAL = 0.1  # seconds
HIGH_WATER_BYTES = 8 * 2**20  # queue size above which `wait_writable` blocks

FrameFinder = Callable[[SealedFrame, int, int, int], Awaitable[int | Literal["absent", "unknown"]]]
"""Returns a frame's sequence, given `sealed_at_ms`, `absent_at_ms` and the sequence of the previous frame."""

log = logging.getLogger("unibus.client")


@dataclass(slots=True)
class Precondition:
    """What must hold on the bus for some messages to be published. `check` raises an error if it does not hold.

    One outbox calls `check` before the first of these messages, and again after each reconnect, timeout or rejection,
    because the bus may have been restored meanwhile.
    """

    check: Callable[[], Awaitable[None]]
    passed_after: int | None = None  # the number of the outbox's syncs when the check last passed


@dataclass(slots=True)
class _InFlight:
    """The frame that awaits its acknowledgement. Times are seconds on the outbox's clock, unless named otherwise."""

    frame: bytes
    batch: Batch
    sealed_at_ms: int  # wall clock, which keeps running while the machine is suspended
    absent_at_ms: int  # the frame was not stored by then, so the node remembers any copy for a window from then
    expires_at: float
    due: bool = True  # publish at the next opportunity
    sent_at: float | None = None  # None while no reply is expected
    retry_at: float = inf  # when the expected reply is overdue
    was_delayed: bool = False  # whether a slow link has explained an overdue reply since the latest attempt
    unrejected_attempts: int = 0  # publishes that were not rejected, and so may have been stored
    rejection: UnibusError | None = None  # why the node rejected the latest attempt
    backoff: Iterator[float] = field(default_factory=lambda: backoff_delays(initial=0.005, cap=MAX_RETRY_DELAY))

    @property
    def id(self) -> str:
        """The last token of the reply subject. It is taken from the frame's signature, so others cannot guess it."""
        return b64u(self.frame[-64:-40])


class Outbox:
    """The send queue of one room.

    Args:
        connections: Provides the NATS connection.
        room: The room id.
        user: The sender's public nkey.
        sealer: Encrypts and signs the frames.
        timeout: Seconds before an unacknowledged frame fails.
        clock: Returns Unix milliseconds.
        find_frame: Looks for a frame in the room. Without it, a frame fails after `RETRY_WINDOW_MS`.
    """

    def __init__(
        self,
        connections: ConnectionManager,
        room: str,
        user: str,
        sealer: FrameSealer,
        *,
        timeout: float = SEND_TIMEOUT,
        clock: Callable[[], int] = unix_ms,
        find_frame: FrameFinder | None = None,
    ) -> None:
        self._find_frame = find_frame
        self._clock = clock
        self._connections = connections
        self._timeout = timeout
        self._room = room
        self._subject = room_messages(room, user)
        self._sealer = sealer
        self._loop = asyncio.get_running_loop()
        self._timers = PauseAwareClock(self._loop)
        self._in_flight: _InFlight | None = None
        self._congestion = CongestionWindow()
        self._last_ack_at = -inf
        self._last_sequence = 0
        self._transient_error: UnibusError | None = None
        self._wake = asyncio.Event()
        self._progress = asyncio.Event()
        self._queue = Batcher(self._loop, self._progress.set)
        self._connection: BrokerConnection | None = None
        self._task: asyncio.Task[None] | None = None
        self._watcher: asyncio.Task[None] | None = None
        self._overdue_check: asyncio.Task[None] | None = None
        self._unavailable_backoff = backoff_delays(cap=MAX_RETRY_DELAY)
        self._needs_sync = False  # set after a timeout or a rejection
        self._sync_count = 0
        self._conditional: list[tuple[PublishFuture, Precondition]] = []
        self._unawaited_failure: UnawaitedFailure | None = None
        self._closed = False

    @property
    def busy(self) -> bool:
        """Whether any message is queued or in flight."""
        return bool(self._queue.size or self._in_flight)

    @property
    def is_full(self) -> bool:
        """Whether the queue is above its high-water mark."""
        return self._queue.size > HIGH_WATER_BYTES

    @property
    def transient_error(self) -> UnibusError | None:
        """Why the outbox cannot seal or publish at the moment, such as a wrong clock. It keeps trying."""
        return self._transient_error

    def enqueue(self, data: bytes) -> PublishFuture:
        """Queue one message; see `Room.send_nowait`."""
        if self._closed:
            raise BrokerUnavailableError(CLOSED_MESSAGE)
        if not self._queue.size:  # otherwise the timer is running already
            check_loop(self._loop)
            self._timers.call_later(TIMEOUT_CHECK_INTERVAL, self._check_timeouts)
        future = self._queue.add(data)
        self._start_sending()
        return future

    def enqueue_if(self, data: bytes, precondition: Precondition) -> PublishFuture:
        """Queue one message. If the precondition fails, so do all pending messages, which may share its frame."""
        future = self.enqueue(data)
        self._conditional.append((future, precondition))
        return future

    def _find_unchecked(self) -> Precondition | None:
        self._conditional = [(future, condition) for future, condition in self._conditional if not is_settled(future)]
        return next((it for _, it in self._conditional if it.passed_after != self._sync_count), None)

    def _start_sending(self) -> None:
        self._wake.set()
        if self._task is None:
            self._task = self._loop.create_task(self._run(), name=f"outbox {self._room}")
            self._task.add_done_callback(self._on_task_done)

    async def wait_writable(self) -> None:
        """Wait until the queue is below its high-water mark."""
        check_loop(self._loop)
        while self.is_full:
            self._progress.clear()
            await self._progress.wait()

    async def flush(self) -> None:
        """Wait until all queued messages are stored or have failed; see `Room.flush`."""
        check_loop(self._loop)
        while self.busy:
            self._progress.clear()
            await self._progress.wait()
        self.raise_pending_error()

    async def wait_for_unattended(self) -> None:
        """Wait for the messages that nobody is awaiting, unless their senders have given up on them."""
        while self._has_unattended():
            if self._task is None:
                self._start_sending()
            self._progress.clear()
            await self._progress.wait()

    def _has_unattended(self) -> bool:
        in_flight = self._in_flight.batch.groups if self._in_flight else ()
        return any(group.is_unattended for group in chain(in_flight, self._queue.groups))

    def raise_unnoticed_error(self) -> None:
        """Raise the error of a failed message, unless its sender has seen the error, or has withdrawn the message."""
        if self._unawaited_failure is not None and self._unawaited_failure.unnoticed:
            self.raise_pending_error()

    @property
    def needs_attention(self) -> bool:
        """Whether a bulk sender must wait for free space, or must learn of a failure."""
        return self.is_full or self._unawaited_failure is not None

    def raise_pending_error(self) -> None:
        """Raise the first failure of an unawaited message since the last call."""
        failure, self._unawaited_failure = self._unawaited_failure, None
        if failure is not None:
            raise failure.error

    async def close(self) -> None:
        """Stop sending and fail all pending messages. Idempotent."""
        self._closed = True
        await cancel_tasks(self._task, self._watcher, self._overdue_check)
        self._timers.stop()
        self.fail(BrokerUnavailableError(CLOSED_MESSAGE))
        failure = self._unawaited_failure
        if failure is not None and failure.unnoticed:
            message = "%d messages to room %s may not have been stored: %s"
            log.warning(message, failure.unnoticed, self._room, failure.error.message)
            failure.unnoticed = 0

    def _on_task_done(self, task: asyncio.Task[None]) -> None:
        if task.cancelled():  # also by the end of `asyncio.run`, after which a lazy client still sends
            self._task = None
            self._progress.set()
        elif (error := task.exception()) is not None:
            # A bug in this library must not leave senders waiting forever.
            self.fail(UnibusError(f"internal error while sending, please report it: {error!r}"))
            self._task = None

    async def _run(self) -> None:
        backoff = backoff_delays()
        while True:
            await self._wake.wait()
            self._wake.clear()
            try:
                await self._send_queued()
                self._transient_error = None
                backoff = backoff_delays()
            except UnibusError as error:
                # A `BrokerUnavailableError` comes from a wait that has already timed out.
                retry = isinstance(error, UnavailableError) and not isinstance(error, BrokerUnavailableError)
                self._transient_error = error if retry else None
                if self._transient_error is None:
                    self.fail(error)
                    continue
                await asyncio.sleep(next(backoff))
                self._wake.set()
            except NatsError, OSError:
                # The connection broke. The frame in flight is sent again on the next connection.
                self._wake.set()
                await asyncio.sleep(0)

    async def _send_queued(self) -> None:
        while self.busy:
            connection = await self._acquire_connection()
            needs_sync = self._needs_sync or connection is not self._connection
            # Removals and key changes may have been announced while disconnected. This is the last await before
            # sealing, so the key cannot become outdated in between.
            seal = await self._sealer.prepare(force_sync=needs_sync)
            if needs_sync:
                await self._attach(connection)
                continue
            if self._conditional and (precondition := self._find_unchecked()):
                await precondition.check()
                precondition.passed_after = self._sync_count
                continue
            in_flight = self._in_flight = self._in_flight or self._seal_next(seal)
            if in_flight is None or not in_flight.due:
                return
            # The logs were synced after this rejection. Had they shown the reason, `prepare` would have raised it.
            if isinstance(in_flight.rejection, ForbiddenError):
                raise self._error_for(in_flight)
            if self._clock() - in_flight.absent_at_ms > RETRY_WINDOW_MS:
                await self._look_up(in_flight)
                continue
            await self._publish(in_flight, connection)
            self._progress.set()  # a waiting sender refills the queue while the node stores this frame
            return

    async def _look_up(self, in_flight: _InFlight) -> None:
        """Finish a frame that the node may have stored and forgotten, or allow more retries if the frame is absent."""
        started_at_ms = self._clock()
        result: int | str = "unknown"
        if self._find_frame is not None:
            frame = SealedFrame(in_flight.frame, in_flight.batch.frame_id)
            try:
                with suppress(TimeoutError):
                    async with asyncio.timeout(in_flight.expires_at - self._timers.time()):
                        result = await self._find_frame(
                            frame, in_flight.sealed_at_ms, in_flight.absent_at_ms, self._last_sequence
                        )
            except BrokerUnavailableError as error:
                raise UnavailableError(error.message) from error  # a read's timeout must not end the send's retries
        if in_flight is not self._in_flight:
            return
        if isinstance(result, int):
            self._on_ack(in_flight, result, None)
        elif result == "absent":
            in_flight.absent_at_ms = started_at_ms
        else:
            self._finish(in_flight, self._error_for(in_flight))

    async def _acquire_connection(self) -> BrokerConnection:
        if self._connection is None or self._connection.closed.is_set():
            self._connections.start_if_writable(self._room)
            await self._sealer.require_writable()  # also fetches the room key while the connection opens
        return await self._connections.acquire(self._room)

    def _seal_next(self, seal: SealFunction) -> _InFlight | None:
        batch = self._queue.take(self._congestion.window)
        if batch is None:
            return None
        now_ms = self._clock()
        frame, batch.frame_id = seal(batch.messages, sent_at=now_ms)
        return _InFlight(frame, batch, now_ms, now_ms, self._timers.time() + self._timeout)

    def _timeout_error(self) -> BrokerUnavailableError:
        return BrokerUnavailableError(
            self._connections.diagnose(f"the message could not be sent within {self._timeout:g} s")
        )

    def _error_for(self, in_flight: _InFlight) -> UnibusError:
        """Return the error for a frame that is not retried. If the frame may be stored, the error says so."""
        error = in_flight.rejection
        if error is None:
            failure = "the message was not acknowledged but may be stored"
            if self._connections.is_slow:
                return BrokerUnavailableError(Advice(failure, Remedy.ALLOW_MORE_TIME))
            return BrokerUnavailableError(Advice(failure, Remedy.CHECK_BEFORE_RESENDING))
        if in_flight.unrejected_attempts > 0:
            return type(error)(f"{error.message} (an earlier attempt may have been stored)", **error.extra)
        return error

    async def _attach(self, connection: BrokerConnection) -> None:
        """Subscribe to acknowledgements on `connection`, and mark the frame in flight to be published again."""
        if connection is not self._connection:  # otherwise this is a retry after a timeout or a rejection
            await connection.nats.listen(f"{connection.inbox}.{self._room}.*", self._on_reply)
            self._connection = connection
            self._sealer.reset_session()
            if self._watcher is not None:
                self._watcher.cancel()
            self._watcher = self._loop.create_task(
                self._wake_on_disconnect(connection), name=f"outbox watch {self._room}"
            )
        self._needs_sync = False
        self._sync_count += 1
        if self._in_flight is not None:
            self._in_flight.due = True

    async def _wake_on_disconnect(self, connection: BrokerConnection) -> None:
        await connection.closed.wait()
        self._wake.set()

    async def _publish(self, in_flight: _InFlight, connection: BrokerConnection) -> None:
        in_flight.due = False
        in_flight.sent_at = self._timers.time()
        in_flight.retry_at = in_flight.sent_at + ACK_TIMEOUT
        in_flight.was_delayed = False
        in_flight.rejection = None
        in_flight.unrejected_attempts += 1
        reply = f"{connection.inbox}.{self._room}.{in_flight.id}"
        try:
            await connection.publish(self._subject, in_flight.frame, reply)
        except MaxPayloadError:
            size = len(in_flight.frame)
            limit = connection.nats.max_payload
            self._finish(
                in_flight,
                TooLargeError(
                    f"a frame of {size} bytes exceeds nats-server's max_payload of {limit} bytes; "
                    "send smaller messages, or ask the operator to raise it"
                ),
            )

    def _check_timeouts(self) -> None:
        now = self._timers.time()
        self._expire_queued(now)
        if self._in_flight is not None:
            self._expire_or_retry(self._in_flight, now)
        if self.busy:
            self._timers.call_later(TIMEOUT_CHECK_INTERVAL, self._check_timeouts)

    def _expire_queued(self, now: float) -> None:
        in_flight = self._in_flight
        # Queued messages do not expire while the node makes progress, however slowly.
        cutoff = now - self._timeout
        expired = self._queue.take_expired(now, cutoff if self._last_ack_at <= cutoff else -inf)
        if expired is not None:
            rejection = in_flight.rejection if in_flight else None
            self._settle(expired, self._transient_error or rejection or self._timeout_error())
            self._progress.set()

    def _expire_or_retry(self, in_flight: _InFlight, now: float) -> None:
        """Fail the frame after the send timeout, or publish it again if its acknowledgement is overdue."""
        if now >= in_flight.expires_at:
            self._finish(in_flight, self._error_for(in_flight))
        elif in_flight.sent_at is not None and now >= in_flight.retry_at:
            in_flight.retry_at = inf
            self._congestion.record_timeout()
            if self._overdue_check is not None:
                self._overdue_check.cancel()
            self._overdue_check = self._loop.create_task(
                self._retry_unless_delayed(in_flight), name=f"outbox probe {self._room}"
            )

    async def _retry_unless_delayed(self, in_flight: _InFlight) -> None:
        """Retry a frame whose acknowledgement is overdue, unless either is still under way on a slow link."""
        was_delayed = self._connection is not None and await self._connections.probe(self._connection)
        if in_flight is not self._in_flight or in_flight.sent_at is None or in_flight.retry_at < inf:
            return  # a reply has arrived, or the frame was published again
        if was_delayed and not in_flight.was_delayed:
            # The frame may have reached the node only now. After a second probe, the acknowledgement is lost.
            in_flight.was_delayed = True
            in_flight.retry_at = self._timers.time() + ACK_TIMEOUT
        else:
            in_flight.sent_at = None
            self._needs_sync = True
            self._wake.set()

    def _probe_and_retry(self) -> None:
        """Probe the connection, refresh the logs, and retry."""
        if self._connection is not None:
            self._connections.report_timeout(self._connection)
        self._needs_sync = True
        self._wake.set()

    def _retry(self) -> None:
        if self._in_flight is not None and self._in_flight.sent_at is None:
            self._in_flight.due = True
            self._wake.set()

    def _on_reply(self, msg: Msg) -> None:
        in_flight = self._in_flight
        if in_flight is None or msg.subject.rpartition(".")[2] != in_flight.id:
            return
        outcome = read_ack(msg.data, msg.headers)
        if outcome is None and is_pending_notice(msg.data):
            in_flight.retry_at = self._timers.time() + ACK_TIMEOUT  # a retry would only add to the node's load
            return
        sent_at, in_flight.sent_at = in_flight.sent_at, None
        if outcome is None:
            self._on_temporary_failure()
            return
        self._unavailable_backoff = backoff_delays(cap=MAX_RETRY_DELAY)
        if self._connection is not None:
            self._connection.record_reply()
        if isinstance(outcome, UnibusError):
            self._on_rejection(in_flight, outcome)
        else:
            self._on_ack(in_flight, outcome, sent_at)

    def _on_temporary_failure(self) -> None:
        # Usually a leader election, which ends sooner than the acknowledgement timeout.
        if not self._timers.is_scheduled(self._probe_and_retry):
            self._timers.call_later(next(self._unavailable_backoff), self._probe_and_retry)

    def _on_ack(self, in_flight: _InFlight, sequence: int, sent_at: float | None) -> None:
        self._last_ack_at = self._timers.time()
        self._last_sequence = sequence
        # After a retry, the round trip time is ambiguous.
        if sent_at is not None and in_flight.unrejected_attempts == 1:
            self._congestion.record_ack(len(in_flight.frame), self._last_ack_at - sent_at)
        self._finish(in_flight, sequence)

    def _on_rejection(self, in_flight: _InFlight, error: UnibusError) -> None:
        in_flight.unrejected_attempts -= 1
        in_flight.rejection = error
        if isinstance(error, RateLimitedError):
            # All of a user's rooms and processes share the limit; the backoff keeps them from retrying in step.
            self._timers.call_later(retry_delay(error) + next(in_flight.backoff), self._retry)
        elif isinstance(error, ForbiddenError):
            self._needs_sync = True  # the logs can say why: removed, revoked, demoted, or the room was archived
            self._wake.set()
        else:
            self._finish(in_flight, self._error_for(in_flight))
            if not isinstance(error, TooLargeError):
                self.fail(error)  # the cause applies to the queued messages too

    def _finish(self, in_flight: _InFlight, outcome: int | UnibusError) -> None:
        self._in_flight = None
        if isinstance(outcome, UnibusError):
            self._sealer.reset_session()  # readers would report the skipped counter as a missing frame
            in_flight.batch.is_in_doubt = in_flight.unrejected_attempts > 0
        self._settle(in_flight.batch, outcome)
        self._progress.set()
        if self._queue.size:
            self._wake.set()

    def fail(self, error: UnibusError) -> None:
        """Fail all queued and in-flight messages."""
        if self._in_flight is not None:
            self._finish(self._in_flight, error)
        for batch in self._queue.take_all():
            self._settle(batch, error)
        self._progress.set()

    def _settle(self, batch: Batch, outcome: int | UnibusError) -> None:
        if isinstance(outcome, UnibusError) and batch.has_unawaited:
            self._unawaited_failure = self._unawaited_failure or UnawaitedFailure(outcome)
            batch.add_to(self._unawaited_failure)
        batch.settle(outcome)
