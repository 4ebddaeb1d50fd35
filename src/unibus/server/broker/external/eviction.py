"""Disconnects all members of a server, and ends all deliveries, before the daemon begins to admit anybody.

Rights may have changed while no daemon was watching, and nobody knows whose these connections are.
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
    """End all connections of members at the server with the id `server`; how many. Raises BrokerUnavailableError."""
    gone: set[int] = set()
    while found := (await ask_connections(links, server, limit=_PAGE)).connections:
        cids = [connection.cid for connection in found]
        await links.kick(server, cids)
        gone.update(cids)
        await asyncio.sleep(_AGAIN)  # it closes them after it has answered
    return len(gone)


async def end_deliveries(links: SystemConnections) -> None:
    """End all deliveries of all users. Raises BrokerUnavailableError."""
    if await links.js.stream_info(subjects.STREAM) is None:
        return  # and so there are none yet
    found, _ = await listing.consumers(links)
    fed = [one.name for one in found if one.config.deliver_subject.startswith(_DELIVERIES)]
    await listing.end_deliveries(links, fed)
