"""Exponential backoff for server restarts."""

from dataclasses import dataclass, replace

INITIAL_DELAY = 0.1
MAX_DELAY = 5.0
STABLE_UPTIME = 30.0
"""Seconds of uptime that reset the backoff."""


@dataclass(frozen=True, slots=True)
class RestartBackoff:
    """`failures` counts the consecutive runs shorter than `STABLE_UPTIME`."""

    failures: int = 0

    def after(self, uptime: float) -> "RestartBackoff":
        """Return the backoff after a run of `uptime` seconds."""
        return replace(self, failures=1 if uptime >= STABLE_UPTIME else self.failures + 1)

    def delay(self, jitter: float) -> float:
        """Return the seconds to wait. `jitter` in [0, 1) shortens them by up to half."""
        base_delay = min(MAX_DELAY, INITIAL_DELAY * 2.0 ** min(self.failures - 1, 30)) if self.failures else 0.0
        return base_delay * (1.0 - jitter / 2.0)
