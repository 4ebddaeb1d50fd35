"""Disconnects all members from a node whose state has been stale for too long.

Without a quorum a node does not learn of revocations. It rejects new logins, but connected members could still exchange
signals. Once disconnected, they fail over to another node.
"""

import asyncio
from collections.abc import Callable

from structlog.typing import FilteringBoundLogger

from unibus.server.broker.connections.members import Members

AWAY_AFTER = 15.0
"""Longer than a leader election (4 to 10 s), which should not disconnect anybody."""
_EVERY = 1.0


class Staleness:
    """Measures how long a node has been stale."""

    def __init__(self) -> None:
        self._since: float | None = None

    @property
    def absent(self) -> bool:
        """Whether the node was stale at the last update."""
        return self._since is not None

    def lost(self, reason: str | None, now: float) -> bool:
        """Record why the node is stale (None if it is current), and return whether that has lasted too long."""
        if reason is None:
            self._since = None
            return False
        if self._since is None:
            self._since = now
        return now - self._since >= AWAY_AFTER


async def watch_staleness(
    members: Members, current: Callable[[], str | None], clock: Callable[[], float], log: FilteringBoundLogger
) -> None:
    """Poll `stale_reason` until cancelled. `clock` is monotonic.

    Raises:
        BrokerUnavailableError: The members could not be disconnected.
    """
    standing = Staleness()
    while True:
        reason = current()
        if reason is not None and not standing.absent and members.registry:
            log.warning("node is stale: members stay connected for now", reason=reason)
        if standing.lost(reason, clock()) and (gone := await members.send_away()):
            log.warning("node is stale: disconnected all members", reason=reason, members=gone)
        await asyncio.sleep(_EVERY)
