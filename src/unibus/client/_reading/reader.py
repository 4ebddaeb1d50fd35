"""Reads one room: keeps a delivery open and turns its frames into verified messages.

Each message is returned once and in stream order, across reconnects and restarts. An invalid frame is reported and
skipped, so one sender cannot block a room. An invalid log stops the reader with an error.
"""

import asyncio
import contextlib
import secrets
import time
from collections.abc import AsyncGenerator, Callable, Iterable
from contextlib import AsyncExitStack, aclosing
from copy import copy
from functools import partial

from nats.aio.subscription import Subscription
from nats.errors import Error as NatsError

from unibus.client._backoff import PASSING, delays
from unibus.client._context import ClientContext
from unibus.client._nats.connection import Connection, came, read_answer
from unibus.client._reading.decryptor import REFUSED, Opener, check_publisher
from unibus.client._reading.delivery import SILENCE, DeliveryState, Frame, Idle, Reopen, Reply
from unibus.client._reading.inbox import Inbox
from unibus.client._reading.validator import FrameValidator
from unibus.client._state.frame_order import Gap, explained
from unibus.client.messages import START, Message, Position, RejectedFrame, from_unix_ms, messages_of_frame
from unibus.crypto.encoding import b64u, dump_json
from unibus.crypto.frames import Envelope, read_envelope
from unibus.crypto.heads import Head
from unibus.errors import (
    BrokerUnavailableError,
    FrameMissingError,
    HistoryUnreadableError,
    InvalidInputError,
    NotFoundError,
    RoomMissingError,
    StorageUnavailableError,
    UnibusError,
    UnknownUserError,
    VerificationError,
)
from unibus.model.numbering import Numbering
from unibus.model.problem import from_refusal
from unibus.model.records import room_log
from unibus.model.subjects import control, delivery, room_messages

OPEN_SECONDS = 60.0  # seconds to wait for the reply to a delivery request while frames are arriving
REOPEN_CAP = 1.0  # seconds


class Reader:
    """Reads one room for one identity.

    Args:
        context: The client's shared components.
        room: The room id.
        on_rejected: Called for rejected and missing frames.
        since: Read after this position, or only new messages if None.
        follow: Keep waiting for messages after those that are already stored.
        clock: Returns Unix seconds.
    """

    def __init__(
        self,
        context: ClientContext,
        room: str,
        report: Callable[[RejectedFrame], None],
        since: Position | None,
        *,
        follow: bool,
        clock: Callable[[], float] = time.time,
    ) -> None:
        self._clock = clock
        self._context = context
        self._link = context.link
        self._replica = context.replica
        self._room = room
        self._report = report
        self._since = since
        self._follow = follow
        seen = context.keeper.memory.seen(room)
        self._judge = FrameValidator(seen, seen.last if since is None else None, clock())
        self._opener = Opener(context, room, self._judge)
        self._inbox = Inbox(SILENCE)
        self._token: str | None = None  # identifies the latest delivery
        self._came = 0.0  # arrival time of the current frame
        self._last_jump = 0
        self._denials = 0  # since a delivery last opened or the room's log grew
        self._reported_links: set[object] = set()  # epochs; one broken link can affect millions of frames
        self._denied_at: Head | None = None
        self._ended: UnibusError | None = None
        self._newest = 0 if follow else None  # the sequence to reach before stopping, when not following

    def end(self, error: UnibusError) -> None:
        """Make `messages` raise `error` after the frames that are already buffered."""
        self._ended = error
        self._inbox.put(None)

    async def messages(self) -> AsyncGenerator[Iterable[Message], None]:
        """Yield the messages of each frame. See `Room.messages` for the errors."""
        since = self._since
        left: int | None = None
        after = None if since is None else max(0, since.sequence - 1)
        async with aclosing(self._frames(after)) as frames:
            async for frame in frames:
                if isinstance(frame, Idle):
                    left, reached = 0, frame.upto
                else:
                    first = since.offset + 1 if since is not None and frame.sequence == since.sequence else 0
                    yield await self._open(frame, first)
                    left, reached = frame.pending if left is None else min(left - 1, frame.pending), frame.sequence
                if not self._follow and left <= 0 and reached >= (self._newest or 0):
                    return

    async def _frames(self, after: int | None) -> AsyncGenerator[Frame | Idle, None]:
        """Yield frames and idle notices, reopening the delivery as needed."""
        pauses, behind, begun = delays(cap=REOPEN_CAP), 0, False
        while True:
            connection = await self._link.connection()
            self._inbox = Inbox(SILENCE)
            if self._ended is not None:
                raise copy(self._ended)
            try:
                await self._find_newest(connection)
                async with AsyncExitStack() as until:
                    state = await self._deliver(connection, after, self._inbox, until)
                    after, behind, self._denials = state.last, 0, 0
                    self._report_jumps(state, resumed=begun or self._since not in (None, START))
                    if not begun:
                        self._judge.begin(after)
                        begun = True
                    pauses = delays(cap=REOPEN_CAP)
                    connection.answered()
                    async with aclosing(self._take(connection, state)) as frames:
                        async for frame in frames:
                            after = after if isinstance(frame, Idle) else frame.sequence
                            yield frame
                if not connection.gone.is_set():
                    await asyncio.sleep(next(pauses))  # the server must not be able to cause a busy loop
            except FrameMissingError:
                # This node may be lagging. Try each node once before failing.
                behind += 1
                if behind >= self._replica.nodes or not await self._link.leave(connection):
                    raise
            except (NotFoundError, UnknownUserError):
                await self._denied(connection)
                await asyncio.sleep(next(pauses))
            except (NatsError, OSError, TimeoutError, BrokerUnavailableError, StorageUnavailableError):
                self._link.unanswered(connection)
                await asyncio.sleep(next(pauses))

    def _report_jumps(self, state: DeliveryState, *, resumed: bool) -> None:
        """Tell a reader that continues from a position, once, about each data loss that it will read past."""
        for _, number in state.numbering.jumps:
            if resumed and number > max(state.last, self._last_jump):
                error = FrameMissingError(
                    "the bus was restored from a backup or lost data, so some messages may be gone; "
                    "all messages sent since then are delivered"
                )
                self._report(RejectedFrame(self._room, number + 1, None, error))
            self._last_jump = max(self._last_jump, number)

    async def _find_newest(self, connection: Connection) -> None:
        """Get the end of the stream from its leader, because a lagging replica would stop the read early."""
        if self._newest is not None:
            return
        if self._replica.nodes == 1:
            self._newest = 0
            return
        async with AsyncExitStack() as until:
            self._newest = (await self._deliver(connection, None, Inbox(SILENCE), until)).last

    async def _denied(self, connection: Connection) -> None:
        """Check a denied delivery against the room's log, and return if it is worth a retry.

        Raises:
            NotFoundError: This identity is no longer a member.
            UnknownUserError: This identity was revoked.
            RoomMissingError: The log grants access, but every node denies it.
        """
        try:
            head = (await self._replica.sync_room(self._room)).head
        except UnibusError as error:
            if error.status not in PASSING:
                raise
            return
        # The node may be lagging, or we were added again in the meantime.
        self._denials = self._denials + 1 if head == self._denied_at else 1
        self._denied_at = head
        if self._denials > self._replica.nodes:
            raise RoomMissingError(
                f"the server denies access to the messages of room {self._room}, although its log lists you as a member"
            )
        await self._link.leave(connection)

    async def _deliver(
        self, connection: Connection, after: int | None, inbox: Inbox, until: AsyncExitStack
    ) -> DeliveryState:
        """Open a delivery that closes with `stack`.

        This is not an `asynccontextmanager`, because a stopping event loop closes async generators in arbitrary order.
        """
        left, token = self._token, b64u(secrets.token_bytes(16))
        subscription = await connection.nats.listen(delivery(self._context.user, token), inbox.put)
        until.push_async_callback(_unsubscribe, subscription)
        inbox.half = partial(connection.nats.partial_bytes, subscription)
        request = dump_json({"room": self._room, "token": token, "after": after, "instead": left})
        self._token = token
        asking = connection.request(control(self._context.user, "deliver"), request, OPEN_SECONDS)
        start, numbering = read_opened(await inbox.unless_silent(asking))
        if after is not None and start != after:
            raise FrameMissingError(
                f"the stream ends at frame {start}, before {after}: "
                "frames are missing, or the position is from another bus"
            )
        return DeliveryState(start, numbering)

    async def _take(self, connection: Connection, state: DeliveryState) -> AsyncGenerator[Frame | Idle, None]:
        inbox = self._inbox
        gone = asyncio.create_task(_when_gone(connection, inbox), name="delivery watch")
        try:
            while True:
                began, found = self._clock(), None
                try:
                    msg = await inbox.get()
                    if msg is None:
                        return
                    self._came = came(msg)
                    found = state.step(msg.subject, msg.reply, msg.headers, msg.data)
                finally:
                    if not isinstance(found, Frame):
                        self._waited(self._clock() - began)
                match found:
                    case Frame() | Idle():
                        yield found
                    case Reply(subject):
                        await connection.nats.publish(subject)
                    case Reopen():
                        return
        finally:
            gone.cancel()
            inbox.close()

    def _waited(self, seconds: float) -> None:
        """Record idle time, clamped in case the machine was suspended or its clock changed."""
        replica, waited = self._replica, min(max(0.0, seconds), SILENCE)
        if self._judge.waited(waited, replica.rooms[self._room], replica.directory):
            self._context.keeper.shown()

    async def _open(self, frame: Frame, first: int) -> Iterable[Message]:
        pauses = delays()
        while True:
            try:
                return await self._judged(frame, first)
            except UnibusError as error:
                if error.status not in PASSING:
                    raise
                if self._ended is not None:
                    raise copy(self._ended) from error
            # The control plane is temporarily unavailable. Retry instead of skipping the frame.
            await asyncio.sleep(next(pauses))

    async def _judged(self, frame: Frame, first: int) -> Iterable[Message]:
        sender = None
        try:
            envelope = read_envelope(frame.data)
            sender = envelope.sender
            check_publisher(frame.subject, room_messages(self._room, sender))
            content = await self._opener.unseal(frame.data, envelope, came=self._came)
        except REFUSED as error:
            return self._refuse(frame, sender, error)
        if content is None:
            self._judge.passed(frame.sequence, refused=False)
            return ()
        await self._opener.catch_up(content, self._came)
        missing = self._judge.gap(envelope, frame.sequence)
        if missing is not None:
            # A new retention limit may explain the gap.
            await self._replica.look_again(room_log(self._room), self._came)
        # No await from here on, so that a retry cannot record the frame twice.
        if missing is not None:
            self._report_missing(frame, envelope, missing)
        try:
            self._opener.accept(envelope, content, frame.sequence)
        except VerificationError as error:
            return self._refuse(frame, sender, error)
        self._judge.passed(frame.sequence, refused=False)
        self._context.keeper.shown()
        handle, sent_at = self._replica.directory.handle_of(sender), from_unix_ms(content.sent_at)
        return messages_of_frame(self._room, sender, handle, sent_at, frame.sequence, content.messages, first)

    def _refuse(self, frame: Frame, sender: str | None, error: UnibusError) -> Iterable[Message]:
        self._judge.passed(frame.sequence, refused=True)
        if isinstance(error, HistoryUnreadableError):
            if error.extra["epoch"] in self._reported_links:
                return ()
            self._reported_links.add(error.extra["epoch"])
        # The original's traceback would keep the frame in memory.
        self._report(RejectedFrame(self._room, frame.sequence, sender, copy(error)))
        return ()

    def _report_missing(self, frame: Frame, envelope: Envelope, gap: Gap) -> None:
        if explained(gap, self._replica.rooms[self._room].retentions, self._clock()):
            return
        who = self._replica.directory.handle_of(envelope.sender)
        error = FrameMissingError(f"{gap.frames} of {who}'s frames before this one were stored but not delivered")
        self._report(RejectedFrame(self._room, frame.sequence, envelope.sender, error))


async def _unsubscribe(subscription: Subscription) -> None:
    # The consumer expires once it has no subscriber.
    with contextlib.suppress(NatsError, OSError):
        await subscription.unsubscribe()


async def _when_gone(connection: Connection, inbox: Inbox) -> None:
    await connection.gone.wait()
    inbox.put(None)


def read_opened(answer: bytes) -> tuple[int, Numbering]:
    """Parse the reply to a delivery request into the sequence it starts after and the stream's numbering.

    Raises:
        VerificationError: The reply is malformed.
        UnibusError: The daemon rejected the request.
    """
    try:
        found = read_answer(answer)
    except InvalidInputError:
        found = None
    match found:
        case {"after": int(start), **rest} if type(start) is int and 0 <= start < 2**64:  # excludes bool
            with contextlib.suppress(ValueError):
                return start, Numbering.from_json(rest.get("jumps", []))
    raise from_refusal(found) or VerificationError("the server sent an invalid reply to a delivery request")
