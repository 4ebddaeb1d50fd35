"""Whether an opened frame may be believed: pure rules over the frame, the room's log and the directory.

A frame is accepted only if
1. it has not been seen: its counter is new within its sender's session, and it was not shown elsewhere in another run;
   what is shown as new was sent lately; and what is stored comes after all that were made before it: see `order`;
2. the heads that the sender names are in the logs that this client verified: else the two were shown different logs;
3. the sender could write in the room at those heads, and also at the newest head that any earlier frame of the
   room named: nobody is heard again after their removal became known. What this client itself has known for long
   while nobody spoke counts as if a frame had named it: see `waited`. And nobody says to have sent it after they had
   gone: so who dates back has to give the time of then, too, and programs can go by that;
4. it is under the epoch that was current at the head it names, and nobody who holds that epoch's key had left the
   room or the bus by the heads it names: who knows of a departure never goes on under the old key.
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
"""How many seconds before a reading of what is new began its first frames may have been sent: a sender gives up after
300, and two clocks may differ."""
QUIET = 300.0
"""Seconds of waiting, with no frame that is believed, after which whoever speaks must know what was known all the time.
Before that, the last frames of who was removed may be on their way: a replica of a cluster may be 180 s behind."""
REORDER = 256  # how far behind the newest counter of a session a frame may come


class Replays:
    """Which frames were seen, per sender and session. Bounded in both."""

    def __init__(self) -> None:
        self._sessions: PerSenderLRU[tuple[int, set[int]]] = PerSenderLRU(SESSIONS_KEPT)

    def admit(self, envelope: Envelope) -> None:
        """Note the frame. Raises FrameReplayedError for one that was seen or comes far too late."""
        key = (envelope.sender, envelope.session)
        newest, recent = self._sessions.get(key) or (-1, set())
        if envelope.counter in recent or envelope.counter <= newest - REORDER:
            raise FrameReplayedError(
                f"frame {envelope.counter} of a session of {envelope.sender[:12]}… was shown again"
            )
        newest = max(newest, envelope.counter)
        recent.add(envelope.counter)
        if len(recent) > 2 * REORDER:
            recent = {counter for counter in recent if counter > newest - REORDER}
        self._sessions.put(key, (newest, recent))


class FrameValidator:
    """The rules for one reader of one room, in the order in which the bus shows the frames.

    `seen` is what this identity was shown of the room, `begun` the number up to which that was when a reading of what
    is new began, at the Unix time `now`; None where history is read; see `seen`. Where all that is stored is read,
    `begin` says from where on; without that, frames may be missing and come in any order, as signals do.
    """

    def __init__(self, seen: ReplayState | None = None, begun: int | None = None, now: float = 0.0) -> None:
        self._seen = ReplayState() if seen is None else seen
        self._begun = begun
        self._sent_after = 0.0 if begun is None else now - LATELY
        self._order: Order | None = None
        self._from_start = False
        self._whole_after = 0
        self._replays = Replays()
        # Numbers are the server's word: what is new comes after all that was shown, whatever number it has.
        self._room_seen, self._directory_seen = (0, 0) if begun is None else self._seen.heads()
        self._last = 0  # the number up to which all was shown
        # For how long no frame must come until these heads count as known, of room and directory; see `waited`.
        self._aging: tuple[float, tuple[int, int]] | None = None
        self._revoked: list[tuple[int, int | None]] = []  # see `Room.revocations`
        self._revoked_by = (0, 0)  # the newest record of the room, and the latest revocation, when that was asked

    def begin(self, after: int) -> None:
        """All that is stored after the number `after` will be shown from here on, in its order."""
        self._order = Order()
        self._from_start = after == 0
        self._whole_after = self._last = after
        self._seen.cover(after, after)

    def passed(self, at: int, *, refused: bool) -> None:
        """What stands at the number `at` was shown, and all before it since `begin`."""
        self._last = at
        if refused:
            # What was refused is not remembered, and must not be called missing by a later run: that knows less then.
            self._whole_after = at
            self._seen.uncover(at)
        else:
            self._seen.cover(self._whole_after, at)

    def waited(self, seconds: float, room: Room, directory: Directory) -> bool:
        """Nothing was there to be shown for so long, while this was known. Whether more counts as known from here on.

        Who was removed could else go on for ever with the server's help, in a room where nobody else speaks. What the
        server says of the end does not count: it could say for ever that more is to come.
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
        """What is missing before the frame, if it is one that its sender made."""
        return None if self._order is None else gap(envelope, self._track(self._order, envelope, at))

    def _track(self, order: Order, envelope: Envelope, at: int) -> Track | None:
        shown = order.track(envelope)
        if shown is not None:
            return shown
        if self._from_start and envelope.sender not in order.forgot:
            return NOT_BEGUN
        return self._seen.track(envelope, at)

    def accept(self, envelope: Envelope, content: Content, room: Room, directory: Directory, at: int = 0) -> None:
        """Return if the frame may be believed, which the bus shows under the number `at`: 0 if it is not stored.

        `room` and `directory` are as new as the server shows.

        Raises LogRolledBackError, LogForkedError, FrameInvalidError, OldEpochError, FrameReplayedError, FrameReorderedError.
        """
        late = self._order is not None and self._order.meet(
            envelope, content.sent_at, self._track(self._order, envelope, at)
        )
        self._check_heads(envelope, content, room, directory, at)
        if content.sent_at / 1000 < self._sent_after:
            who = directory.handle_of(envelope.sender)
            raise FrameReplayedError(
                f"a frame of {who} is shown as new, and was sent long ago: an old one, or a clock is wrong"
            )
        if at:
            self._seen.check(envelope, content.sent_at, at, self._begun)
        self._replays.admit(envelope)
        if late:
            who = directory.handle_of(envelope.sender)
            raise FrameReorderedError(
                f"a frame of {who} comes after later ones: it was not stored in the order of sending"
            )
        self._note(envelope, content, at)

    def _check_heads(self, envelope: Envelope, content: Content, room: Room, directory: Directory, at: int) -> None:
        who = directory.handle_of(envelope.sender)
        if content.room_head.sequence > room.head.sequence or (
            content.directory_head.sequence > directory.head.sequence
        ):
            raise LogRolledBackError(f"{who} names records that the server does not show: one of the two is lying")
        if room.head_at(content.room_head.sequence) != content.room_head:
            raise LogForkedError(f"{who} was shown another log of this room than you: the server or {who} is lying")
        if directory.head_at(content.directory_head.sequence) != content.directory_head:
            raise LogForkedError(f"{who} was shown another directory than you: the server or {who} is lying")
        room_seen, directory_seen = self._known(at)
        for head in {content.room_head.sequence, max(content.room_head.sequence, room_seen)}:
            if not room.could_write(envelope.sender, head):
                raise FrameInvalidError(f"{who} could not write in this room when this was sent")
        for head in {content.directory_head.sequence, max(content.directory_head.sequence, directory_seen)}:
            if not directory.active_at(envelope.sender, head):
                raise FrameInvalidError(f"{who} was not on the bus when this was sent")
        _check_time(who, envelope, content, room, directory)
        if room.epoch_at(content.room_head.sequence) != envelope.epoch:
            raise OldEpochError(
                f"{who} used the key of epoch {envelope.epoch}, which was not the room's when this was sent"
            )
        if self._spent(room, directory, content):
            raise OldEpochError(f"{who} knew that somebody had gone and still used a key which that one holds")

    def _known(self, at: int) -> tuple[int, int]:
        """The newest heads of room and directory that were named before the number `at`, in any run."""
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
        """Whether, by the heads that the frame names, somebody has the room's key who is no longer a member."""
        newest = (room.head.sequence, directory.last_revocation)
        if self._revoked_by != newest:  # and never for a frame alone: its sender chooses which heads it names
            self._revoked_by, self._revoked = newest, room.revocations(directory)
        known = content.room_head.sequence
        before = bisect_right(self._revoked, known, key=itemgetter(0))
        revoked = self._revoked[before - 1][1] if before else None
        return room.left_with_key(known) or (revoked is not None and revoked <= content.directory_head.sequence)


def _check_time(who: str, envelope: Envelope, content: Content, room: Room, directory: Directory) -> None:
    since = room.silent_since(envelope.sender), directory.gone_since(envelope.sender)
    # The clocks of a sender and of who removes them may each differ from the bus's.
    if any(at is not None and content.sent_at / 1000 > at + 2 * CLOCKS for at in since):
        raise FrameInvalidError(
            f"{who} says to have sent this when they could no longer write: it is dated back, or a clock was wrong"
        )
