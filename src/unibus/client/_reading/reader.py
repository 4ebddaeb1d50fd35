"""Reads one room: keeps a delivery open, and turns its frames into verified messages.

Each message comes once and in the bus's order, despite lost connections and restarts. An invalid frame is reported and
skipped, so that a single sender cannot stop the others. If the server's logs are invalid, reading ends with that error.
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

OPEN_SECONDS = 60.0  # for the answer to who asks for a delivery, while that delivery comes
REOPEN_CAP = 1.0  # the longest pause before a delivery is asked for again


class Reader:
    """Reads one room for one identity: all messages after `since`, or from now on if None.

    Without `follow` it ends after those that were stored when it began. `report` is told of every frame that was
    refused, and of those that are missing. `clock` gives Unix seconds.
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
        self._token: str | None = None  # of the newest delivery
        self._came = 0.0  # when the frame that is handled now was read
        self._last_jump = 0
        self._denials = 0  # since a delivery began, or the room's log had news
        self._reported_links: set[object] = set()  # epochs; one broken link can affect millions of frames
        self._denied_at: Head | None = None
        self._ended: UnibusError | None = None
        self._newest = 0 if follow else None  # the frame up to which all must be there before a reading ends by itself

    def end(self, error: UnibusError) -> None:
        """Have `messages` raise `error` once what has arrived is handled."""
        self._ended = error
        self._inbox.put(None)

    async def messages(self) -> AsyncGenerator[Iterable[Message], None]:
        """The messages, frame by frame.

        Raises NotFoundError when this identity is not, or no longer, in the room; UnknownUserError; Untrusted errors.
        """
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
        """The frames after `after`, and word of it where the server has no more for now."""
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
                    await asyncio.sleep(next(pauses))  # however often a server makes one begin anew
            except FrameMissingError:
                # One node may be behind. All of them are asked, each once, before it is a lie.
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
        """Find out where a reading ends that does not follow. Raises as `_deliver`.

        In a cluster the node that feeds a delivery may lack the last frames, and would end it early. Where "now" is,
        the stream's leader says.
        """
        if self._newest is not None:
            return
        if self._replica.nodes == 1:
            self._newest = 0
            return
        async with AsyncExitStack() as until:
            self._newest = (await self._deliver(connection, None, Inbox(SILENCE), until)).last

    async def _denied(self, connection: Connection) -> None:
        """The bus says that the room is closed to this identity. Return if it is worth asking again, or elsewhere.

        Raises what the room's log says: NotFoundError, UnknownUserError; RoomMissingError when it says otherwise and all nodes insist.
        """
        try:
            head = (await self._replica.sync_room(self._room)).head
        except UnibusError as error:
            if error.status not in PASSING:
                raise
            return
        # The node that was asked may be behind the room's log, or they were taken back since.
        self._denials = self._denials + 1 if head == self._denied_at else 1
        self._denied_at = head
        if self._denials > self._replica.nodes:
            raise RoomMissingError(
                f"the server denies you the messages of {self._room}, though the room's log has you in it"
            )
        await self._link.leave(connection)

    async def _deliver(
        self, connection: Connection, after: int | None, inbox: Inbox, until: AsyncExitStack
    ) -> DeliveryState:
        """A new delivery, which ends with `until`.

        Not a context manager made of a generator: an event loop that ends closes all generators, in any order.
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
                f"the bus ends at frame {start}, before {after}: frames are missing, or the position is of another bus"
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
        """No frame came for so long. Only where the machine slept, or its clock was set, is it not 0 to SILENCE."""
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
            # The control plane is away for a moment; what it is asked for here will still be there.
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
            # What the room keeps may have changed: whatever it no longer keeps was not withheld.
            await self._replica.look_again(room_log(self._room), self._came)
        # From here on nothing is waited for: what is noted of the frame is noted once.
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
        # A copy, because the error itself has the frame in its traceback, for as long as somebody keeps it.
        self._report(RejectedFrame(self._room, frame.sequence, sender, copy(error)))
        return ()

    def _report_missing(self, frame: Frame, envelope: Envelope, gap: Gap) -> None:
        if explained(gap, self._replica.rooms[self._room].retentions, self._clock()):
            return
        who = self._replica.directory.handle_of(envelope.sender)
        error = FrameMissingError(f"{gap.frames} of {who}'s frames before this one were stored and are not shown")
        self._report(RejectedFrame(self._room, frame.sequence, envelope.sender, error))


async def _unsubscribe(subscription: Subscription) -> None:
    # Without a subscriber the daemon's consumer ends by itself.
    with contextlib.suppress(NatsError, OSError):
        await subscription.unsubscribe()


async def _when_gone(connection: Connection, inbox: Inbox) -> None:
    await connection.gone.wait()
    inbox.put(None)


def read_opened(answer: bytes) -> tuple[int, Numbering]:
    """Parse the response to a delivery request: the frame number after which it begins, and the stream's numbering.

    Raises what the daemon refuses it for, and Untrusted for an answer that is none.
    """
    try:
        found = read_answer(answer)
    except InvalidInputError:
        found = None
    match found:
        case {"after": int(start), **rest} if type(start) is int and 0 <= start < 2**64:  # true is an int too
            with contextlib.suppress(ValueError):
                return start, Numbering.from_json(rest.get("jumps", []))
    raise from_refusal(found) or VerificationError("the daemon answered a request for a delivery with something else")
