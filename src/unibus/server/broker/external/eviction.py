"""Disconnects all members and deletes their consumers before the daemon starts accepting logins.

Rights may have changed while no daemon was running, and the owners of existing connections are unknown.
"""

import asyncio

from unibus.model import subjects
from unibus.server.broker.consumers import listing
from unibus.server.broker.process.connz import fetch_connections
from unibus.server.broker.system_connections import SystemConnections

_PAGE_SIZE = 512
_RETRY_INTERVAL = 0.02
_DELIVERY_PREFIX = "dlv."


async def disconnect_all(conns: SystemConnections, server_id: str) -> int:
    """Close all members' connections and return their number."""
    closed_cids: set[int] = set()
    while connections := (await fetch_connections(conns, server_id, limit=_PAGE_SIZE)).connections:
        cids = [connection.cid for connection in connections]
        await conns.kick(server_id, cids)
        closed_cids.update(cids)
        await asyncio.sleep(_RETRY_INTERVAL)  # the server closes them after responding
    return len(closed_cids)


async def delete_all_consumers(conns: SystemConnections) -> None:
    """Delete the consumers of all deliveries."""
    if await conns.js.stream_info(subjects.STREAM) is None:
        return
    consumers, _ = await listing.list_consumers(conns)
    names = [consumer.name for consumer in consumers if consumer.config.deliver_subject.startswith(_DELIVERY_PREFIX)]
    await listing.delete_consumers(conns, names)
