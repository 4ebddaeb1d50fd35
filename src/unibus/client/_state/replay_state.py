"""Which frames of a room an identity was shown, in any run of any of its processes: what a replay is measured against.

The bus numbers the frames, and nobody vouches for its numbers. A server could show an old frame under a new number to
whoever begins to read anew, or reads on from somewhere before the last that was shown. So this is kept:

1. Of each sender's session which counters were shown, and of the last ones under which numbers. A frame stands there
   and nowhere else, and before all later ones of its session.
2. Sessions are forgotten, the oldest first of the sender who has most. When the last of that sender's forgotten frames
   was sent is kept, as the sender signed it, and their highest number: what a session nobody knows says to be from
   before that time, and stands after that number, is an old frame, shown again.
3. Which removals were known, and from which number on: see `judge`.
4. Of the numbers that were read last without a gap it is kept from where to where, so that a later reading that goes
   on from there knows which counters come next: see `order`.

So what was read may be read again, any time and from anywhere: that is history. Only a reading of what is new takes
none of it: it has a number, the highest before it began, up to which nothing that was shown is shown again. Pure.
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
WINDOW = 64  # counters of a session that are known one by one
PLACES_KEPT = 64  # frames of a sender whose numbers are written
HEADS_KEPT = 64  # times that newer heads became known
_MASK = (1 << WINDOW) - 1


@dataclass(slots=True)
class Session:
    """Frames of one session: the highest counter, the highest number (`at`), when it was sent (Unix milliseconds).

    Bit n of `recent` says that the counter `newest` - n was shown; `places` has the numbers of the last ones.
    """

    newest: int
    at: int
    sent_at: int
    recent: int
    places: dict[int, int]

    def has(self, counter: int) -> bool:
        """Whether a frame of that counter was shown, or must have been."""
        behind = self.newest - counter
        return behind >= WINDOW or (behind >= 0 and bool(self.recent >> behind & 1))

    def stands(self, counter: int, at: float) -> bool:
        """Whether its frame of that counter, which was shown, may stand at the number `at`."""
        if counter in self.places:
            return at == self.places[counter]
        return all(at < place for later, place in self.places.items() if later > counter)

    @property
    def counters(self) -> Iterator[int]:
        """Those that are known one by one, the newest first."""
        return (self.newest - behind for behind in range(WINDOW) if self.recent >> behind & 1)

    def behind(self, since: int) -> Iterator[int]:
        """How far below `at` the newest frames stand, down to the first that stands before the number `since`."""
        for counter in self.counters:
            if counter not in self.places:
                return
            yield self.at - self.places[counter]
            if self.places[counter] < since:
                return

    def add(self, found: "Session") -> None:
        """Note further frames."""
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
    """What was shown of one room. `last` is the highest number."""

    def __init__(self) -> None:
        self.last = 0
        self._whole = (0, 0)  # all frames were shown that stand after the one number, up to the other
        self._heads: list[tuple[int, int, int]] = []  # a number, and the newest heads named up to there
        self._sessions: dict[tuple[str, bytes], Session] = {}
        self._floors: dict[str, tuple[int, int]] = {}  # of what was forgotten: the latest time, and the highest number

    def check(self, envelope: Envelope, sent_at: int, at: int, begun: int | None) -> None:
        """Return if the frame under the number `at` may be what it is shown as. `begun` is None where history is read.

        Raises FrameReplayedError.
        """
        sender, session, counter = envelope.sender, envelope.session, envelope.counter
        known = self._sessions.get((sender, session))
        # What is new has a new number, whatever the server calls it.
        place = inf if begun is not None and at <= begun else at
        if known is not None:
            if known.has(counter) and not known.stands(counter, place):
                raise FrameReplayedError(f"frame {counter} of {sender[:12]}… was shown before, elsewhere")
            return
        floor, upto = self._floors.get(sender, (-1, 0))
        if sent_at <= floor and place > upto:
            raise FrameReplayedError(
                f"a frame of {sender[:12]}… from before others that were shown: it is an old one, or its sender's clock"
                " went back"
            )

    def note(self, envelope: Envelope, content: Content, at: int) -> None:
        """The frame was shown and believed."""
        counter = envelope.counter
        self._add((envelope.sender, envelope.session), Session(counter, at, content.sent_at, 1, {counter: at}))
        self.learn(at, content.room_head.sequence, content.directory_head.sequence)
        self.last = max(self.last, at)

    def heads(self, before: float = inf) -> tuple[int, int]:
        """The newest heads of room and directory that were known before the frame with the number `before`."""
        index = bisect_left(self._heads, before, key=itemgetter(0))
        return self._heads[index - 1][1:] if index else (0, 0)

    def learn(self, at: int, room: int, directory: int) -> None:
        """Whoever spoke after the number `at` may be judged by these heads."""
        known = self.heads(at + 1)
        if room <= known[0] and directory <= known[1]:
            return
        numbers, rooms, directories = zip(*sorted([*self._heads, (at, room, directory)]), strict=True)
        found = zip(numbers, accumulate(rooms, max), accumulate(directories, max), strict=True)
        self._heads = list({step[0]: step for step in found}.values())[-HEADS_KEPT:]

    def cover(self, after: int, upto: int) -> None:
        """All frames were shown that stand after the number `after`, up to `upto`."""
        begin, end = self._whole
        if after <= end and upto >= begin:
            self._whole = (min(begin, after), max(end, upto))
        elif upto > end:
            self._whole = (after, upto)

    def uncover(self, at: int) -> None:
        """What stands at the number `at` was refused: of what is up to there nothing is certain."""
        self._whole = (max(self._whole[0], at), max(self._whole[1], at))

    def track(self, envelope: Envelope, at: int) -> Track | None:
        """How far the frame's session was shown before the number `at`, by any run; None if that is not known."""
        begin, end = self._whole
        if at <= end:
            return None
        known = self._sessions.get((envelope.sender, envelope.session))
        if known is not None:
            return Track(known.newest, known.sent_at) if known.at > begin else None
        return NOT_BEGUN if begin == 0 and envelope.sender not in self._floors else None

    def merge(self, other: "ReplayState") -> None:
        """Take over what another process of the same identity was shown; `other` is of no use after that."""
        for sender, floor in other._floors.items():  # noqa: SLF001 - its own
            self._raise_floor(sender, *floor)
        for key, session in other._sessions.items():  # noqa: SLF001 - the same
            self._add(key, session)
        for heads in other._heads:  # noqa: SLF001 - the same
            self.learn(*heads)
        self.last = max(self.last, other.last)
        self.cover(*other._whole)  # noqa: SLF001 - the same

    def dump(self) -> dict[str, object]:
        """What `load` reads."""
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
            if known != found:  # most of what is merged was written by this process
                known.add(found)
            return
        self._sessions[key] = found
        if len(self._sessions) > SESSIONS_KEPT:
            # As in `fair`; but by age, because history is read again, and what another process wrote is merged.
            held = Counter(sender for sender, _ in self._sessions)
            lost = min(self._sessions, key=lambda each: (-held[each[0]], self._sessions[each].sent_at))
            session = self._sessions.pop(lost)
            self._raise_floor(lost[0], session.sent_at, session.at)

    def _raise_floor(self, sender: str, sent_at: int, at: int) -> None:
        floor, upto = self._floors.get(sender, (-1, 0))
        self._floors[sender] = (max(floor, sent_at), max(upto, at))


def load_seen(found: object) -> ReplayState:
    """What `Seen.dump` gave, now or before it told where frames stand. Raises InvalidInputError for anything else."""
    seen = ReplayState()
    match found:
        case {"last": [last, room_head, directory_head], "floors": dict(floors), "sessions": dict(sessions), **more}:
            seen.last = _number(last)
            begin, end = _numbers(more.get("whole", [last, last]), 2)
            seen._whole = (begin, end)  # noqa: SLF001 - its own
            for step in _list(more.get("heads", [[last, room_head, directory_head]])):
                seen.learn(*_numbers(step, 3))
            for sender, floor in floors.items():
                seen._raise_floor(sender, *_numbers(floor if isinstance(floor, list) else [floor, last], 2))  # noqa: SLF001 - its own
            for sender, facts in sessions.items():
                for session, known in map(_session, _list(facts)):
                    seen._add((sender, session), known)  # noqa: SLF001 - its own
            return seen
        case _:
            raise InvalidInputError("not what a client remembers of a room")


def _session(found: object) -> tuple[bytes, Session]:
    match found:
        case [str(session), *numbers] if len(numbers) >= 4:
            newest, at, sent_at, recent, *behind = map(_number, numbers)
            known = Session(newest, at, sent_at, recent & _MASK, {newest: at})
            known.places.update((counter, at - each) for each, counter in zip(behind, known.counters, strict=False))
            return unb64u(session, size=16), known
        case _:
            raise InvalidInputError("not what a client remembers of a session")


def _numbers(found: object, size: int) -> list[int]:
    if len(_list(found)) != size:
        raise InvalidInputError("not as many numbers as a client remembers")
    return [_number(each) for each in _list(found)]


def _list(found: object) -> list[object]:
    if not isinstance(found, list):
        raise InvalidInputError("not a list that a client remembers")
    return found


def _number(found: object) -> int:
    if not isinstance(found, int) or isinstance(found, bool) or found < 0:
        raise InvalidInputError("not a number that a client remembers")
    return found
