"""What a worker decides about a job before it calls the handler."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Run:
    """Call the handler."""


@dataclass(frozen=True, slots=True)
class Skip:
    """Drop the job silently, because it is not meant for this queue."""


@dataclass(frozen=True, slots=True)
class Refuse:
    """Mark the job as failed, without an attempt."""

    reason: str


Verdict = Run | Skip | Refuse


def run_unless(reason: str | None) -> Verdict:
    """Refuse a job if there is a reason to, and otherwise run it."""
    return Run() if reason is None else Refuse(reason)
