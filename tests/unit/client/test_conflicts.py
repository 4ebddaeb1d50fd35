"""Retries after head conflicts."""

import pytest

from unibus._errors import HeadConflictError
from unibus.client._logs.conflicts import retry_on_conflict
from unibus.errors import UnknownUserError


class ConflictingAppend:
    """Raises a head conflict a fixed number of times."""

    def __init__(self, conflicts: int) -> None:
        self.attempts = 0
        self._conflicts = conflicts

    async def attempt(self) -> int:
        self.attempts += 1
        if self.attempts <= self._conflicts:
            raise HeadConflictError
        return self.attempts


async def test_retries_until_success() -> None:
    assert await retry_on_conflict(ConflictingAppend(20).attempt) == 21


async def test_endless_conflicts_time_out() -> None:
    append = ConflictingAppend(1_000_000)
    with pytest.raises(HeadConflictError):
        await retry_on_conflict(append.attempt, timeout=0.2)
    assert 1 < append.attempts < 100


async def test_other_errors_are_not_retried() -> None:
    attempts = []

    async def attempt() -> None:
        attempts.append(1)
        raise UnknownUserError

    with pytest.raises(UnknownUserError):
        await retry_on_conflict(attempt)
    assert attempts == [1]
