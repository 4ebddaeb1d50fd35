"""Chooses the checkpoint from which a queue's state is loaded. No I/O."""

from dataclasses import dataclass
from typing import NamedTuple

from unibus.client._queues.events import FirstDelayed, Snapshot
from unibus.client.messages import START, Position


class StoredCheckpoint(NamedTuple):
    snapshot: Snapshot
    sent_at: int = 0  # Unix milliseconds, by its sender's clock
    position: Position = START
    stored_at: float = 0.0  # Unix seconds, by the node's clock


@dataclass(slots=True)
class CheckpointSearch:
    """What the search for a checkpoint has found.

    Attributes:
        latest: The latest checkpoint with marks, which ends the search.
        unmarked: The latest checkpoint of a worker that knows no delayed jobs.
    """

    latest: StoredCheckpoint | None = None
    unmarked: StoredCheckpoint | None = None
    first_delayed: FirstDelayed | None = None
    has_releases: bool = False
    has_claims: bool = False

    def add_checkpoint(self, checkpoint: StoredCheckpoint) -> None:
        if checkpoint.snapshot.marks is not None:
            self.latest = checkpoint
        elif self.unmarked is None or checkpoint.position > self.unmarked.position:
            self.unmarked = checkpoint

    def add_delayed(self, job: FirstDelayed) -> None:
        if self.first_delayed is None or job.place < self.first_delayed.place:
            self.first_delayed = job

    def choose(self) -> StoredCheckpoint | None:
        """Return the checkpoint to load, or None if the queue is new."""
        if self.latest is not None:
            return self.latest
        if self.unmarked is not None and not (self.first_delayed or self.has_releases):
            return self.unmarked
        if self.unmarked is not None:  # it only tells where the queue begins
            return StoredCheckpoint(
                self.unmarked.snapshot.rewind().model_copy(update={"first_delayed": self.first_delayed})
            )
        if self.has_claims or self.has_releases:  # retention or a revocation has taken every checkpoint
            return StoredCheckpoint(Snapshot())
        return None
