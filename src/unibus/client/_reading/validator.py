"""Validates decrypted frames against the room's log and the directory.

A frame is accepted only if:

1. It is not a replay. Its counter is new in its session, and no earlier run saw it at another sequence. A live frame
   was sent recently, and stored frames arrive in counter order (see `frame_order`).
2. The heads that it names are in this client's verified logs. Otherwise the logs have forked.
3. The sender had write access at those heads and at the newest heads named by any earlier frame, so nobody can send
   after their removal became known. In an idle room, locally known heads count too (see `record_idle`). The timestamp
   must also precede any removal, so a frame that names old heads must carry an old time, which applications can see.
4. It uses the epoch that was current at its room head, and by its heads nobody with that key had left the room or
   the bus. A sender who knows of a departure must rotate the key first.
"""

from bisect import bisect_right
from operator import itemgetter

from unibus.client._state.frame_order import CLOCKS, NOT_BEGUN, Gap, Order, Track, gap
from unibus.client._state.replay_state import ReplayState
from unibus.client._state.sender_lru import PerSenderLRU
from unibus.crypto.frames import Content, Envelope
from unibus.errors import (
    FrameInvalidError,
    FrameReorderedError,
    FrameReplayedError,
    LogForkedError,
    LogRolledBackError,
    OldEpochError,
)
from unibus.model.directory import Directory
from unibus.model.room import Room

SESSIONS_KEPT = 4096
LATELY = 600
"""Seconds by which a live frame may predate the start of reading: 300 for the sender's retries, plus clock skew."""
QUIET = 300.0
"""Idle seconds after which known removals apply to all later frames. Until then a removed member's last frames may
still be in flight, because a replica can lag by 180 s.
"""
REORDER = 256  # how far a counter may be behind the highest one of its session


class Replays:
    """Detects duplicate counters per sender and session, in bounded memory."""

    def __init__(self) -> None:
        self._sessions: PerSenderLRU[tuple[int, set[int]]] = PerSenderLRU(SESSIONS_KEPT)

    def admit(self, envelope: Envelope) -> None:
        """Record a frame.

        Raises:
            FrameReplayedError: Its counter was seen before or is outside the window.
        """
        key = (envelope.sender, envelope.session)
        newest, recent = self._sessions.get(key) or (-1, set())
        if envelope.counter in recent or envelope.counter <= newest - REORDER:
            raise FrameReplayedError(
                f"frame {envelope.counter} of a session of {envelope.sender[:12]}… was already delivered"
            )
        newest = max(newest, envelope.counter)
        recent.add(envelope.counter)
        if len(recent) > 2 * REORDER:
            recent = {counter for counter in recent if counter > newest - REORDER}
        self._sessions.put(key, (newest, recent))


class FrameValidator:
    """Validates the frames of one reader of one room, in delivery order.

    Order and completeness are checked only after `start`, because signals may be lost or reordered.

    Args:
        replay_state: What this identity has received in the room, across runs.
        live_after: For a live reader, the highest sequence received before it started. None when reading history.
        now: When a live reader started, in Unix seconds.
    """

    def __init__(self, seen: ReplayState | None = None, begun: int | None = None, now: float = 0.0) -> None:
        self._seen = ReplayState() if seen is None else seen
        self._begun = begun
        self._sent_after = 0.0 if begun is None else now - LATELY
        self._order: Order | None = None
        self._from_start = False
        self._whole_after = 0
        self._replays = Replays()
        # Sequences are untrusted: a live frame follows all earlier ones, whatever its sequence.
        self._room_seen, self._directory_seen = (0, 0) if begun is None else self._seen.heads()
        self._last = 0
        # Remaining idle seconds, and the room and directory heads to enforce after them; see `record_idle`.
        self._aging: tuple[float, tuple[int, int]] | None = None
        self._revoked: list[tuple[int, int | None]] = []  # see `Room.revocations`
        self._revoked_by = (0, 0)  # room head and last revocation for which that list was computed

    def begin(self, after: int) -> None:
        """Expect all stored frames after sequence `after`, in order."""
        self._order = Order()
        self._from_start = after == 0
        self._whole_after = self._last = after
        self._seen.cover(after, after)

    def passed(self, at: int, *, refused: bool) -> None:
        """Record that all frames from `start` up to `sequence` were delivered."""
        self._last = at
        if refused:
            # Rejected frames are not persisted, so restart the range or a later run would report them as missing.
            self._whole_after = at
            self._seen.uncover(at)
        else:
            self._seen.cover(self._whole_after, at)

    def waited(self, seconds: float, room: Room, directory: Directory) -> bool:
        """Record idle time, and return whether newer heads are enforced from now on.

        Otherwise a removed member, helped by the server, could send forever in a room where nobody else does. The
        server's pending count is ignored, because it could always claim that more frames are coming.
        """
        if self._aging is None:
            found, known = (room.head.sequence, directory.last_revocation), self._known(self._last + 1)
            if found[0] > known[0] or found[1] > known[1]:
                self._aging = QUIET, found
            return False
        left, heads = self._aging
        if left > seconds:
            self._aging = left - seconds, heads
            return False
        self._aging = None
        self._learn(*heads)
        self._seen.learn(self._last, *heads)
        return True

    def gap(self, envelope: Envelope, at: int) -> Gap | None:
        """Return the gap before a frame whose signature has been verified, if there is one."""
        return None if self._order is None else gap(envelope, self._track(self._order, envelope, at))

    def _track(self, order: Order, envelope: Envelope, at: int) -> Track | None:
        shown = order.track(envelope)
        if shown is not None:
            return shown
        if self._from_start and envelope.sender not in order.forgot:
            return NOT_BEGUN
        return self._seen.track(envelope, at)

    def accept(self, envelope: Envelope, content: Content, room: Room, directory: Directory, at: int = 0) -> None:
        """Validate and record a frame, given up-to-date logs. `sequence` is 0 for a frame that is not stored.

        Raises:
            FrameReplayedError: The frame was delivered before, or is too old to be live.
            FrameReorderedError: A later frame of its session came first.
            LogRolledBackError: It names records that the server does not have.
            LogForkedError: It names heads that differ from ours.
            FrameInvalidError: The sender had no write access.
            OldEpochError: It uses an outdated key.
        """
        late = self._order is not None and self._order.meet(
            envelope, content.sent_at, self._track(self._order, envelope, at)
        )
        self._check_heads(envelope, content, room, directory, at)
        if content.sent_at / 1000 < self._sent_after:
            who = directory.handle_of(envelope.sender)
            raise FrameReplayedError(
                f"a frame from {who} was delivered as new but sent long ago: it is a replay, or a clock is wrong"
            )
        if at:
            self._seen.check(envelope, content.sent_at, at, self._begun)
        self._replays.admit(envelope)
        if late:
            who = directory.handle_of(envelope.sender)
            raise FrameReorderedError(f"a frame from {who} arrived out of order, after frames that were sent later")
        self._note(envelope, content, at)

    def _check_heads(self, envelope: Envelope, content: Content, room: Room, directory: Directory, at: int) -> None:
        who = directory.handle_of(envelope.sender)
        if content.room_head.sequence > room.head.sequence or (
            content.directory_head.sequence > directory.head.sequence
        ):
            raise LogRolledBackError(
                f"{who} refers to records that the server does not have: the server or {who} is misbehaving"
            )
        if room.head_at(content.room_head.sequence) != content.room_head:
            raise LogForkedError(f"{who} has a different log of this room: the server or {who} is misbehaving")
        if directory.head_at(content.directory_head.sequence) != content.directory_head:
            raise LogForkedError(f"{who} has a different directory: the server or {who} is misbehaving")
        room_seen, directory_seen = self._known(at)
        for head in {content.room_head.sequence, max(content.room_head.sequence, room_seen)}:
            if not room.could_write(envelope.sender, head):
                raise FrameInvalidError(f"{who} could not write in this room when this was sent")
        for head in {content.directory_head.sequence, max(content.directory_head.sequence, directory_seen)}:
            if not directory.active_at(envelope.sender, head):
                raise FrameInvalidError(f"{who} was not an active user when this was sent")
        _check_time(who, envelope, content, room, directory)
        if room.epoch_at(content.room_head.sequence) != envelope.epoch:
            raise OldEpochError(
                f"{who} used the key of epoch {envelope.epoch}, which was not current when this was sent"
            )
        if self._spent(room, directory, content):
            raise OldEpochError(f"{who} knowingly used a key that a former member holds")

    def _known(self, at: int) -> tuple[int, int]:
        """Return the newest room and directory heads named before `sequence`, in any run."""
        room, directory = self._seen.heads(at)
        return max(self._room_seen, room), max(self._directory_seen, directory)

    def _note(self, envelope: Envelope, content: Content, at: int) -> None:
        self._learn(content.room_head.sequence, content.directory_head.sequence)
        if at:
            self._seen.note(envelope, content, at)
            self._aging = None

    def _learn(self, room: int, directory: int) -> None:
        self._room_seen, self._directory_seen = max(self._room_seen, room), max(self._directory_seen, directory)

    def _spent(self, room: Room, directory: Directory, content: Content) -> bool:
        """Return whether a former member holds the room key, as of the heads that the frame names."""
        newest = (room.head.sequence, directory.last_revocation)
        if self._revoked_by != newest:  # not keyed on the frame's heads, which would let senders defeat the cache
            self._revoked_by, self._revoked = newest, room.revocations(directory)
        known = content.room_head.sequence
        before = bisect_right(self._revoked, known, key=itemgetter(0))
        revoked = self._revoked[before - 1][1] if before else None
        return room.left_with_key(known) or (revoked is not None and revoked <= content.directory_head.sequence)


def _check_time(who: str, envelope: Envelope, content: Content, room: Room, directory: Directory) -> None:
    since = room.silent_since(envelope.sender), directory.gone_since(envelope.sender)
    # The sender's clock and the remover's clock may each be skewed.
    if any(at is not None and content.sent_at / 1000 > at + 2 * CLOCKS for at in since):
        raise FrameInvalidError(
            f"the frame's timestamp is after {who} lost write access: it names outdated heads, or a clock is wrong"
        )
