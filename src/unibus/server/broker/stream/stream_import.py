"""Imports the messages of a migrating bus and waits until a majority of replicas has them.

A stream that has ever held a message is never replaced, in case the migration has the wrong target.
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
_LOOK = 0.2


async def holds(links: SystemConnections, state: StreamState) -> bool:
    """Return whether the stream matches `state` on a majority of its replicas.

    Raises:
        BrokerUnavailableError: The request to nats-server failed.
    """
    info = await links.js.stream_info(STREAM)
    if info is None or rooms_stream.state_of(info) != state:
        return False
    copies = read_copies(info)
    return copies.quorum and copies.replicas - len(copies.behind) > copies.replicas // 2


async def take_in(links: SystemConnections, options: BrokerOptions, path: Path, state: StreamState) -> None:
    """Import the snapshot at `path`, unless the stream already matches `state`.

    Raises:
        ConstraintError: The stream has been used.
        BackupInvalidError: The snapshot is unreadable or incomplete.
        BrokerUnavailableError: The import failed or was not replicated in time.
    """
    found = await snapshot.held(links)
    if found != state:
        if found is not None and found.last:
            raise ConstraintError("the target bus already has messages: restart it with empty data directories")
        if found is not None:
            await links.js.delete_stream(STREAM)
        replicas = options.cluster.replicas if options.cluster is not None else 1
        if await snapshot.load(links, path, state, options.max_payload, replicas) != state:
            raise BackupInvalidError("the snapshot lacks messages that the source bus had")
        await asyncio.to_thread(os.sync)  # JetStream does not sync a restored stream
    try:
        async with asyncio.timeout(COPIED_WITHIN):
            while not await holds(links, state):  # noqa: ASYNC110 - the server has no event for this
                await asyncio.sleep(_LOOK)
    except TimeoutError as error:
        raise BrokerUnavailableError("the messages are not replicated to a majority of nodes yet: try again") from error
