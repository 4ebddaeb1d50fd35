"""Replay protection that persists across the runs and processes of one identity.

Stream sequences are not authenticated, so a server could deliver an old frame under a new sequence to a reader that
restarts or resumes from an earlier position. To detect that, each room records:

1. The delivered counters of each session, and the sequences of the latest ones. A frame may reappear only at the same
   sequence, and before all later frames of its session.
2. For each sender, the latest signed timestamp and highest sequence of their evicted sessions. A frame of an unknown
   session with an earlier timestamp and a higher sequence is a replay.
3. Which log heads, and therefore removals, were known from which sequence on (see `FrameValidator`).
4. The latest range that was read without gaps, so a resuming reader knows the next counters (see `frame_order`).

History can thus be read again at any time and from any position. Only a live reader rejects every frame that was
delivered before it started.
"""

from bisect import bisect_left
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import accumulate
from math import inf
from operator import itemgetter

from unibus.client._state.frame_order import NOT_BEGUN, Track
from unibus.crypto.encoding import b64u, unb64u
from unibus.crypto.frames import Content, Envelope
from unibus.errors import FrameReplayedError, InvalidInputError

SESSIONS_KEPT = 256
WINDOW = 64  # counters tracked individually per session
PLACES_KEPT = 64  # per sender
HEADS_KEPT = 64
_MASK = (1 << WINDOW) - 1


@dataclass(slots=True)
class Session:
    """The delivered frames of one sender session.

    Attributes:
        max_counter: The highest counter.
        sequence: The highest stream sequence.
        sent_at: The latest timestamp, in Unix milliseconds.
        bitmap: Bit n is set if counter `max_counter - n` was delivered.
        sequences: The stream sequences of the latest frames, by counter.
    """

    newest: int
    at: int
    sent_at: int
    recent: int
    places: dict[int, int]

    def has(self, counter: int) -> bool:
        """Return whether `counter` was delivered or is older than the window."""
        behind = self.newest - counter
        return behind >= WINDOW or (behind >= 0 and bool(self.recent >> behind & 1))

    def stands(self, counter: int, at: float) -> bool:
        """Return whether an already delivered frame may appear at `sequence`."""
        if counter in self.places:
            return at == self.places[counter]
        return all(at < place for later, place in self.places.items() if later > counter)

    @property
    def counters(self) -> Iterator[int]:
        """The delivered counters within the window, newest first."""
        return (self.newest - behind for behind in range(WINDOW) if self.recent >> behind & 1)

    def behind(self, since: int) -> Iterator[int]:
        """Yield each frame's distance below `sequence`, newest first, through the first frame before `since`."""
        for counter in self.counters:
            if counter not in self.places:
                return
            yield self.at - self.places[counter]
            if self.places[counter] < since:
                return

    def add(self, found: "Session") -> None:
        """Merge further frames of the same session."""
        ahead = found.newest - self.newest
        if ahead >= 0:
            self.recent = (self.recent << ahead | found.recent) & _MASK if ahead < WINDOW else found.recent
            self.newest = found.newest
        else:
            self.recent = (self.recent | found.recent << -ahead) & _MASK
        self.at, self.sent_at = max(self.at, found.at), max(self.sent_at, found.sent_at)
        for counter, place in found.places.items():
            self.places.setdefault(counter, place)
        while len(self.places) > WINDOW:
            del self.places[min(self.places)]


class ReplayState:
    """The frames that an identity has received in one room."""

    def __init__(self) -> None:
        self.last = 0
        self._whole = (0, 0)  # (start, end] of the sequences delivered without gaps
        self._heads: list[tuple[int, int, int]] = []  # a sequence, and the newest heads named up to it
        self._sessions: dict[tuple[str, bytes], Session] = {}
        self._floors: dict[str, tuple[int, int]] = {}  # latest timestamp and sequence of evicted sessions

    def check(self, envelope: Envelope, sent_at: int, at: int, begun: int | None) -> None:
        """Check a frame against those delivered earlier. `live_after` is None when reading history.

        Raises:
            FrameReplayedError: The frame is a replay.
        """
        sender, session, counter = envelope.sender, envelope.session, envelope.counter
        known = self._sessions.get((sender, session))
        # A live frame follows all earlier ones, whatever sequence the server gives it.
        place = inf if begun is not None and at <= begun else at
        if known is not None:
            if known.has(counter) and not known.stands(counter, place):
                raise FrameReplayedError(
                    f"frame {counter} from {sender[:12]}… was already delivered at another position"
                )
            return
        floor, upto = self._floors.get(sender, (-1, 0))
        if sent_at <= floor and place > upto:
            raise FrameReplayedError(
                f"a frame from {sender[:12]}… predates frames that were already delivered: it is a replay, or the"
                " sender's clock went back"
            )

    def note(self, envelope: Envelope, content: Content, at: int) -> None:
        """Record an accepted frame."""
        counter = envelope.counter
        self._add((envelope.sender, envelope.session), Session(counter, at, content.sent_at, 1, {counter: at}))
        self.learn(at, content.room_head.sequence, content.directory_head.sequence)
        self.last = max(self.last, at)

    def heads(self, before: float = inf) -> tuple[int, int]:
        """Return the newest room and directory heads that were known before a sequence."""
        index = bisect_left(self._heads, before, key=itemgetter(0))
        return self._heads[index - 1][1:] if index else (0, 0)

    def learn(self, at: int, room: int, directory: int) -> None:
        """Record heads to enforce on all frames after `sequence`."""
        known = self.heads(at + 1)
        if room <= known[0] and directory <= known[1]:
            return
        numbers, rooms, directories = zip(*sorted([*self._heads, (at, room, directory)]), strict=True)
        found = zip(numbers, accumulate(rooms, max), accumulate(directories, max), strict=True)
        self._heads = list({step[0]: step for step in found}.values())[-HEADS_KEPT:]

    def cover(self, after: int, upto: int) -> None:
        """Record that all frames in the range (`after`, `through`] were delivered."""
        begin, end = self._whole
        if after <= end and upto >= begin:
            self._whole = (min(begin, after), max(end, upto))
        elif upto > end:
            self._whole = (after, upto)

    def uncover(self, at: int) -> None:
        """Exclude a rejected frame, and everything before it, from the contiguous range."""
        self._whole = (max(self._whole[0], at), max(self._whole[1], at))

    def track(self, envelope: Envelope, at: int) -> Track | None:
        """Return the cursor of the frame's session just before `sequence`, if any run has established it."""
        begin, end = self._whole
        if at <= end:
            return None
        known = self._sessions.get((envelope.sender, envelope.session))
        if known is not None:
            return Track(known.newest, known.sent_at) if known.at > begin else None
        return NOT_BEGUN if begin == 0 and envelope.sender not in self._floors else None

    def merge(self, other: "ReplayState") -> None:
        """Merge the state of another process with the same identity. Do not use `other` afterwards."""
        for sender, floor in other._floors.items():  # noqa: SLF001 - same class
            self._raise_floor(sender, *floor)
        for key, session in other._sessions.items():  # noqa: SLF001 - same class
            self._add(key, session)
        for heads in other._heads:  # noqa: SLF001 - same class
            self.learn(*heads)
        self.last = max(self.last, other.last)
        self.cover(*other._whole)  # noqa: SLF001 - same class

    def dump(self) -> dict[str, object]:
        """Serialize for `load_replay_state`."""
        places: dict[str, list[int]] = {}
        for (sender, _), found in self._sessions.items():
            places.setdefault(sender, []).extend(found.places.values())
        since = {sender: min(sorted(numbers)[-PLACES_KEPT:]) for sender, numbers in places.items()}
        sessions: dict[str, list[list[object]]] = {}
        for (sender, session), found in self._sessions.items():
            facts = [b64u(session), found.newest, found.at, found.sent_at, found.recent, *found.behind(since[sender])]
            sessions.setdefault(sender, []).append(facts)
        return {
            "last": [self.last, *self.heads()],
            "whole": self._whole,
            "heads": self._heads,
            "floors": self._floors,
            "sessions": sessions,
        }

    def _add(self, key: tuple[str, bytes], found: Session) -> None:
        known = self._sessions.get(key)
        if known is not None:
            if known != found:  # most merged sessions were written by this process
                known.add(found)
            return
        self._sessions[key] = found
        if len(self._sessions) > SESSIONS_KEPT:
            # Evict like `PerSenderLRU`, but by timestamp: rereading and merging make the access order meaningless.
            held = Counter(sender for sender, _ in self._sessions)
            lost = min(self._sessions, key=lambda each: (-held[each[0]], self._sessions[each].sent_at))
            session = self._sessions.pop(lost)
            self._raise_floor(lost[0], session.sent_at, session.at)

    def _raise_floor(self, sender: str, sent_at: int, at: int) -> None:
        floor, upto = self._floors.get(sender, (-1, 0))
        self._floors[sender] = (max(floor, sent_at), max(upto, at))


def load_seen(found: object) -> ReplayState:
    """Validate and deserialize the output of `ReplayState.dump`."""
    seen = ReplayState()
    match found:
        case {"last": [last, room_head, directory_head], "floors": dict(floors), "sessions": dict(sessions), **more}:
            seen.last = _number(last)
            begin, end = _numbers(more.get("whole", [last, last]), 2)
            seen._whole = (begin, end)  # noqa: SLF001 - same module
            for step in _list(more.get("heads", [[last, room_head, directory_head]])):
                seen.learn(*_numbers(step, 3))
            for sender, floor in floors.items():
                seen._raise_floor(sender, *_numbers(floor if isinstance(floor, list) else [floor, last], 2))  # noqa: SLF001 - same module
            for sender, facts in sessions.items():
                for session, known in map(_session, _list(facts)):
                    seen._add((sender, session), known)  # noqa: SLF001 - same module
            return seen
        case _:
            raise InvalidInputError("malformed replay state")


def _session(found: object) -> tuple[bytes, Session]:
    match found:
        case [str(session), *numbers] if len(numbers) >= 4:
            newest, at, sent_at, recent, *behind = map(_number, numbers)
            known = Session(newest, at, sent_at, recent & _MASK, {newest: at})
            known.places.update((counter, at - each) for each, counter in zip(behind, known.counters, strict=False))
            return unb64u(session, size=16), known
        case _:
            raise InvalidInputError("malformed session in the replay state")


def _numbers(found: object, size: int) -> list[int]:
    if len(_list(found)) != size:
        raise InvalidInputError(f"malformed replay state: expected {size} numbers")
    return [_number(each) for each in _list(found)]


def _list(found: object) -> list[object]:
    if not isinstance(found, list):
        raise InvalidInputError("malformed replay state: expected a list")
    return found


def _number(found: object) -> int:
    if not isinstance(found, int) or isinstance(found, bool) or found < 0:
        raise InvalidInputError("malformed replay state: expected a non-negative integer")
    return found
