"""Tells a stream of reports, which must not notify, from an occasional JSON message, which must."""

from datetime import datetime, timedelta

from unibus import Message, Position
from unibus._facade import stored_at
from unibus.apps.pager.preferences.read_marks import START

MAX_REPORTS = 10  # in `PERIOD`, for each room
PERIOD = timedelta(hours=1)


class ReportRate:
    """Counts one room's latest reports. They may be added in any order, and more than once.

    Attributes:
        muted_until: The position of the latest report that exceeded the limit. No report up to that position notifies,
            so the unread reports stay quiet after the stream has ended.
    """

    def __init__(self) -> None:
        self.muted_until = START
        self._arrivals: dict[Position, datetime] = {}

    def add(self, report: Message) -> None:
        """Count a report by the node's clock, so that one sender's wrong clock cannot unmute the room."""
        self._arrivals[report.position] = stored_at(report)
        if len(self._arrivals) <= MAX_REPORTS:
            return
        oldest_arrival = self._arrivals.pop(min(self._arrivals))
        newest = max(self._arrivals)
        if self._arrivals[newest] - oldest_arrival < PERIOD:
            self.muted_until = newest
