"""Protects claims against clock rollback.

A claim's TTL is computed from the claiming node's clock. If that clock runs ahead, the TTL is too short: once the clock
is corrected, the claim is gone but not yet expired, and could be replayed. The bucket therefore stores the latest time
at which any node made a claim. When a node's clock is far behind that time, claims that expire by then are rejected.
"""

from dataclasses import dataclass, field
from typing import NamedTuple

TTL_MARGIN = 600
"""Seconds that a claim outlives its expiry. A node with more clock skew than this must not make claims."""
UPDATE_INTERVAL = 60
"""Seconds by which the stored time may lag, which avoids a write per claim."""
ROLLBACK_THRESHOLD = TTL_MARGIN - 2 * UPDATE_INTERVAL
"""A clock this many seconds behind the stored time counts as rolled back. `TTL_MARGIN` covers any smaller step."""


class ClaimClock(NamedTuple):
    """Unix times of the latest claim (approximately) and up to which claims are rejected (0 for none)."""

    latest: int
    pruned_until: int

    def rejects(self, expires_at: int) -> bool:
        """Return whether a claim with this expiry may already have been made and deleted."""
        return self.pruned_until > 0 and expires_at <= self.pruned_until

    def encode(self) -> bytes:
        """Serialize the clock for the bucket."""
        return b"%d %d" % self


def parse_clock(value: bytes) -> ClaimClock:
    """Parse a stored clock. Malformed input yields zeros."""
    match value.split():
        case [latest, pruned_until] if latest.isdigit() and pruned_until.isdigit():
            return ClaimClock(int(latest), int(pruned_until))
    return ClaimClock(0, 0)


def observe_time(clock: ClaimClock, now: int) -> ClaimClock:
    """Return the clock after a claim at the Unix time `now`."""
    if now > clock.latest + UPDATE_INTERVAL:
        return clock._replace(latest=now)
    if now < clock.latest - ROLLBACK_THRESHOLD:
        return ClaimClock(now, max(clock.pruned_until, clock.latest + UPDATE_INTERVAL + TTL_MARGIN))
    return clock


@dataclass(slots=True)
class CachedClock:
    """This node's copy of the shared clock, and the sequence it was read at."""

    value: ClaimClock = field(default=ClaimClock(0, 0))
    sequence: int = 0

    def reset(self, value: bytes, sequence: int) -> None:
        """Overwrite the copy unconditionally, because the stream may have been replaced."""
        self.value, self.sequence = parse_clock(value), sequence

    def update(self, value: bytes, sequence: int) -> None:
        """Apply a message unless a newer one was already applied."""
        if sequence > self.sequence:
            self.reset(value, sequence)
