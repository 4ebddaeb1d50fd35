"""Disconnects all members and deletes their consumers before the daemon starts accepting logins.

Rights may have changed while no daemon was running, and the owners of existing connections are unknown.
"""

import asyncio

from unibus.model import subjects
from unibus.server.broker.consumers import listing
from unibus.server.broker.process.connz import ask_connections
from unibus.server.broker.system_connections import SystemConnections

_PAGE = 512
_AGAIN = 0.02
_DELIVERIES = "dlv."


async def send_away(links: SystemConnections, server: str) -> int:
    """Close all members' connections and return their number.

    Raises:
        BrokerUnavailableError: The request to nats-server failed.
    """
    gone: set[int] = set()
    while found := (await ask_connections(links, server, limit=_PAGE)).connections:
        cids = [connection.cid for connection in found]
        await links.kick(server, cids)
        gone.update(cids)
        await asyncio.sleep(_AGAIN)  # the server closes them after responding
    return len(gone)


async def end_deliveries(links: SystemConnections) -> None:
    """Delete the consumers of all deliveries.

    Raises:
        BrokerUnavailableError: The request to nats-server failed.
    """
    if await links.js.stream_info(subjects.STREAM) is None:
        return
    found, _ = await listing.consumers(links)
    fed = [one.name for one in found if one.config.deliver_subject.startswith(_DELIVERIES)]
    await listing.end_deliveries(links, fed)
