"""Logs the subscriptions that `enforce` mode would have rejected; the ingest service does the same for frames.

nats-server has no event for a new subscription, so it is polled. Each finding is logged once.
"""

import asyncio

from structlog.typing import FilteringBoundLogger

from unibus.errors import BrokerUnavailableError, UnibusError
from unibus.server.broker.auth.permissions import permissions_for
from unibus.server.broker.connections.registry import ConnectionRegistry
from unibus.server.broker.process.connz import ConnzEntry, fetch_connections
from unibus.server.broker.system_connections import SystemConnections
from unibus.server.services.interfaces import AccessPolicy

POLL_INTERVAL = 2.0  # seconds
PAGE_SIZE = 256


def covers(allowed: str, subject: str) -> bool:
    """Return whether `allowed` matches everything that `subject` does, given the NATS wildcards `*` and `>`."""
    allowed_tokens, tokens = allowed.split("."), subject.split(".")
    for index, token in enumerate(allowed_tokens):
        if token == ">":  # noqa: S105 - a subject token
            return len(tokens) > index
        if index >= len(tokens) or tokens[index] == ">" or token not in {"*", tokens[index]}:
            return False
    return len(allowed_tokens) == len(tokens)


async def watch_subscriptions(
    conns: SystemConnections,
    server_id: str,
    registry: ConnectionRegistry,
    policy: AccessPolicy,
    log: FilteringBoundLogger,
) -> None:
    """Log each subscription that `enforce` mode would reject, until cancelled."""
    previous: set[tuple[int, str]] = set()
    while True:
        try:
            connections = await _fetch_all_connections(conns, server_id)
        except BrokerUnavailableError:
            connections = []  # the supervisor handles an unresponsive server
        for connection in connections:
            entry = registry.get(connection.cid)
            if entry is None:
                continue
            for subject in await _forbidden_subjects(entry.user, connection.subscriptions_list, policy):
                if (connection.cid, subject) not in previous:
                    log.warning("enforce mode would reject this subscription", user=entry.user, subject=subject)
        previous = {
            (connection.cid, subject) for connection in connections for subject in connection.subscriptions_list
        }
        await asyncio.sleep(POLL_INTERVAL)


async def _forbidden_subjects(user: str, subjects: list[str], policy: AccessPolicy) -> list[str]:
    try:
        allowed = permissions_for(await policy.authorize_connection(user, None)).subscribe
    except UnibusError:
        return []  # the login itself would be rejected, which is already logged
    return [subject for subject in subjects if not any(covers(pattern, subject) for pattern in allowed)]


async def _fetch_all_connections(conns: SystemConnections, server_id: str) -> list[ConnzEntry]:
    connections: list[ConnzEntry] = []
    while True:
        page = await fetch_connections(conns, server_id, subscriptions=True, limit=PAGE_SIZE, offset=len(connections))
        connections += page.connections
        if not page.connections or len(connections) >= page.total:
            return connections
