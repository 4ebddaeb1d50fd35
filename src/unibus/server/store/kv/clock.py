"""Protects claims against clocks that are set back. Pure.

nats-server drops a claim some minutes after its end, by the clock of the node that made it. If that clock was ahead and
is set back later, the claim may be gone before its end, and could be made again. So the latest time by which anybody
claimed is stored beside the claims. A node whose clock is far behind it refuses all claims up to that time.
"""

from dataclasses import dataclass, field
from typing import NamedTuple

MARGIN = 600
"""Seconds for which a claim is kept after its end: a node whose clock is further off than this must not claim."""
NOTED = 60
"""Seconds by which the stored time may be late: it is written once a minute, not with each claim."""
APART = MARGIN - 2 * NOTED
"""Seconds behind the stored time from which on a clock counts as set back: below that, no claim was dropped early."""


class Clock(NamedTuple):
    """Two Unix times: about the latest by which anybody claimed, and up to which claims are refused (0 for none)."""

    latest: int
    forgotten: int

    def refuses(self, expires_at: int) -> bool:
        """Whether a claim that ends at this time may have been made before and dropped early."""
        return self.forgotten > 0 and expires_at <= self.forgotten

    def encode(self) -> bytes:
        """As it is stored."""
        return b"%d %d" % self


def read_clock(value: bytes) -> Clock:
    """What `Clock.encode` wrote; for anything else, a clock that knows nothing."""
    match value.split():
        case [latest, forgotten] if latest.isdigit() and forgotten.isdigit():
            return Clock(int(latest), int(forgotten))
    return Clock(0, 0)


def seen_at(clock: Clock, now: int) -> Clock:
    """The clock after a claim at the Unix time `now`."""
    if now > clock.latest + NOTED:
        return clock._replace(latest=now)
    if now < clock.latest - APART:
        return Clock(now, max(clock.forgotten, clock.latest + NOTED + MARGIN))
    return clock


@dataclass(slots=True)
class HeardClock:
    """The clock as this node last heard it, and the sequence of the message that said so."""

    value: Clock = field(default=Clock(0, 0))
    sequence: int = 0

    def begin(self, value: bytes, sequence: int) -> None:
        """Take what a stream has, which may be another than before."""
        self.value, self.sequence = read_clock(value), sequence

    def hear(self, value: bytes, sequence: int) -> None:
        """Take note of a message, unless a later one was heard."""
        if sequence > self.sequence:
            self.begin(value, sequence)
