"""Protects claims against clock rollback.

A claim's TTL is computed from the claiming node's clock. If that clock runs ahead and is later corrected, the claim may
be deleted before it expires and could be replayed. The bucket therefore stores the latest time at which any node made a
claim. When a node's clock is far behind that time, all claims up to that time are rejected.
"""

from dataclasses import dataclass, field
from typing import NamedTuple

MARGIN = 600
"""Seconds that a claim outlives its expiry. A node with more clock skew than this must not make claims."""
NOTED = 60
"""Seconds by which the stored time may lag, which avoids a write per claim."""
APART = MARGIN - 2 * NOTED
"""A clock this many seconds behind the stored time counts as rolled back. Less cannot delete a claim early."""


class Clock(NamedTuple):
    """Unix times of the latest claim (approximately) and up to which claims are rejected (0 for none)."""

    latest: int
    forgotten: int

    def refuses(self, expires_at: int) -> bool:
        """Return whether a claim with this expiry may already have been made and deleted."""
        return self.forgotten > 0 and expires_at <= self.forgotten

    def encode(self) -> bytes:
        """Serialize the clock for the bucket."""
        return b"%d %d" % self


def read_clock(value: bytes) -> Clock:
    """Parse a stored clock. Malformed input yields zeros."""
    match value.split():
        case [latest, forgotten] if latest.isdigit() and forgotten.isdigit():
            return Clock(int(latest), int(forgotten))
    return Clock(0, 0)


def seen_at(clock: Clock, now: int) -> Clock:
    """Return the clock after a claim at the Unix time `now`."""
    if now > clock.latest + NOTED:
        return clock._replace(latest=now)
    if now < clock.latest - APART:
        return Clock(now, max(clock.forgotten, clock.latest + NOTED + MARGIN))
    return clock


@dataclass(slots=True)
class HeardClock:
    """This node's copy of the shared clock, and the sequence it was read at."""

    value: Clock = field(default=Clock(0, 0))
    sequence: int = 0

    def begin(self, value: bytes, sequence: int) -> None:
        """Overwrite the copy unconditionally, because the stream may have been replaced."""
        self.value, self.sequence = read_clock(value), sequence

    def hear(self, value: bytes, sequence: int) -> None:
        """Apply a message unless a newer one was already applied."""
        if sequence > self.sequence:
            self.begin(value, sequence)
