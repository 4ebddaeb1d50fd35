"""Sends messages to one room: batches them into frames and retries each frame until it is acknowledged.

Only one frame is in flight, so messages are stored in the order they were queued. A retry sends the same bytes, which
the server deduplicates. Retries stop before its deduplication window ends: a second copy would look like a replay.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass, field
from math import inf

from nats.aio.msg import Msg
from nats.errors import Error as NatsError
from nats.errors import MaxPayloadError

from unibus.client._backoff import PASSING, delays
from unibus.client._http.exchange import ENDED
from unibus.client._nats.connection import Connection
from unibus.client._nats.manager import ConnectionManager
from unibus.client._sending.acks import read_ack, retry_delay
from unibus.client._sending.batching import Batch, Batcher, PublishFuture
from unibus.client._sending.clock import PauseAwareClock
from unibus.client._sending.congestion import CongestionWindow
from unibus.client._sending.sealer import Seal, unix_ms
from unibus.crypto.encoding import b64u
from unibus.errors import BrokerUnavailableError, ForbiddenError, RateLimitedError, TooLargeError, UnibusError
from unibus.model.subjects import room_messages
from unibus.tasks import end_tasks

ACK_SECONDS = 3.0  # seconds before a frame is sent again
UNREADY_CAP = 1.0  # seconds between retries while the broker cannot store
DEADLINE = 60.0  # seconds before a frame fails
REMEMBERED = 300_000
"""Half of the broker's deduplication window, to allow for clock skew."""
TIMEOUT_CHECK_INTERVAL = 0.1  # seconds
HIGH_WATER = 8 * 2**20  # queue size above which `wait_writable` blocks

log = logging.getLogger("unibus.client")


@dataclass(slots=True)
class _InFlight:
    """The frame that awaits its acknowledgement. Times are seconds on the outbox's clock, unless named otherwise."""

    frame: bytes
    batch: Batch
    sealed_at_ms: int  # wall clock, which keeps running while the machine is suspended
    expires_at: float
    due: bool = True  # publish at the next opportunity
    sent_at: float | None = None  # None while no reply is expected
    open_attempts: int = 0  # publishes that were not rejected, and so may have been stored
    rejection: UnibusError | None = None  # of the latest attempt
    backoff: Iterator[float] = field(default_factory=lambda: delays(first=0.005, cap=UNREADY_CAP))

    @property
    def id(self) -> str:
        """Part of the frame's signature, so others cannot guess it."""
        return b64u(self.frame[-64:-40])


class Outbox:
    """The send queue of one room.

    Args:
        connections: Provides the NATS connection.
        room: The room id.
        user: The sender's public nkey.
        prepare: Returns the function that seals frames, or raises if sending is not allowed. Its argument requests a
            log sync, which is needed after a reconnect or a timeout.
        reset_session: Starts a new sender session.
        timeout: Seconds before an unacknowledged frame fails.
        clock: Returns Unix milliseconds.
    """

    def __init__(
        self,
        link: ConnectionManager,
        room: str,
        user: str,
        prepare: Callable[[bool], Awaitable[Seal]],
        abandon: Callable[[], None],
        *,
        deadline: float = DEADLINE,
        clock: Callable[[], int] = unix_ms,
    ) -> None:
        self._clock = clock
        self._link = link
        self._deadline = deadline
        self._room = room
        self._subject = room_messages(room, user)
        self._prepare = prepare
        self._abandon = abandon
        self._loop = asyncio.get_running_loop()
        self._awake = PauseAwareClock(self._loop)
        self._waiting = Batcher(self._loop)
        self._in_flight: _InFlight | None = None
        self._pace = CongestionWindow()
        self._answered = -inf
        self._hindrance: UnibusError | None = None
        self._wake = asyncio.Event()
        self._progress = asyncio.Event()
        self._connection: Connection | None = None
        self._task: asyncio.Task[None] | None = None
        self._watch: asyncio.Task[None] | None = None
        self._unready = delays(cap=UNREADY_CAP)
        self._doubt = False
        self._failure: UnibusError | None = None
        self._closed = False

    @property
    def busy(self) -> bool:
        """Whether any message is queued or in flight."""
        return bool(self._waiting.size or self._in_flight)

    def post(self, data: bytes) -> PublishFuture:
        """Queue one message; see `Room.send_nowait`."""
        if self._closed:
            raise BrokerUnavailableError(ENDED)
        if not self._waiting.size:  # otherwise the timer is running already
            self._awake.later(TIMEOUT_CHECK_INTERVAL, self._check_timeouts)
        sent = self._waiting.add(data)
        self._wake.set()
        if self._task is None:
            self._task = self._loop.create_task(self._run(), name=f"outbox {self._room}")
            self._task.add_done_callback(self._ended)
        return sent

    async def room_to_post(self) -> None:
        """Wait until the queue is below its high-water mark."""
        while self._waiting.size > HIGH_WATER:
            self._progress.clear()
            await self._progress.wait()

    async def drain(self) -> None:
        """Wait until all queued messages are stored or have failed; see `Room.flush`."""
        while self.busy:
            self._progress.clear()
            await self._progress.wait()
        self.check()

    def check(self) -> None:
        """Raise the first failure of an unawaited message since the last call."""
        failure, self._failure = self._failure, None
        if failure is not None:
            raise failure

    async def close(self) -> None:
        """Stop sending and fail all pending messages. Idempotent."""
        first, self._closed = not self._closed, True
        await end_tasks(self._task, self._watch)
        self._awake.stop()
        self.fail(BrokerUnavailableError(ENDED))
        if first and self._failure is not None:  # otherwise a missing flush would lose messages silently
            log.warning("messages to room %s may not have been stored: %s", self._room, self._failure.message)

    def _ended(self, task: "asyncio.Task[None]") -> None:
        if not task.cancelled() and (error := task.exception()) is not None:
            # A bug in this library must not leave senders waiting forever.
            self.fail(UnibusError(f"unexpected error while sending: {error!r}"))
            self._task = None

    async def _run(self) -> None:
        pauses = delays()
        while True:
            await self._wake.wait()
            self._wake.clear()
            try:
                await self._send_waiting()
                self._hindrance, pauses = None, delays()
            except UnibusError as error:
                self._hindrance = error if may_pass(error) else None
                if self._hindrance is None:
                    self.fail(error)
                    continue
                await asyncio.sleep(next(pauses))
                self._wake.set()
            except (NatsError, OSError):
                # The connection broke. The frame in flight is sent again on the next one.
                self._wake.set()
                await asyncio.sleep(0)

    async def _send_waiting(self) -> None:
        while self.busy:
            if self._connection is None or self._connection.gone.is_set():
                await self._prepare(False)  # check write access before connecting
            connection = await self._link.connection(self._room)
            doubt = self._doubt or connection is not self._connection
            # Removals and key changes may have been announced while disconnected. This is the last await before
            # sealing, so the key cannot become outdated in between.
            seal = await self._prepare(doubt)
            if doubt:
                await self._begin(connection)
                continue
            flight = self._in_flight = self._in_flight or self._seal_next(seal)
            if flight is None or not flight.due:
                return
            if isinstance(flight.rejection, ForbiddenError):  # and the refreshed logs gave no better reason
                raise self._error_for(flight)
            if self._clock() - flight.sealed_at_ms > REMEMBERED:
                self._finish(flight, self._error_for(flight))
                continue
            await self._publish(flight, connection)
            return

    def _seal_next(self, seal: Seal) -> _InFlight | None:
        batch = self._waiting.take(self._pace.window)
        if batch is None:
            return None
        now_ms = self._clock()
        return _InFlight(seal(batch.messages, sent_at=now_ms), batch, now_ms, self._awake.time() + self._deadline)

    def _not_stored(self) -> BrokerUnavailableError:
        return BrokerUnavailableError(
            f"the message could not be sent within {self._deadline:g} s; run `unibus health` to check the node"
        )

    @staticmethod
    def _error_for(flight: _InFlight) -> UnibusError:
        """Return the error for a frame that is not retried. It must not hide that the frame may be stored."""
        error = flight.rejection
        if error is None:
            return BrokerUnavailableError(
                "the message was not acknowledged but may be stored; run `unibus health`, "
                "and check the room before sending it again"
            )
        if flight.open_attempts > 0:
            return type(error)(f"{error.message} (an earlier attempt may have been stored)", **error.extra)
        return error

    async def _begin(self, connection: Connection) -> None:
        if connection is not self._connection:  # otherwise this is a retry after a timeout
            await connection.nats.listen(f"{connection.inbox}.{self._room}.*", self._on_reply)
            self._connection = connection
            if self._watch is not None:
                self._watch.cancel()
            self._watch = self._loop.create_task(self._wake_when_gone(connection), name=f"outbox watch {self._room}")
        self._doubt = False
        if self._in_flight is not None:
            self._in_flight.due = True

    async def _wake_when_gone(self, connection: Connection) -> None:
        await connection.gone.wait()
        self._wake.set()

    async def _publish(self, flight: _InFlight, connection: Connection) -> None:
        flight.due, flight.sent_at, flight.rejection = False, self._awake.time(), None
        flight.open_attempts += 1
        reply = f"{connection.inbox}.{self._room}.{flight.id}"
        try:
            await connection.nats.publish(self._subject, flight.frame, reply)
        except MaxPayloadError:
            size, limit = len(flight.frame), connection.nats.max_payload
            self._finish(
                flight, TooLargeError(f"a frame of {size} bytes exceeds the server's max_payload of {limit} bytes")
            )

    def _check_timeouts(self) -> None:
        now, flight = self._awake.time(), self._in_flight
        # Queued messages do not expire while the server makes progress, however slowly.
        cutoff = now - self._deadline
        expired = self._waiting.look(now, cutoff if self._answered <= cutoff else -inf)
        if expired is not None:
            rejection = flight.rejection if flight else None
            self._settle(expired, self._hindrance or rejection or self._not_stored())
            self._progress.set()
        if flight is not None:
            if now >= flight.expires_at:
                self._finish(flight, self._error_for(flight))
            elif flight.sent_at is not None and now >= flight.sent_at + ACK_SECONDS:
                flight.sent_at = None
                self._pace.timed_out()
                self._recover()
        if self.busy:
            self._awake.later(TIMEOUT_CHECK_INTERVAL, self._check_timeouts)

    def _recover(self) -> None:
        """Probe the connection, refresh the logs, and retry."""
        if self._connection is not None:
            self._link.unanswered(self._connection)
        self._doubt = True
        self._wake.set()

    def _retry(self) -> None:
        if self._in_flight is not None and self._in_flight.sent_at is None:
            self._in_flight.due = True
            self._wake.set()

    def _on_reply(self, msg: Msg) -> None:
        flight = self._in_flight
        if flight is None or msg.subject.rpartition(".")[2] != flight.id:
            return
        sent_at, flight.sent_at = flight.sent_at, None
        outcome = read_ack(msg.data, msg.headers)
        if outcome is None:
            # Usually a leader election, which ends sooner than the acknowledgement timeout.
            if not self._awake.pending(self._recover):
                self._awake.later(next(self._unready), self._recover)
            return
        self._unready = delays(cap=UNREADY_CAP)
        if self._connection is not None:
            self._connection.answered()
        if isinstance(outcome, UnibusError):
            self._on_rejection(flight, outcome)
            return
        self._answered = self._awake.time()
        if sent_at is not None and flight.open_attempts == 1:  # after a retry, the round trip time is ambiguous
            self._pace.acknowledged(len(flight.frame), self._answered - sent_at)
        self._finish(flight, outcome)

    def _on_rejection(self, flight: _InFlight, error: UnibusError) -> None:
        flight.open_attempts -= 1
        flight.rejection = error
        if isinstance(error, RateLimitedError):
            # All of a user's rooms and processes share the limit; the backoff keeps them from retrying in step.
            self._awake.later(retry_delay(error) + next(flight.backoff), self._retry)
        elif isinstance(error, ForbiddenError):
            self._doubt = True  # the logs can say why: removed, revoked, demoted, or the room was archived
            self._wake.set()
        else:
            self._finish(flight, self._error_for(flight))
            if not isinstance(error, TooLargeError):
                self.fail(error)  # the cause applies to the queued messages too

    def _finish(self, flight: _InFlight, outcome: int | UnibusError) -> None:
        self._in_flight = None
        if isinstance(outcome, UnibusError):
            self._abandon()  # readers would report the skipped counter as a missing frame
        self._settle(flight.batch, outcome)
        self._progress.set()
        if self._waiting.size:
            self._wake.set()

    def fail(self, error: UnibusError) -> None:
        """Fail all queued and in-flight messages."""
        if self._in_flight is not None:
            self._finish(self._in_flight, error)
        for batch in self._waiting.take_all():
            self._settle(batch, error)
        self._progress.set()

    def _settle(self, batch: Batch, outcome: int | UnibusError) -> None:
        if isinstance(outcome, UnibusError) and batch.unheard:
            self._failure = self._failure or outcome
        batch.settle(outcome)


def may_pass(error: UnibusError) -> bool:
    """Return whether `error` is a transient control plane failure."""
    return error.status in PASSING and not isinstance(error, BrokerUnavailableError)
