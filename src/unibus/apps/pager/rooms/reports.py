"""Tells a stream of reports, which must not notify, from an occasional JSON message, which must."""

from datetime import datetime, timedelta

from unibus import Message, Position
from unibus._util.times import UNIX_EPOCH
from unibus.apps.pager.preferences.read_marks import START
from unibus.client._attention.alerts import stored_at

MAX_REPORTS = 10  # in `PERIOD`, for each room
PERIOD = timedelta(hours=1)
BURST_TIME = timedelta(seconds=10)  # after a `PERIOD` without reports, none is muted for this long


class ReportRate:
    """Counts one room's latest reports. They may be added in any order, and more than once.

    Attributes:
        muted_until: The position of the latest report that exceeded the limit. No report up to that position notifies,
            so the unread reports stay quiet after the stream has ended.
        quiet_since: The time after which no report has arrived. If the room has messages that were not
            loaded, set this to the first loaded message's time, or each restart would begin a burst.
    """

    def __init__(self) -> None:
        self.muted_until = START
        self.quiet_since = UNIX_EPOCH
        self._burst_end = UNIX_EPOCH
        self._arrivals: dict[Position, datetime] = {}

    def add(self, report: Message) -> None:
        """Count a report by the node's clock, so that one sender's wrong clock cannot unmute the room."""
        arrival = stored_at(report)
        if arrival - self.quiet_since >= PERIOD:
            self._burst_end = arrival + BURST_TIME
        self.quiet_since = max(self.quiet_since, arrival)

        self._arrivals[report.position] = arrival
        if len(self._arrivals) <= MAX_REPORTS:
            return
        oldest_arrival = self._arrivals.pop(min(self._arrivals))
        newest = max(self._arrivals)
        if self._arrivals[newest] - oldest_arrival < PERIOD and self._arrivals[newest] > self._burst_end:
            self.muted_until = newest
