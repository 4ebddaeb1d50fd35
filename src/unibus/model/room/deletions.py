"""The messages that a room's log has deleted.

Everything is keyed by the sender that the record names. A member may name only themselves, so a record with somebody
else's frame id or session hides nothing and explains no gap.
"""

from dataclasses import dataclass, field

from unibus.crypto.encoding import unb64u
from unibus.crypto.frames import Envelope
from unibus.model.bodies import RoomDelete


@dataclass(slots=True)
class Deletions:
    """A room's `room.delete` records, indexed for readers."""

    offsets: dict[tuple[str, str], set[int | None]] = field(default_factory=dict)
    """The deleted offsets by sender and frame id. None stands for the whole frame."""
    _counters: dict[tuple[str, bytes], set[int]] = field(default_factory=dict)

    def add(self, body: RoomDelete) -> None:
        """Apply a valid record."""
        self.offsets.setdefault((body.sender, body.frame), set()).add(body.offset)
        if body.offset is None:
            self._counters.setdefault((body.sender, unb64u(body.session)), set()).add(body.counter)

    def hides(self, sender: str, message_id: str) -> bool:
        """Return whether a message of `sender` is deleted."""
        frame, _, offset = message_id.partition("-")
        return not {None, int(offset)}.isdisjoint(self.offsets.get((sender, frame), ()))

    def count_remaining(self, sender: str, frame: str, count: int) -> int:
        """Return how many of a frame's `count` messages are not deleted."""
        offsets = self.offsets.get((sender, frame), set())
        return 0 if None in offsets else len(set(range(count)) - offsets)

    def count_erased(self, sender: str, envelope: Envelope, frames: int) -> int:
        """Return how many of the `frames` frames before one in its session are deleted as a whole."""
        erased = self._counters.get((sender, envelope.session), set())
        gap = range(envelope.counter - frames, envelope.counter)
        # Either can be huge: the sender chooses the counter.
        return len(erased.intersection(gap)) if frames < len(erased) else sum(counter in gap for counter in erased)
