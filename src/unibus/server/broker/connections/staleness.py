"""Disconnects all members from a node whose state has been stale for too long.

Without a quorum a node does not learn of revocations. It rejects new logins, but connected members could still exchange
signals. Once disconnected, they fail over to another node.
"""

from collections.abc import Callable

from structlog.typing import FilteringBoundLogger

from unibus._util.tasks import wait_for_tick
from unibus.server.broker.connections.members import MemberConnections

STALE_TIMEOUT = 15.0
"""Seconds of staleness before members are disconnected. Longer than a leader election, which takes 4 to 10 s."""
_POLL_INTERVAL = 1.0


class StalenessTimer:
    """Measures how long a node has been stale."""

    def __init__(self) -> None:
        self._since: float | None = None

    @property
    def is_stale(self) -> bool:
        """Whether the node was stale at the last update."""
        return self._since is not None

    def update(self, reason: str | None, now: float) -> bool:
        """Record why the node is stale (None if it is current), and return whether that has lasted too long."""
        if reason is None:
            self._since = None
            return False
        if self._since is None:
            self._since = now
        return now - self._since >= STALE_TIMEOUT


async def watch_staleness(
    members: MemberConnections,
    stale_reason: Callable[[], str | None],
    clock: Callable[[], float],
    log: FilteringBoundLogger,
) -> None:
    """Poll `stale_reason` while members are connected, until cancelled. `clock` is monotonic.

    Raises:
        BrokerUnavailableError: The members could not be disconnected.
    """
    timer = StalenessTimer()
    while True:
        reason = stale_reason()
        if reason is not None and not timer.is_stale and members.registry:
            log.warning("node is stale: members stay connected for now", reason=reason)
        if timer.update(reason, clock()) and (count := await members.disconnect_all()):
            log.warning("node is stale: disconnected all members", reason=reason, members=count)
        await wait_for_tick(_POLL_INTERVAL)
        if not timer.is_stale:
            await members.registry.wait_occupied()
