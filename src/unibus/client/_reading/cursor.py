"""Tracks a reader's place in a room across deliveries: what to request, what was lost, and when to stop. No I/O."""

from datetime import datetime
from typing import NamedTuple

from unibus.client._checkpoint import NO_CHECKPOINT
from unibus.client._reading.delivery import DeliveredFrame, Idle
from unibus.client.messages import END_OF_FRAME, START, Bookmark, Position
from unibus.errors import FrameMissingError, VerificationError
from unibus.model.numbering import Numbering

ROLLED_BACK = "the bus went back in time, as when a disk snapshot is restored"
RESTORED = "the bus was restored from a backup or lost data"
LOSS_REPORTED = "a node reports that the bus has lost messages"


class RewindRange(NamedTuple):
    """A range of history that starts about `frames` frames or `size` bytes before sequence `after`.

    The range ends with sequence `through`. For both sequences, None means the end of the room.
    """

    after: int | None
    frames: int
    size: int
    through: int | None


class DeliveryReply(NamedTuple):
    """The node's reply to a delivery request.

    Attributes:
        start: The sequence after which the delivery starts.
        numbering: Converts JetStream's sequences to the sequences of frames.
        last: The sequence of the room's last frame, if the reply has it.
        stored_at: When frame `start` was stored. Set only if the request had no checkpoint, or its frame was lost.
        log: The sequence of the room's last record, or 0.
        lost_until: While a node reports a loss, the sequence after which nothing is missing.
        last_loss: The end of the latest loss without a discontinuity, even if no node reports that loss now, or 0.
        purged_through: The room's limits have removed its frames up to this sequence, or 0.
        has_slow_heartbeat: Whether the node has granted the request for a slow idle heartbeat.
    """

    start: int
    numbering: Numbering
    last: int | None
    stored_at: int | None
    log: int
    lost_until: int | None = None
    last_loss: int = 0
    purged_through: int = 0
    has_slow_heartbeat: bool = False

    @property
    def intact_after(self) -> int:
        """The sequence after which the bus is not known to have lost any frame."""
        return max(self.numbering.last_discontinuity, self.lost_until or 0, self.last_loss)


class Start(NamedTuple):
    """Where reading began.

    Attributes:
        bookmark: The place, which a rollback replaces.
        after: The first delivery's start.
        intact_after: The sequence after which the bus was not known to have lost any frame.
    """

    bookmark: Bookmark
    after: int
    intact_after: int = 0


class Opening(NamedTuple):
    """The result of opening a delivery.

    Attributes:
        start: Where reading begins. Set only for the first delivery, and after a rollback.
        losses: For each place where the bus may have lost frames: the next sequence, and the cause.
    """

    start: Start | None
    losses: list[tuple[int, str]]


class ReadCursor:
    """One reader's place. `RoomReader` describes `since` and `follow`.

    The frame of a position is read again, for its remaining messages and to check the next frame against it. That can
    make the node read half of its store. It is left out only for a finished frame that is also `last_verified`, the
    last frame that the replay state covers.
    """

    def __init__(
        self, since: Position | Bookmark | datetime | RewindRange | None, *, follow: bool, last_verified: int = 0
    ) -> None:
        self.start: Start | None = None
        self._since, self.checkpoint = since if isinstance(since, Bookmark) else (since, NO_CHECKPOINT)
        self._follow = follow
        self._through = since.through if isinstance(since, RewindRange) else None
        self._after = max(0, self._since.sequence - 1) if isinstance(self._since, Position) else None
        if self._since == Position(last_verified, END_OF_FRAME):
            self._after = last_verified
        self._moved = False  # whether the checkpoint has advanced since the start
        self._end: int | None = None  # the room's last frame when reading began, if not following
        self._remaining: int | None = None  # unread frames that were already stored when reading began
        self._last_discontinuity = 0
        self._idle_through = 0  # the room had no unread frame up to this sequence
        self._knows_of_loss = False

    @property
    def bookmark(self) -> Bookmark | None:
        """Where to resume after the frames that were returned so far, or None if reading has not begun."""
        if self._moved:
            return Bookmark(Position(self.checkpoint.sequence + 1, -1), self.checkpoint)
        return self.start.bookmark if self.start else None

    def request(self) -> dict[str, object]:
        """Return the fields of a delivery request that select its frames."""
        since = self._since
        after = self._after
        fields: dict[str, object] = {"after": after} if self._follow else {"after": after, "last": True}
        if not isinstance(since, RewindRange):
            fields["checkpoint"] = {"frame": self.checkpoint.sequence, "stored_at": self.checkpoint.stored_at}
        if after is None and isinstance(since, RewindRange):
            fields |= {"after": since.after, "rewind": {"frames": since.frames, "bytes": since.size}}
        elif after is None and isinstance(since, datetime):
            fields["time"] = max(0, int(since.timestamp() * 1000))
        return fields

    def open(self, reply: DeliveryReply) -> Opening:
        """Continue with the delivery that answers `request`.

        Raises:
            FrameMissingError: The delivery starts elsewhere. The cursor is unchanged, so another node can be tried.
            VerificationError: The node did not rewind.
        """
        losses = []
        rolled_back = reply.stored_at is not None and self.checkpoint.sequence > 0
        if rolled_back:
            self._roll_back(reply.start)
            losses.append((reply.start + 1, ROLLED_BACK))
        else:
            self._check_start(reply.start)
        self._after = reply.start
        self._end = reply.last if self._end is None else self._end
        if reply.stored_at is not None:
            self.advance(reply.start, reply.stored_at)
        losses += self._record_discontinuities(reply)
        if reply.lost_until is not None and not self._knows_of_loss:
            self._knows_of_loss = True
            is_covered = rolled_back or any(sequence > reply.lost_until for sequence, _ in losses)
            if not is_covered and self._crosses_unreported_loss(reply, reply.lost_until):
                losses.append((reply.lost_until + 1, LOSS_REPORTED))
        if self.start is not None and not rolled_back:
            return Opening(None, losses)
        position = self._since if isinstance(self._since, Position) else Position(reply.start + 1, -1)
        after = self.start.after if self.start else reply.start
        self.start = Start(Bookmark(position, self.checkpoint), after, reply.intact_after)
        self._moved = False
        return Opening(self.start, losses)

    def _roll_back(self, start: int) -> None:
        """Continue after frame `start`, because the node no longer has the checkpoint's frame."""
        self._since = Position(start + 1, -1)
        self.checkpoint = self.checkpoint.roll_back()
        self._end = None
        self._last_discontinuity = 0
        self._idle_through = 0

    @property
    def _is_resuming(self) -> bool:
        return self.start is not None or (isinstance(self._since, Position) and self._since != START)

    def _crosses_unreported_loss(self, reply: DeliveryReply, lost_until: int) -> bool:
        """Return whether the delivery starts before the end of a loss that no discontinuity reports to this reader."""
        if self.start is None and self._since is None:
            return False  # only new messages are wanted
        if self._is_resuming and any(number == lost_until for _, number in reply.numbering.discontinuities):
            return False
        since = self._since
        last_read = since.sequence if isinstance(since, Position) and since.offset >= 0 else 0
        return max(reply.start, self.checkpoint.sequence, last_read) <= lost_until

    def _record_discontinuities(self, reply: DeliveryReply) -> list[tuple[int, str]]:
        """Record the stream's discontinuities, and return the losses that are new to a resuming reader."""
        losses = []
        for _, number in reply.numbering.discontinuities:
            if self._is_resuming and number > max(reply.start, self._last_discontinuity):
                losses.append((number + 1, RESTORED))
            self._last_discontinuity = max(self._last_discontinuity, number)
        return losses

    def _check_start(self, start: int) -> None:
        if self._after is not None and start != self._after:
            raise FrameMissingError(
                f"the stream ends at frame {start}, before {self._after}: "
                "frames are missing, or the position is from another bus"
            )
        if self._after is None and isinstance(self._since, RewindRange) and 0 < (self._since.after or 0) <= start:
            raise VerificationError(
                f"requested the messages before frame {self._since.after}, but the node did not rewind that far"
            )

    def has_unread_through(self, sequence: int) -> bool:
        """Return whether the room may have had a frame up to `sequence` that the reader has yet to get."""
        since = self._since
        last_read = since.sequence if isinstance(since, Position) and since.offset >= 0 else 0
        return sequence > max(self._after or 0, last_read, self._idle_through)

    def is_at_end(self, sequence: int) -> bool:
        """Return whether the room is known to have had no later frame when reading began."""
        return self._end is not None and sequence >= self._end

    def is_beyond_range(self, sequence: int) -> bool:
        return self._through is not None and sequence > self._through

    def first_offset(self, sequence: int) -> int:
        """Return the offset of a frame's first unread message."""
        return self._since.offset + 1 if isinstance(self._since, Position) and sequence == self._since.sequence else 0

    def advance(self, sequence: int, stored_at: int, sent_at: int = 0) -> None:
        """Move the checkpoint to a frame."""
        self.checkpoint = self.checkpoint.advance(sequence, stored_at, sent_at)
        self._moved = True

    def step(self, frame: DeliveredFrame | Idle) -> bool:
        """Record that a frame was returned or the delivery is idle, and return whether reading is complete."""
        if isinstance(frame, Idle):
            self._remaining = 0
            self._idle_through = frame.sequence
        else:
            self._after = frame.sequence
            self._remaining = frame.pending if self._remaining is None else min(self._remaining - 1, frame.pending)
        # A lagging replica reports nothing pending too early, so also wait for the leader's last frame.
        return not self._follow and self._remaining <= 0 and frame.sequence >= (self._end or 0)
