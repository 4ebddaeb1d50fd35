"""The messages that a room's log has deleted.

Everything is keyed by the sender that the record names. A member who is not an owner may name only themselves, so their
record with somebody else's frame id or session hides nothing and explains no gap.
"""

from bisect import bisect_left, insort
from collections.abc import Iterator, Set
from dataclasses import dataclass, field

from unibus.crypto.encoding import unb64u
from unibus.crypto.frames import Envelope
from unibus.crypto.nkeys import DeviceId
from unibus.model.bodies import RoomDelete


@dataclass(slots=True)
class Deletions:
    """An index of a room's `room.delete` records. `count` is the number of records.

    Most records delete a whole frame. Such records share their sender's sets and lists instead of having one each, so
    that a cached state with many deletions loads quickly.
    """

    count: int = 0
    positions: list[tuple[int, int | None]] = field(default_factory=list)  # each record's frame number and offset
    _frames: dict[str, set[str]] = field(default_factory=dict)  # by sender: the ids of whole frames
    _places: dict[str, set[bytes]] = field(default_factory=dict)  # by sender: the session and counter of whole frames
    _offsets: dict[tuple[str, str], set[int]] = field(default_factory=dict)  # by sender and frame id
    _numbers: dict[str, dict[DeviceId, list[int]]] = field(default_factory=dict)  # by sender and signer, sorted

    @property
    def erased_senders(self) -> Set[str]:
        """The senders who have had a whole frame deleted."""
        return self._frames.keys()

    def add(self, body: RoomDelete, signer: DeviceId) -> None:
        """Apply a valid record."""
        self.count += 1
        self.positions.append((body.number, body.offset))
        if body.offset is None:
            self._frames.setdefault(body.sender, set()).add(body.frame)
            self._places.setdefault(body.sender, set()).add(_place(unb64u(body.session), body.counter))
            insort(self._numbers.setdefault(body.sender, {}).setdefault(signer, []), body.number)
        else:
            self._offsets.setdefault((body.sender, body.frame), set()).add(body.offset)

    def hides(self, sender: str, message_id: str) -> bool:
        """Return whether a message of `sender` is deleted."""
        frame, _, offset = message_id.partition("-")
        return self.hides_at(sender, frame, int(offset))

    def find_sender(self, message_id: str) -> str | None:
        """Return a sender whose message with this id is deleted, or None if there is none."""
        senders = self._frames.keys() | {sender for sender, _ in self._offsets}
        return next((sender for sender in senders if self.hides(sender, message_id)), None)

    def hides_at(self, sender: str, frame: str, offset: int) -> bool:
        """Return whether the message at `offset` in a frame of `sender` is deleted."""
        return frame in self._frames.get(sender, ()) or offset in self._offsets.get((sender, frame), ())

    def count_remaining(self, sender: str, frame: str, count: int) -> int:
        """Return how many of a frame's `count` messages are not deleted."""
        return sum(not self.hides_at(sender, frame, offset) for offset in range(count))

    def find_erased(self, sender: str, frames: range) -> Iterator[tuple[int, DeviceId]]:
        """Yield each device that deleted whole frames of `sender` within `frames`, with the highest frame number."""
        for signer, numbers in self._numbers.get(sender, {}).items():
            index = bisect_left(numbers, frames.stop)
            if index > 0 and numbers[index - 1] in frames:
                yield numbers[index - 1], signer

    def count_erased(self, sender: str, envelope: Envelope, frames: int) -> int:
        """Return how many of the `frames` frames that precede `envelope` in its session are deleted as a whole."""
        erased = self._places.get(sender, ())
        session = envelope.session
        gap = range(max(0, envelope.counter - frames), envelope.counter)
        if frames < len(erased):  # iterate over the smaller of the two: a sender can make either huge
            return sum(_place(session, counter) in erased for counter in gap)
        first = _place(session, gap.start)
        end = _place(session, gap.stop)
        return sum(first <= place < end for place in erased)


def _place(session: bytes, counter: int) -> bytes:
    return session + counter.to_bytes(4)
