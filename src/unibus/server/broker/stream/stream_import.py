"""Imports the messages of a bus that moves into this one, and waits until a majority of the nodes has them.

Must never replace a stream that has ever held a message: whoever sends a bus may have the wrong target.
"""

import asyncio
import os
from pathlib import Path

from unibus.errors import BackupInvalidError, BrokerUnavailableError, ConstraintError
from unibus.model.subjects import STREAM
from unibus.server.broker.options import BrokerOptions
from unibus.server.broker.stream import rooms_stream, snapshot
from unibus.server.broker.stream.replicas import read_copies
from unibus.server.broker.system_connections import SystemConnections
from unibus.server.services.interfaces import StreamState

COPIED_WITHIN = 300.0
"""Seconds until a majority of the nodes has what was given to one of them."""
_LOOK = 0.2


async def holds(links: SystemConnections, state: StreamState) -> bool:
    """Whether the stream is `state`, on a majority of its replicas. Raises BrokerUnavailableError."""
    info = await links.js.stream_info(STREAM)
    if info is None or rooms_stream.state_of(info) != state:
        return False
    copies = read_copies(info)
    return copies.quorum and copies.replicas - len(copies.behind) > copies.replicas // 2


async def take_in(links: SystemConnections, options: BrokerOptions, path: Path, state: StreamState) -> None:
    """See `server.services.interfaces.MessagesPlace`."""
    found = await snapshot.held(links)
    if found != state:
        if found is not None and found.last:
            raise ConstraintError("the bus has messages already: start it anew, with empty data directories")
        if found is not None:
            await links.js.delete_stream(STREAM)
        replicas = options.cluster.replicas if options.cluster is not None else 1
        if await snapshot.load(links, path, state, options.max_payload, replicas) != state:
            raise BackupInvalidError("messages are missing in it that the bus had")
        await asyncio.to_thread(os.sync)  # JetStream itself does not sync what it makes of a snapshot
    try:
        async with asyncio.timeout(COPIED_WITHIN):
            while not await holds(links, state):  # noqa: ASYNC110 - nats-server tells nobody
                await asyncio.sleep(_LOOK)
    except TimeoutError as error:
        raise BrokerUnavailableError("too few nodes of the cluster have the messages yet: try again") from error
