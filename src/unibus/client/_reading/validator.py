"""Validates decrypted frames against the room's log and the directory.

A frame is accepted only if:

1. It is not a replay. Its counter is new in its session, and no earlier run saw it at another sequence. A live frame
   was sent recently, and stored frames arrive in counter order (see `frame_order`).
2. The heads that it names are in this client's verified logs. Otherwise the logs have forked.
3. The sender had write access, and their device was active, at those heads and at the newest heads named by any earlier
   frame, so nobody can send after their removal became known. In an idle room, locally known heads count too (see
   `record_idle`). The timestamp must also precede the removal: whoever names old heads must backdate the frame.
4. It uses the epoch that was current at its room head, and the logs up to its heads show nobody with that key leaving
   the room or the bus, or revoking a device. A sender who knows of that must rotate the key first.
"""

from bisect import bisect_right
from operator import itemgetter

from unibus._errors import (
    FrameInvalidError,
    FrameReorderedError,
    FrameReplayedError,
    LogForkedError,
    LogRolledBackError,
    OldEpochError,
)
from unibus.client._checkpoint import Watermark
from unibus.client._state.frame_order import MAX_CLOCK_SKEW, SESSION_START, Gap, OrderTracker, SessionCursor, detect_gap
from unibus.client._state.replay_state import ReplayState
from unibus.client._state.sender_lru import PerSenderLRU
from unibus.crypto.frames import Envelope, FrameContent
from unibus.model.directory import Directory
from unibus.model.room import VerifiedRoom

MAX_SESSIONS = 4096
MAX_LIVE_FRAME_AGE = 600
"""Seconds by which a live frame may predate the start of reading: 300 for the sender's retries, plus clock skew."""
IDLE_GRACE_PERIOD = 300.0
"""Idle seconds after which known removals apply to all later frames. Until then a removed member's last frames may
still be in flight, because a replica can lag by 180 s.
"""
REORDER_WINDOW = 256  # how far a counter may be behind the highest one of its session


class ReplayWindow:
    """Detects duplicate counters per sender and session, in bounded memory."""

    def __init__(self) -> None:
        self._sessions: PerSenderLRU[tuple[int, set[int]]] = PerSenderLRU(MAX_SESSIONS)

    def record(self, envelope: Envelope) -> None:
        """Record a frame.

        Raises:
            FrameReplayedError: Its counter was seen before or is outside the window.
        """
        key = (envelope.device.nkey, envelope.session)
        newest, recent = self._sessions.get(key) or (-1, set())
        if envelope.counter in recent or envelope.counter <= newest - REORDER_WINDOW:
            raise FrameReplayedError(
                f"frame {envelope.counter} of a session of {envelope.device.nkey[:12]}… was already delivered"
            )
        newest = max(newest, envelope.counter)
        recent.add(envelope.counter)
        if len(recent) > 2 * REORDER_WINDOW:
            recent = {counter for counter in recent if counter > newest - REORDER_WINDOW}
        self._sessions.put(key, (newest, recent))


class FrameValidator:
    """Validates the frames of one reader of one room, in delivery order.

    Order and completeness are checked only after `start`, because signals may be lost or reordered.

    Args:
        replay_state: What this identity has received in the room, across runs.
        live_after: For a live reader, the highest sequence received before it started. None when reading history.
        now: When a live reader started, in Unix seconds.
    """

    def __init__(
        self, replay_state: ReplayState | None = None, live_after: int | None = None, now: float = 0.0
    ) -> None:
        self._replay_state = ReplayState() if replay_state is None else replay_state
        self._before_start = (
            Watermark() if live_after is None else Watermark(live_after, self._replay_state.latest_sent_at)
        )
        self._before_rollback = Watermark()
        self._min_sent_at = 0.0 if live_after is None else now - MAX_LIVE_FRAME_AGE
        self._order: OrderTracker | None = None
        self._from_start = False
        self._contiguous_after = 0
        self._replay_window = ReplayWindow()
        # The oldest heads at which write access is checked. A live reader starts from the newest that any run has seen,
        # because looking them up by a frame's sequence would let the node choose older ones.
        self._room_floor, self._directory_floor = (0, 0) if live_after is None else self._replay_state.heads()
        self._last_sequence = 0
        # Remaining idle seconds, and the room and directory heads to enforce after them; see `record_idle`.
        self._pending_heads: tuple[float, tuple[int, int]] | None = None
        self._revocations: list[tuple[int, int | None]] = []  # see `VerifiedRoom.holder_revocations`
        self._revocations_key = (0, 0)  # room head and last revocation for which that list was computed

    def start(self, after: int) -> None:
        """Expect all stored frames after sequence `after`, in order."""
        self._order = OrderTracker()
        self._from_start = after == 0
        self._contiguous_after = self._last_sequence = after
        self._replay_state.mark_contiguous(after, after)

    def reject_repeats(self, before_rollback: Watermark) -> None:
        """Reject the frames that were delivered before a rollback of the stream, even at their old sequences."""
        self._before_rollback = before_rollback

    def _live_after(self, sent_at: int) -> int | None:
        """Return the `live_after` of `ReplayState.check` for a frame with the timestamp `sent_at`.

        A frame that was delivered before a live reader started, or before a rollback, must not be delivered again. A
        watermark does not apply to a frame with a later timestamp, because the signed timestamp proves that the frame
        is new. A sequence proves nothing, because the node assigns it.
        """
        marks = (self._before_start, self._before_rollback)
        return max((mark.sequence for mark in marks if sent_at <= mark.sent_at), default=None)

    def forget_heads(self) -> None:
        """Forget what earlier frames said about the logs, because the logs were rolled back."""
        self._room_floor = self._directory_floor = 0
        self._pending_heads = None
        self._revocations_key = (0, 0)

    def advance(self, sequence: int, *, rejected: bool) -> None:
        """Record that all frames from `start` up to `sequence` were delivered."""
        self._last_sequence = sequence
        if rejected:
            # Rejected frames are not persisted, so restart the range or a later run would report them as missing.
            self._contiguous_after = sequence
            self._replay_state.mark_rejected(sequence)
        else:
            self._replay_state.mark_contiguous(self._contiguous_after, sequence)

    def record_idle(self, seconds: float, room: VerifiedRoom, directory: Directory, head_start: float = 0.0) -> bool:
        """Record idle time, and return whether newer heads are enforced from now on.

        Normally a removal is enforced once another member's frame names it. In a room where nobody else sends, a
        removed member could go on forever with the node's help, so our own heads apply after `IDLE_GRACE_PERIOD`.
        Idleness is measured locally, because the node could always claim that more frames are pending.
        A caller that reports idle time only rarely shortens the period by `head_start` seconds, so as not to be late.
        """
        if self._pending_heads is None:
            current = (room.head.sequence, directory.last_revocation)
            enforced = self._enforced_heads(self._last_sequence + 1)
            if current[0] > enforced[0] or current[1] > enforced[1]:
                self._pending_heads = IDLE_GRACE_PERIOD - head_start, current
            return False
        remaining, heads = self._pending_heads
        if remaining > seconds:
            self._pending_heads = remaining - seconds, heads
            return False
        self._pending_heads = None
        self._raise_floors(*heads)
        self._replay_state.record_heads(self._last_sequence, *heads)
        return True

    def find_gap(self, envelope: Envelope, sequence: int) -> Gap | None:
        """Return the gap before a frame whose signature has been verified, if there is one."""
        return (
            None if self._order is None else detect_gap(envelope, self._session_cursor(self._order, envelope, sequence))
        )

    def _session_cursor(self, order: OrderTracker, envelope: Envelope, sequence: int) -> SessionCursor | None:
        cursor = order.get_cursor(envelope)
        if cursor is not None:
            return cursor
        if self._from_start and envelope.device.nkey not in order.evicted_senders:
            return SESSION_START
        return self._replay_state.get_cursor(envelope, sequence)

    def accept(
        self, envelope: Envelope, content: FrameContent, room: VerifiedRoom, directory: Directory, sequence: int = 0
    ) -> None:
        """Validate and record a frame.

        The frame's device must be in `directory`. `sequence` is 0 for a frame that is not in the stream.

        Raises:
            FrameReplayedError: The frame was delivered before, or is too old to be live.
            FrameReorderedError: A later frame of its session came first.
            LogRolledBackError: The frame names records that the node does not have.
            LogForkedError: The frame names heads that differ from ours.
            FrameInvalidError: The sender had no write access.
            OldEpochError: The frame uses an outdated key.
        """
        out_of_order = self._order is not None and self._order.record(
            envelope, content.sent_at, self._session_cursor(self._order, envelope, sequence)
        )
        handle = directory.handle_of(directory.user_of(envelope.device))
        _check_heads(handle, content, room, directory)
        self._check_write_access(envelope, content, room, directory, sequence)
        _check_sent_before_removal(handle, envelope, content, room, directory)
        self._check_room_key(handle, envelope, content, room, directory)
        self._check_replay(handle, envelope, content, sequence)
        if out_of_order:
            raise FrameReorderedError(f"a frame from {handle} arrived out of order, after frames that were sent later")
        self._record(envelope, content, sequence)

    def _check_replay(self, handle: str, envelope: Envelope, content: FrameContent, sequence: int) -> None:
        """Check that the frame is not a replay, and add its counter to the replay window."""
        if content.sent_at / 1000 < self._min_sent_at:
            raise FrameReplayedError(
                f"a frame from {handle} was delivered as new but sent long ago: it is a replay, it arrived too late,"
                " or a clock is wrong"
            )
        if sequence:
            self._replay_state.check(envelope, content.sent_at, sequence, self._live_after(content.sent_at))
        self._replay_window.record(envelope)

    def _check_write_access(
        self, envelope: Envelope, content: FrameContent, room: VerifiedRoom, directory: Directory, sequence: int
    ) -> None:
        sender = directory.user_of(envelope.device)
        handle = directory.handle_of(sender)
        room_floor, directory_floor = self._enforced_heads(sequence)
        for head in {content.room_head.sequence, max(content.room_head.sequence, room_floor)}:
            if not room.could_write(sender, head):
                raise FrameInvalidError(f"{handle} could not write in this room when this was sent")
        for head in {content.directory_head.sequence, max(content.directory_head.sequence, directory_floor)}:
            if directory.active_user_of(envelope.device, head) is None:
                problem = (
                    "used a device that was not active"
                    if directory.active_at(sender, head)
                    else "was not an active user"
                )
                raise FrameInvalidError(f"{handle} {problem} when this was sent")

    def _check_room_key(
        self, handle: str, envelope: Envelope, content: FrameContent, room: VerifiedRoom, directory: Directory
    ) -> None:
        if room.epoch_at(content.room_head.sequence) != envelope.epoch:
            raise OldEpochError(
                f"{handle} used the key of epoch {envelope.epoch}, which was not current when this was sent"
            )
        if self._key_is_exposed(room, directory, content):
            raise OldEpochError(
                f"{handle} sent this without first rotating the room key, so a former member or revoked device can "
                "decrypt it; tell a room owner"
            )

    def _enforced_heads(self, sequence: int) -> tuple[int, int]:
        """Return the newest room and directory heads named before `sequence`, in any run."""
        room, directory = self._replay_state.heads(sequence)
        return max(self._room_floor, room), max(self._directory_floor, directory)

    def _record(self, envelope: Envelope, content: FrameContent, sequence: int) -> None:
        self._raise_floors(content.room_head.sequence, content.directory_head.sequence)
        if sequence:
            self._replay_state.record(envelope, content, sequence)
            self._pending_heads = None

    def _raise_floors(self, room: int, directory: int) -> None:
        self._room_floor = max(self._room_floor, room)
        self._directory_floor = max(self._directory_floor, directory)

    def _key_is_exposed(self, room: VerifiedRoom, directory: Directory, content: FrameContent) -> bool:
        """Return whether a former member or revoked device holds the room key, as of the frame's heads."""
        # The cache is keyed on our heads. With the frame's heads, a sender could force a recomputation for every frame.
        cache_key = (room.head.sequence, directory.last_revocation)
        if self._revocations_key != cache_key:
            self._revocations = room.holder_revocations(directory)
            self._revocations_key = cache_key
        room_sequence = content.room_head.sequence
        index = bisect_right(self._revocations, room_sequence, key=itemgetter(0))
        revocation = self._revocations[index - 1][1] if index else None
        return room.leaver_held_key(room_sequence) or (
            revocation is not None and revocation <= content.directory_head.sequence
        )


def _check_heads(handle: str, content: FrameContent, room: VerifiedRoom, directory: Directory) -> None:
    """Check that the heads that a frame names are in this client's verified logs."""
    if content.room_head.sequence > room.head.sequence or content.directory_head.sequence > directory.head.sequence:
        raise LogRolledBackError(
            f"{handle} refers to records that the node does not have: the node or {handle} is misbehaving"
        )
    if room.head_at(content.room_head.sequence) != content.room_head:
        raise LogForkedError(f"{handle} has a different log of this room: the node or {handle} is misbehaving")
    if directory.head_at(content.directory_head.sequence) != content.directory_head:
        raise LogForkedError(f"{handle} has a different directory: the node or {handle} is misbehaving")


def _check_sent_before_removal(
    handle: str, envelope: Envelope, content: FrameContent, room: VerifiedRoom, directory: Directory
) -> None:
    device = directory.devices[envelope.device]
    removal_times = room.write_access_ended_at(device.user), device.revoked_at
    # The sender's clock and the remover's clock may each be skewed.
    if any(
        removed_at is not None and content.sent_at / 1000 > removed_at + 2 * MAX_CLOCK_SKEW
        for removed_at in removal_times
    ):
        raise FrameInvalidError(
            f"the frame's timestamp is after {handle} lost write access: "
            "their client ignored the change, or a clock is wrong"
        )
