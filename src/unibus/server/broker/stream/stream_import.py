"""Imports the messages of a migrating bus and waits until a majority of replicas has them.

A stream that has ever held a message is never replaced, in case the migration has the wrong target. The exception is
this migration's own unfinished import. Its subject identifies it, and keeps it from receiving any other message.
"""

import asyncio
import os
from pathlib import Path

from nats.js.api import StreamInfo

from unibus.errors import BackupInvalidError, BrokerUnavailableError, ConstraintError
from unibus.model.subjects import STREAM
from unibus.server.broker.settings.options import BrokerOptions
from unibus.server.broker.stream import rooms_stream, snapshot
from unibus.server.broker.stream.replicas import replication_state
from unibus.server.broker.system_connections import SystemConnections
from unibus.server.services.interfaces import StreamState

REPLICATION_TIMEOUT = 300.0
_POLL_INTERVAL = 0.2


def _is_imported(info: StreamInfo, state: StreamState) -> bool:
    return not rooms_stream.is_unfinished_import(info.config.subjects) and rooms_stream.state_of(info) == state


async def is_replicated(conns: SystemConnections, state: StreamState) -> bool:
    """Return whether the stream matches `state` on a majority of its replicas.

    Raises:
        BrokerUnavailableError: The request to nats-server failed.
    """
    info = await conns.js.stream_info(STREAM)
    if info is None or not _is_imported(info, state):
        return False
    replication = replication_state(info)
    return replication.quorum and replication.replicas - len(replication.behind) > replication.replicas // 2


async def import_snapshot(
    conns: SystemConnections, options: BrokerOptions, path: Path, state: StreamState, source: str
) -> None:
    """Import the snapshot at `path`, unless the stream already matches `state`. `source` is the migration's digest.

    Raises:
        ConstraintError: The stream has been used.
        BackupInvalidError: The snapshot is unreadable or incomplete.
        BrokerUnavailableError: The import failed or was not replicated in time.
    """
    subject = rooms_stream.import_subject(source)
    info = await conns.js.stream_info(STREAM)
    if info is None or not _is_imported(info, state):
        if info is not None:
            if info.state.last_seq and info.config.subjects != [subject]:
                raise ConstraintError("the target bus already has messages: restart it with empty data directories")
            await conns.js.delete_stream(STREAM)
        if await snapshot.load(conns, path, state, options, subject=subject) != state:
            raise BackupInvalidError("the snapshot lacks messages that the source bus had")
        await asyncio.to_thread(os.sync)  # JetStream does not sync a restored stream
        await rooms_stream.finish_import(conns)
    try:
        async with asyncio.timeout(REPLICATION_TIMEOUT):
            while not await is_replicated(conns, state):  # noqa: ASYNC110 - the server has no event for this
                await asyncio.sleep(_POLL_INTERVAL)
    except TimeoutError as error:
        raise BrokerUnavailableError("the messages are not replicated to a majority of nodes yet: try again") from error
