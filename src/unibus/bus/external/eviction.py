"""Disconnects all members of a server, and ends all deliveries, before the daemon begins to admit anybody.

Rights may have changed while no daemon was watching, and nobody knows whose these connections are.
"""

import asyncio

from unibus.bus.delivering import consumers
from unibus.bus.links import Links
from unibus.bus.server.connz import ask_connections
from unibus.model import subjects

_PAGE = 512
_AGAIN = 0.02
_DELIVERIES = "dlv."


async def send_away(links: Links, server: str) -> int:
    """End all connections of members at the server with the id `server`; how many. Raises BusUnavailable."""
    gone: set[int] = set()
    while found := (await ask_connections(links, server, limit=_PAGE)).connections:
        cids = [connection.cid for connection in found]
        await links.kick(server, cids)
        gone.update(cids)
        await asyncio.sleep(_AGAIN)  # it closes them after it has answered
    return len(gone)


async def end_deliveries(links: Links) -> None:
    """End all deliveries of all users. Raises BusUnavailable."""
    if await links.js.stream_info(subjects.STREAM) is None:
        return  # and so there are none yet
    found, _ = await consumers.consumers(links)
    fed = [one.name for one in found if one.config.deliver_subject.startswith(_DELIVERIES)]
    await consumers.end_deliveries(links, fed)
