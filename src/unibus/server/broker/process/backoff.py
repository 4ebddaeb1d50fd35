"""Exponential backoff for server restarts."""

from dataclasses import dataclass, replace

FIRST = 0.1
LONGEST = 5.0
STABLE = 30.0
"""Seconds of uptime that reset the backoff."""


@dataclass(frozen=True, slots=True)
class Backoff:
    """`failures` counts the consecutive runs shorter than `STABLE_UPTIME`."""

    failures: int = 0

    def after(self, lived: float) -> "Backoff":
        """Return the backoff after a run of `uptime` seconds."""
        return replace(self, failures=1 if lived >= STABLE else self.failures + 1)

    def wait(self, jitter: float) -> float:
        """Return the seconds to wait. `jitter` in [0, 1) shortens them by up to half."""
        whole = min(LONGEST, FIRST * 2.0 ** min(self.failures - 1, 30)) if self.failures else 0.0
        return whole * (1.0 - jitter / 2.0)
