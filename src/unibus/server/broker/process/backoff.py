"""How long to wait before the server is started again. Pure."""

from dataclasses import dataclass, replace

FIRST = 0.1
LONGEST = 5.0
STABLE = 30.0
"""Seconds that a run has to last for earlier failures to be forgotten."""


@dataclass(frozen=True, slots=True)
class Backoff:
    """`failures` counts the runs in a row that did not last for `STABLE` seconds."""

    failures: int = 0

    def after(self, lived: float) -> "Backoff":
        """The backoff after a run that lasted for so many seconds."""
        return replace(self, failures=1 if lived >= STABLE else self.failures + 1)

    def wait(self, jitter: float) -> float:
        """Seconds to wait now, doubled after each failure, up to a limit; `jitter` in [0, 1) removes up to half."""
        whole = min(LONGEST, FIRST * 2.0 ** min(self.failures - 1, 30)) if self.failures else 0.0
        return whole * (1.0 - jitter / 2.0)
