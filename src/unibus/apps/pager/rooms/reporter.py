"""Shows the user what went wrong while a room was read."""

from typing import Protocol

from unibus import RejectedFrame, Room, UnibusError
from unibus.apps.pager.changes import Changes
from unibus.errors import LimitReachedError


class WarningSink(Protocol):
    """The warnings of one user, about any room."""

    def report(self, error: UnibusError, room: str = "") -> None:
        """Warn if the error means that the server or a sender cannot be trusted."""

    def add(self, title: str, advice: str, error: UnibusError) -> None:
        """Warn in any case."""

    def explain(self, error: UnibusError) -> str:
        """Describe an error to this user."""


class RoomReporter:
    """Reports the errors of one room."""

    def __init__(self, room: Room, warnings: WarningSink, changes: Changes) -> None:
        self.changes = changes
        self._room = room
        self._warnings = warnings

    def report_error(self, error: UnibusError) -> None:
        """Warn if the error means that the server or a sender cannot be trusted."""
        self._warnings.report(error, self._room.name)
        self.changes.notify()

    def report_rejection(self, rejection: RejectedFrame) -> None:
        """Warn about a frame that a reader has skipped."""
        self.report_error(rejection.error)
        if isinstance(rejection.error, LimitReachedError):
            self._warnings.add(f"{self._room.name} loads slowly", "Tell the room's owner.", rejection.error)
