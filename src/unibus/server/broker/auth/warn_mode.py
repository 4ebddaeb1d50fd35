"""Logs the subscriptions that `enforce` mode would have rejected; the ingest service does the same for frames.

nats-server has no event for a new subscription, so it is polled. Each finding is logged once.
"""

import asyncio

from structlog.typing import FilteringBoundLogger

from unibus.errors import BrokerUnavailableError, UnibusError
from unibus.server.broker.auth.permissions import permissions
from unibus.server.broker.connections.registry import Registry
from unibus.server.broker.process.connz import Connection, ask_connections
from unibus.server.broker.system_connections import SystemConnections
from unibus.server.services.interfaces import BusPolicy

EVERY = 2.0  # seconds
PAGE = 256


def covers(allowed: str, wanted: str) -> bool:
    """Return whether `allowed` matches everything that `subject` does, given the NATS wildcards `*` and `>`."""
    have, want = allowed.split("."), wanted.split(".")
    for index, part in enumerate(have):
        if part == ">":
            return len(want) > index
        if index >= len(want) or want[index] == ">" or part not in {"*", want[index]}:
            return False
    return len(have) == len(want)


async def watch_subscriptions(
    links: SystemConnections, server: str, registry: Registry, policy: BusPolicy, log: FilteringBoundLogger
) -> None:
    """Log each subscription that `enforce` mode would reject, until cancelled."""
    told: set[tuple[int, str]] = set()
    while True:
        try:
            found = await _connections(links, server)
        except BrokerUnavailableError:
            found = []  # the supervisor handles an unresponsive server
        for connection in found:
            known = registry.known(connection.cid)
            if known is None:
                continue
            for subject in await _refused(known.user, connection.subscriptions_list, policy):
                if (connection.cid, subject) not in told:
                    log.warning("enforce mode would reject this subscription", user=known.user, subject=subject)
        told = {(connection.cid, subject) for connection in found for subject in connection.subscriptions_list}
        await asyncio.sleep(EVERY)


async def _refused(user: str, subscribed: list[str], policy: BusPolicy) -> list[str]:
    try:
        allowed = permissions(await policy.admit(user, None)).subscribe
    except UnibusError:
        return []  # the login itself would be rejected, which is already logged
    return [subject for subject in subscribed if not any(covers(one, subject) for one in allowed)]


async def _connections(links: SystemConnections, server: str) -> list[Connection]:
    found: list[Connection] = []
    while True:
        page = await ask_connections(links, server, subscriptions=True, limit=PAGE, offset=len(found))
        found += page.connections
        if not page.connections or len(found) >= page.total:
            return found
