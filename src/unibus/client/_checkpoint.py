"""Identifies the last frame that a reader has passed, so that it notices when the server has gone back in time.

After a disk snapshot is restored, new frames get the sequences of the lost ones. The server cannot know that, but a
reader can: its frame is no longer stored with the same time. It then reads again from that time. A malicious server
could use this to deliver old frames twice, so the checkpoint also bounds what was delivered by the signed timestamps.
"""

from typing import NamedTuple


class Watermark(NamedTuple):
    """The highest sequence and the latest signed timestamp (Unix milliseconds) among some delivered frames."""

    sequence: int = 0
    sent_at: int = 0


class Checkpoint(NamedTuple):
    """A reader's place in the stream.

    Attributes:
        sequence: The last frame passed, or 0. Until the first message, it may belong to another room.
        stored_at: When the server stored that frame, in Unix microseconds.
        sent_at: The latest signed timestamp among the delivered frames.
        before_rollback: What had been delivered when the server last went back in time.
    """

    sequence: int = 0
    stored_at: int = 0
    sent_at: int = 0
    before_rollback: Watermark = Watermark()

    def advance(self, sequence: int, stored_at: int, sent_at: int = 0) -> "Checkpoint":
        """Return the checkpoint at another frame."""
        return Checkpoint(sequence, stored_at, max(self.sent_at, sent_at), self.before_rollback)

    def roll_back(self) -> "Checkpoint":
        """Return the checkpoint after the server has lost its frame."""
        highest_sequence = max(self.sequence, self.before_rollback.sequence)
        return self._replace(before_rollback=Watermark(highest_sequence, self.sent_at))


NO_CHECKPOINT = Checkpoint()
