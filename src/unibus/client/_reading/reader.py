"""Reads one room: keeps a delivery open and turns its frames into verified messages.

Each message is returned once and in stream order, across reconnects, restarts and restores. An invalid frame is
reported and skipped, so one sender cannot block a room. An invalid log stops the reader with an error.
"""

import asyncio
import contextlib
import math
import secrets
import time
from collections.abc import AsyncGenerator, Callable, Iterable, Sequence
from contextlib import AsyncExitStack, aclosing
from copy import copy
from datetime import datetime
from functools import partial
from typing import NamedTuple

from nats.aio.msg import Msg
from nats.aio.subscription import Subscription
from nats.errors import Error as NatsError

from unibus._errors import (
    BrokerUnavailableError,
    FramesExpiredError,
    FramesMayBeLostError,
    HistoryUnreadableError,
    RoomMissingError,
    StorageUnavailableError,
)
from unibus._util.tasks import backoff_delays
from unibus.client._context import ClientContext
from unibus.client._nats.connection import BrokerConnection, arrival_time, parse_reply
from unibus.client._reading.cursor import (
    LOSS_REPORTED,
    ROLLED_BACK,
    DeliveryReply,
    Opening,
    ReadCursor,
    RewindRange,
    Start,
)
from unibus.client._reading.decryptor import FRAME_ERRORS, DecryptedFrame, FrameDecryptor, check_publisher
from unibus.client._reading.delivery import (
    IDLE_TIMEOUT,
    SLOW_IDLE_TIMEOUT,
    DeliveredFrame,
    DeliveryState,
    FlowControlReply,
    Idle,
    Reopen,
)
from unibus.client._reading.inbox import Inbox, NodeBusyError
from unibus.client._reading.losses import LossReporter, needs_frequent_saves
from unibus.client._reading.validator import FrameValidator
from unibus.client._state.frame_order import is_explained_by_retention
from unibus.client._state.replay_state import ReplayState
from unibus.client.messages import (
    Bookmark,
    FrameInfo,
    Message,
    MessageRoom,
    Position,
    RejectedFrame,
    from_unix_ms,
    iter_frame_messages,
    queue_of,
)
from unibus.crypto.encoding import b64u, dump_json
from unibus.crypto.frames import Envelope, read_envelope
from unibus.crypto.heads import Head
from unibus.errors import (
    BusRestoredError,
    FrameMissingError,
    InvalidInputError,
    NotFoundError,
    UnavailableError,
    UnibusError,
    UnknownUserError,
    VerificationError,
)
from unibus.model.api.problem import from_error_reply
from unibus.model.bodies import RoomRetention
from unibus.model.numbering import MAX_NUMBER, Numbering
from unibus.model.records import room_log
from unibus.model.subjects import SLOW_HEARTBEAT_HEADER, control, delivery, room_messages

OPEN_TIMEOUT = 86_400.0  # seconds; the inbox ends the wait for a delivery's reply as soon as the node falls silent
MAX_REOPEN_DELAY = 1.0  # seconds


class Batch(NamedTuple):
    """Either one frame's messages, or where reading starts. The start comes first, and again after a rollback."""

    start: Start | None = None
    messages: Iterable[Message] = ()


class OpenDelivery(NamedTuple):
    """The delivery from which a reader is receiving frames."""

    connection: BrokerConnection
    token: str
    numbering: Numbering


class RoomReader:
    """Reads one room for one identity.

    Args:
        context: The client's shared components.
        room: The room id.
        on_rejected: Called for rejected and missing frames.
        since: Read after this position or bookmark, from this time or distance, or only new messages if None.
        follow: Keep waiting for messages after those that are already stored, and wait out any outage.
        source: The room through which the messages are replied to and deleted.
        queue_events: Also return the claims and other events of queue groups.
        own_frames: Read only the frames of this identity's user. The reader then only peeks.
        peek: Neither use nor change the identity's replay state, which its other readers share.
        clock: Returns Unix seconds.
    """

    skip_frame: Callable[[int, str, str, Sequence[bytes]], bool] | None = None
    """Given a verified frame's sequence, sender, handle and undeleted messages, returns whether to skip the frame."""
    loss_reporter: LossReporter | None = None
    """Set for a durable reader, which must also hear of the losses that the room's settings explain."""
    reports_expiry = False
    """Set for a reader that resumes at a position, which must hear if the room's limits removed later messages."""
    on_refused: Callable[[], None] | None = None
    """Called whenever the node answers a delivery request with "try again", which the reader then does."""
    open_delivery: OpenDelivery | None = None
    """Set while `batches` yields the frames of a delivery."""

    def __init__(
        self,
        context: ClientContext,
        room: str,
        on_rejected: Callable[[RejectedFrame], None],
        since: Position | Bookmark | datetime | RewindRange | None,
        *,
        follow: bool,
        source: MessageRoom | None = None,
        queue_events: bool = False,
        own_frames: bool = False,
        peek: bool = False,
        clock: Callable[[], float] = time.time,
    ) -> None:
        # With `own_frames`, the shared replay state would record the frames of other users as read.
        replay_state = ReplayState() if peek or own_frames else context.flusher.trust_store.get_replay_state(room)
        self._filter = {"own": True} if own_frames else {}
        self._cursor = ReadCursor(since, follow=follow, last_verified=replay_state.last_contiguous)
        self._follow = follow
        self._source = source
        self._iter_messages = partial(iter_frame_messages, queue_events=queue_events)
        self._clock = clock
        self._context = context
        self._connections = context.connections
        self._replica = context.replica
        self._room = room
        self._on_rejected = on_rejected
        self._validator = FrameValidator(replay_state, replay_state.last_sequence if since is None else None, clock())
        self._decryptor = FrameDecryptor(context, room, self._validator)
        self._inbox = Inbox(IDLE_TIMEOUT)
        self._token: str | None = None  # identifies the latest delivery
        self._received_at = 0.0  # arrival time of the current frame
        self._refusal = ""  # why the node told the latest delivery request to try again
        self._denials = 0  # denied delivery requests since a delivery last opened or the room's log grew
        # Epochs whose broken link to the previous key was reported. One link can affect millions of frames.
        self._unreadable_epochs: set[object] = set()
        self._head_at_denial: Head | None = None
        self._failure: UnibusError | None = None
        self._has_reported_expiry = False  # in the latest delivery
        self._logs_checked = False
        self._purged_through = 0  # when the latest delivery opened
        self._log_sequence = 0  # the room's last record when the latest delivery opened

    @property
    def bookmark(self) -> Bookmark | None:
        """Where to resume after the frames that were returned so far, or None if reading has not begun."""
        return self._cursor.bookmark

    @property
    def has_buffered_frame(self) -> bool:
        """Whether the next frame has already arrived."""
        return self._inbox.has_frame

    @property
    def _retention(self) -> RoomRetention:
        return self._replica.rooms[self._room].retention

    def fail(self, error: UnibusError) -> None:
        """Make `batches` raise `error` after the frames that are already buffered."""
        self._failure = error
        self._inbox.put(None)

    async def batches(self) -> AsyncGenerator[Batch]:
        """Yield the start, and each frame's messages. `Room.messages` lists the errors."""
        try:
            async with aclosing(self._events()) as events:
                async for event in events:
                    if isinstance(event, Opening):
                        self._report_opening(event)
                        if event.start is not None:
                            yield Batch(start=event.start)
                        continue
                    if self._cursor.is_beyond_range(event.sequence):
                        return
                    if self.loss_reporter is not None:
                        self.loss_reporter.check(event, self._cursor.checkpoint, self._retention)
                    if isinstance(event, DeliveredFrame):
                        yield Batch(messages=await self._process_with_retry(event))
                    if self.loss_reporter is not None:
                        await self.loss_reporter.record_processed(event, self._retention)
                    if self._cursor.step(event):
                        return
        finally:
            if self._token is not None:
                self._context.finished_deliveries.append(self._token)

    async def _events(self) -> AsyncGenerator[Opening | DeliveredFrame | Idle]:
        """Yield each delivery's opening, frames and idle notices, and open a new delivery when one ends."""
        backoff = backoff_delays(cap=MAX_REOPEN_DELAY)
        lagging_nodes = 0
        deadline = None
        while True:
            deadline = deadline or self._outage_deadline()
            connection = await self._acquire(deadline)
            self._inbox = Inbox(IDLE_TIMEOUT, busy_timeout=math.inf if self._follow else self._context.api.timeout)
            if self._failure is not None:
                raise copy(self._failure)
            try:
                async with AsyncExitStack() as stack:
                    async with asyncio.timeout_at(deadline):
                        await connection.opening_slots.acquire()
                    try:
                        opening, state = await self._open_delivery(connection, self._inbox, stack)
                    finally:
                        connection.opening_slots.release()
                    lagging_nodes = 0
                    self._denials = 0
                    deadline = None
                    backoff = backoff_delays(cap=MAX_REOPEN_DELAY)
                    connection.record_reply()
                    self._logs_checked = False
                    yield opening
                    async with aclosing(self._receive(connection, state)) as frames:
                        async for frame in frames:
                            yield frame
                if not connection.closed.is_set():
                    await asyncio.sleep(next(backoff))  # the node must not be able to cause a busy loop
            except NodeBusyError:
                raise self._timeout_error() from None
            except FrameMissingError:
                # This node may be lagging. Try each node once before failing.
                lagging_nodes += 1
                if lagging_nodes >= self._replica.node_count or not await self._connections.fail_over(connection):
                    raise
            except NotFoundError, UnknownUserError:
                await self._handle_denial(connection)
                await asyncio.sleep(next(backoff))
            except NatsError, OSError, TimeoutError, BrokerUnavailableError, StorageUnavailableError:
                self._connections.report_timeout(connection)
                await asyncio.sleep(next(backoff))

    def _outage_deadline(self) -> float | None:
        """Return the loop time at which to give up if an outage starts now, or None with `follow`."""
        return None if self._follow else asyncio.get_running_loop().time() + self._context.api.timeout

    async def _acquire(self, deadline: float | None) -> BrokerConnection:
        if not _has_passed(deadline):
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout_at(deadline):
                    return await self._connections.acquire()
        raise self._timeout_error()

    def _timeout_error(self) -> BrokerUnavailableError:
        failure = f"the room could not be read for {self._context.api.timeout:g} s"
        if self._refusal and not self._connections.last_error:
            return BrokerUnavailableError(f"{failure}: {self._refusal}")
        if self._inbox.is_node_busy and not self._connections.last_error:
            return BrokerUnavailableError(f"{failure}, because the node is busy reading stored messages: try again")
        return BrokerUnavailableError(self._connections.diagnose(failure))

    async def _handle_denial(self, connection: BrokerConnection) -> None:
        """Check a denied delivery against the room's log, and raise unless a retry may succeed.

        Raises:
            NotFoundError: This identity is no longer a member.
            UnknownUserError: This identity was revoked.
            RoomMissingError: The log grants access, but every node denies it.
        """
        try:
            head = (await self._replica.sync_room(self._room)).head
        except UnavailableError:
            return
        # The node may be lagging, or we were added again in the meantime.
        self._denials = self._denials + 1 if head == self._head_at_denial else 1
        self._head_at_denial = head
        if self._denials > self._replica.node_count:
            raise RoomMissingError(
                f"the node denies access to the messages of room {self._room}, "
                "although its log lists you as a member; tell the operator"
            )
        await self._connections.fail_over(connection)

    async def _open_delivery(
        self, connection: BrokerConnection, inbox: Inbox, stack: AsyncExitStack
    ) -> tuple[Opening, DeliveryState]:
        """Open a delivery that closes with `stack`.

        This is not an `asynccontextmanager`, because a stopping event loop closes async generators in arbitrary order.
        """
        self._refusal = ""
        finished = self._context.finished_deliveries
        previous_token = self._token or (finished.pop() if finished else None)
        token = b64u(secrets.token_bytes(16))

        def on_message(msg: Msg) -> None:
            inbox.put(msg)
            if inbox.is_node_busy:
                connection.record_reply()  # a failover for a send that waits too would start the long read again

        subscription = await connection.nats.listen(delivery(self._context.user, token), on_message)
        stack.push_async_callback(_unsubscribe, subscription)
        inbox.confirm_timeouts(partial(self._connections.probe, connection))
        selection = self._cursor.request() | self._filter
        request = dump_json({"room": self._room, "token": token, "replaces": previous_token, **selection})
        self._token = token
        headers = self._choose_heartbeat(connection, token, stack)
        pending_reply = connection.request(control(self._context.user, "deliver"), request, OPEN_TIMEOUT, headers)
        try:
            with connection.track_delivery_request() as count_answered:
                data = await inbox.wait_while_active(pending_reply, count_answered)
        except TimeoutError:
            # At the end of a broken link, a node still stores messages, but cannot reach every consumer's host.
            await self._connections.fail_over(connection)
            raise
        try:
            reply = parse_delivery_reply(data)
        except BrokerUnavailableError as error:
            self._refusal = error.message
            if self.on_refused is not None:
                self.on_refused()
            raise
        if headers and reply.has_slow_heartbeat:
            inbox.idle_timeout = SLOW_IDLE_TIMEOUT
        self._log_sequence = reply.log
        is_first = self._cursor.start is None
        opening = self._cursor.open(reply)
        self._has_reported_expiry = False
        self._purged_through = reply.purged_through
        if opening.start is not None:
            self._validator.reject_repeats(self._cursor.checkpoint.before_rollback)
        if is_first:
            self._validator.start(reply.start)
        return opening, DeliveryState(reply.start, reply.numbering)

    def _choose_heartbeat(
        self, connection: BrokerConnection, token: str, stack: AsyncExitStack
    ) -> dict[str, str] | None:
        """Return the headers that ask for a slow heartbeat, or list the delivery as quick until `stack` closes.

        One quick heartbeat on a connection is enough to notice a dead link. Only a durable reader asks for a slow
        heartbeat, and so no pager, asker or worker does.
        """
        if not self._follow:
            return None
        if self.loss_reporter is not None and connection.quick_followers and not needs_frequent_saves(self._retention):
            return {SLOW_HEARTBEAT_HEADER: "1"}
        connection.quick_followers.add(token)
        stack.callback(connection.quick_followers.discard, token)
        return None

    def _report_opening(self, opening: Opening) -> None:
        for sequence, cause in opening.losses:
            self._report_loss(sequence, cause)
        if self.loss_reporter is not None:
            self.loss_reporter.start_delivery(self._cursor.checkpoint)
        if self._cursor.has_unread_through(self._purged_through):
            self._report_expiry(self._purged_through + 1)

    def _report_expiry(self, sequence: int) -> None:
        if self.reports_expiry and not self._has_reported_expiry:
            self._has_reported_expiry = True
            error = FramesExpiredError(
                "the room's age or size limit may have removed messages after the reader's position: "
                "read more often, or ask a room owner to raise the limit"
            )
            self._on_rejected(RejectedFrame(self._room, sequence, None, error))

    def _report_loss(self, sequence: int, cause: str) -> None:
        message = f"{cause}, so some messages may be gone; all messages sent since then are delivered"
        if cause == ROLLED_BACK:  # it has no discontinuity, because only the reader can detect it
            self._on_rejected(RejectedFrame(self._room, sequence, None, BusRestoredError(message)))
            return

        # The node reports any other loss to every read that starts before it.
        error: UnibusError
        if cause == LOSS_REPORTED:  # not a `BusRestoredError`, because this reader's positions are still valid
            error = FramesMayBeLostError(f"{cause}, possibly of this room: ask the operator to run `unibus health`")
        else:
            error = BusRestoredError(message, discontinuity=sequence - 1)
        logged_losses = self._context.logged_losses[self._room]
        rejection = RejectedFrame(self._room, sequence, None, error, _logged_losses=logged_losses)
        if self.loss_reporter is None:
            self._on_rejected(rejection)
        else:
            self.loss_reporter.report_bus_loss(rejection)

    async def _receive(
        self, connection: BrokerConnection, state: DeliveryState
    ) -> AsyncGenerator[DeliveredFrame | Idle]:
        inbox = self._inbox
        watcher = asyncio.create_task(_end_on_disconnect(connection, inbox), name="delivery watch")
        self.open_delivery = OpenDelivery(connection, self._token or "", state.numbering)
        try:
            if self._cursor.is_at_end(state.last_sequence):
                yield Idle(state.last_sequence)  # without waiting for the consumer's idle heartbeat
            while True:
                started_at = self._clock()
                action = None
                try:
                    msg = await inbox.get()
                    if msg is None:
                        return
                    self._received_at = arrival_time(msg)
                    action = state.step(msg.subject, msg.reply, msg.headers, msg.data)
                finally:
                    if not isinstance(action, DeliveredFrame):
                        self._record_idle(self._clock() - started_at)
                match action:
                    case DeliveredFrame() | Idle():
                        yield action
                    case FlowControlReply(subject):
                        await connection.nats.publish(subject)
                    case Reopen():
                        return
        finally:
            self.open_delivery = None
            watcher.cancel()

    def _record_idle(self, seconds: float) -> None:
        """Record idle time, clamped in case the machine was suspended or its clock changed."""
        replica = self._replica
        idle_timeout = self._inbox.idle_timeout
        idle_seconds = min(max(0.0, seconds), idle_timeout)
        head_start = idle_timeout - IDLE_TIMEOUT  # safe, because only a single node grants slow heartbeats
        if self._validator.record_idle(idle_seconds, replica.rooms[self._room], replica.directory, head_start):
            self._context.flusher.mark_dirty()

    async def _process_with_retry(self, frame: DeliveredFrame) -> Iterable[Message]:
        backoff = backoff_delays()
        deadline = self._outage_deadline()
        while True:
            try:
                messages = await self._process(frame, self._cursor.first_offset(frame.sequence))
            except UnavailableError as error:
                if self._failure is not None:
                    raise copy(self._failure) from error
                if _has_passed(deadline):
                    raise
            else:
                if self._cursor.checkpoint.sequence != frame.sequence:  # the frame was rejected or skipped
                    self._cursor.advance(frame.sequence, frame.stored_at)
                return messages
            # The node's HTTP API is temporarily unavailable. Retry instead of skipping the frame.
            await asyncio.sleep(next(backoff))

    async def _process(self, frame: DeliveredFrame, first_offset: int) -> Iterable[Message]:
        """Return a frame's messages from `first_offset` on. An invalid frame is reported, and has no messages."""
        # 1. Verify the signature and decrypt.
        await self._check_logs_once_per_delivery()
        decrypted = await self._decrypt_or_skip(frame)
        if decrypted is None:
            return ()
        sender, envelope, content = decrypted

        # 2. Fetch the records that decide whether the frame is valid, has expired, or follows missing frames.
        await self._decryptor.catch_up(content, self._received_at)
        expired = await self._decryptor.is_expired(content, self._received_at)
        await self._report_missing_frames(frame, sender, envelope)

        # 3. Validate and unpack. Nothing may fail transiently from here on, or a retry would record the frame twice.
        try:
            self._decryptor.accept(envelope, content, frame.sequence)
            self._cursor.advance(frame.sequence, frame.stored_at, content.sent_at)
            messages = self._unpack_messages(frame, decrypted, first_offset)
        except VerificationError as error:
            self._reject(frame, sender, error)
            return ()

        # 4. Save the replay state.
        self._validator.advance(frame.sequence, rejected=False)
        await self._context.flusher.save_if_due()
        if expired and first_offset == 0:
            self._report_expiry(frame.sequence + 1)
            if self.loss_reporter is not None:
                await self.loss_reporter.report_expired(frame, sender, self._replica.directory.handle_of(sender))

        # A queue's events are returned even if they have expired. Otherwise an owner could hide the events with a low
        # age limit, and bring back the queue's jobs by raising the limit again.
        return filter(queue_of, messages) if expired else messages

    async def _check_logs_once_per_delivery(self) -> None:
        if self._logs_checked:
            return
        # If the node has lost records, valid frames would look forged.
        await self._replica.check_current(self._room)
        # Frames do not refer to the later records that delete their messages.
        await self._replica.sync_until(
            room_log(self._room), lambda: self._replica.rooms[self._room].head.sequence >= self._log_sequence
        )
        self._logs_checked = True

    async def _decrypt_or_skip(self, frame: DeliveredFrame) -> DecryptedFrame | None:
        """Decrypt a frame. Return None after skipping a frame that is invalid, or whose key is not shared with us."""
        sender = None
        try:
            envelope = read_envelope(frame.data)
            sender = await self._decryptor.find_sender(envelope, self._received_at)
            check_publisher(frame.subject, room_messages(self._room, sender))
            content = await self._decryptor.decrypt(frame.data, envelope, received_at=self._received_at)
        except FRAME_ERRORS as error:
            self._reject(frame, sender, error)
            return None
        if content is None:
            if self.loss_reporter is not None:
                self.loss_reporter.report_unreadable(frame.sequence, self._cursor.checkpoint)
            self._validator.advance(frame.sequence, rejected=False)
            return None
        return DecryptedFrame(sender, envelope, content)

    def _unpack_messages(
        self, frame: DeliveredFrame, decrypted: DecryptedFrame, first_offset: int
    ) -> Iterable[Message]:
        """Return the messages of an accepted frame. The cursor's checkpoint must already be at the frame."""
        sender, envelope, content = decrypted
        handle = self._replica.directory.handle_of(sender)
        sent_at = from_unix_ms(content.sent_at)
        payloads = content.messages
        info = FrameInfo(content.frame_id, envelope, self._cursor.checkpoint, len(payloads), content.room_head.sequence)
        deletions = self._replica.rooms[self._room].deletions
        if self.skip_frame and self.skip_frame(frame.sequence, sender, handle, self._undeleted_payloads(decrypted)):
            payloads = ()
        return self._iter_messages(
            self._room, sender, handle, sent_at, info, payloads, first_offset, self._source, deletions
        )

    def _undeleted_payloads(self, decrypted: DecryptedFrame) -> Sequence[bytes]:
        content = decrypted.content
        deletions = self._replica.rooms[self._room].deletions
        if not deletions.count:
            return content.messages
        return tuple(
            payload
            for offset, payload in enumerate(content.messages)
            if not deletions.hides_at(decrypted.sender, content.frame_id, offset)
        )

    def _reject(self, frame: DeliveredFrame, sender: str | None, error: UnibusError) -> None:
        self._validator.advance(frame.sequence, rejected=True)
        if isinstance(error, HistoryUnreadableError):
            if error.extra["epoch"] in self._unreadable_epochs:
                return
            self._unreadable_epochs.add(error.extra["epoch"])
        publisher = frame.subject.rpartition(".")[2]
        # Copy the error, because its traceback would keep the frame in memory.
        self._on_rejected(RejectedFrame(self._room, frame.sequence, sender, copy(error), publisher))

    async def _report_missing_frames(self, frame: DeliveredFrame, sender: str, envelope: Envelope) -> None:
        """Report a gap in the sender's session before `frame`, unless deletions or retention explain the gap."""
        gap = self._validator.find_gap(envelope, frame.sequence)
        if gap is None:
            return
        # A new deletion or retention limit may explain the gap.
        await self._replica.sync_since(room_log(self._room), self._received_at)
        room = self._replica.rooms[self._room]
        missing = gap.frames - room.deletions.count_erased(sender, envelope, gap.frames)
        if not missing:
            return
        handle = self._replica.directory.handle_of(sender)
        if is_explained_by_retention(gap, room.retentions, self._clock()):
            # Without an earlier frame of the session, the gap may be older than the reader.
            if self.loss_reporter is not None and gap.sent_at is not None:
                self.loss_reporter.report_gap(frame.sequence, sender, handle, missing)
            return
        error = FrameMissingError(f"{missing} of {handle}'s frames before this one were stored but not delivered")
        self._on_rejected(RejectedFrame(self._room, frame.sequence, sender, error))


def _has_passed(deadline: float | None) -> bool:
    return deadline is not None and asyncio.get_running_loop().time() >= deadline


async def _unsubscribe(subscription: Subscription) -> None:
    # The consumer expires once it has no subscriber.
    with contextlib.suppress(NatsError, OSError):
        await subscription.unsubscribe()


async def _end_on_disconnect(connection: BrokerConnection, inbox: Inbox) -> None:
    await connection.closed.wait()
    inbox.put(None)


def parse_delivery_reply(data: bytes) -> DeliveryReply:
    """Parse the reply to a delivery request.

    Raises:
        VerificationError: The reply is malformed.
        UnibusError: The node rejected the request.
    """
    try:
        reply = parse_reply(data)
    except InvalidInputError:
        reply = None
    match reply:
        case {"after": int(start), **rest} if type(start) is int and 0 <= start < 2**64:  # excludes bool
            last = rest.get("last")
            stored_at = rest.get("stored_at")
            log = rest.get("log")
            lost_until = rest.get("lost_until")
            last_loss = rest.get("last_loss")
            purged = rest.get("purged_through")
            with contextlib.suppress(ValueError):
                return DeliveryReply(
                    start,
                    Numbering.from_json(rest.get("discontinuities", [])),
                    last if isinstance(last, int) else None,
                    stored_at if isinstance(stored_at, int) and 0 <= stored_at <= MAX_NUMBER else None,
                    log if isinstance(log, int) else 0,
                    lost_until if isinstance(lost_until, int) and 0 <= lost_until < MAX_NUMBER else None,
                    last_loss if isinstance(last_loss, int) else 0,
                    purged if isinstance(purged, int) and 0 <= purged < MAX_NUMBER else 0,
                    rest.get("slow_heartbeat") is True,
                )
    raise from_error_reply(reply) or VerificationError("the node sent an invalid reply to a delivery request")
