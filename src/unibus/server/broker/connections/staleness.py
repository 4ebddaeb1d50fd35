"""Disconnects all members from a node that has not been up to date for a while.

Without a quorum a node does not learn of revocations. It admits nobody then, but those who are connected could go on
sending and hearing signals. Their clients connect to another node.
"""

import asyncio
from collections.abc import Callable

from structlog.typing import FilteringBoundLogger

from unibus.server.broker.connections.members import Members

AWAY_AFTER = 15.0
"""Seconds. A cluster that lost its leader needs 4 to 10 to elect another, which is no reason to disconnect anybody."""
_EVERY = 1.0


class Staleness:
    """Since when a node has not been up to date. Pure."""

    def __init__(self) -> None:
        self._since: float | None = None

    @property
    def absent(self) -> bool:
        """Whether it was out of date at the last look."""
        return self._since is not None

    def lost(self, reason: str | None, now: float) -> bool:
        """Whether it has been out of date for too long at the time `now`, in seconds; `reason` is None if it is not."""
        if reason is None:
            self._since = None
            return False
        if self._since is None:
            self._since = now
        return now - self._since >= AWAY_AFTER


async def watch_staleness(
    members: Members, current: Callable[[], str | None], clock: Callable[[], float], log: FilteringBoundLogger
) -> None:
    """Check every second, until cancelled. Raises BrokerUnavailableError when the server does not obey.

    `current` gives the reason why this node may be out of date, None if it is not; `clock` is a monotonic clock.
    """
    standing = Staleness()
    while True:
        reason = current()
        if reason is not None and not standing.absent and members.registry:
            log.warning("a node is not current: its members stay for a moment", reason=reason)
        if standing.lost(reason, clock()) and (gone := await members.send_away()):
            log.warning("members are sent away until this node is current again", reason=reason, members=gone)
        await asyncio.sleep(_EVERY)
