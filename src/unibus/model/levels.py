"""Levels: which rules a log follows. Each log starts at level 1, and a `log.upgrade` record raises it by one.

The rules of a released level never change. A `log.upgrade` record follows the rules of the previous level, so a version
that does not know the new level still verifies and remembers that record. Such a version reads no further records.
"""

from unibus.errors import ConstraintError, UpgradeRequiredError

MAX_LEVEL = 1
"""The highest level that this version implements."""


def is_supported(level: int) -> bool:
    """Return whether this version implements the rules of `level`."""
    return level <= MAX_LEVEL


def require_supported(level: int, raised_by: str, subject: str, **extra: object) -> None:
    """Raise `UpgradeRequiredError` if the user `raised_by` has raised a log beyond `MAX_LEVEL`."""
    if not is_supported(level):
        raise UpgradeRequiredError(
            f"{raised_by} has raised {subject} to protocol level {level} with a newer unibus: "
            "upgrade unibus on this machine",
            **extra,
        )


def require_next(level: int, current: int) -> None:
    """Raise `ConstraintError` unless `level` directly follows `current`."""
    if level != current + 1:
        raise ConstraintError(f"the next protocol level must be {current + 1}, not {level}")
