"""Imports the messages of a restored or migrated bus and waits until a majority of replicas has them.

A stream that has ever held a message is never replaced, in case the import has the wrong target. The exception is
an unfinished import of the same data. The stream's subject identifies such an import, and keeps the stream from
receiving any other message.
"""

import asyncio
import contextlib
from pathlib import Path

from nats.js.api import StreamInfo

from unibus._errors import BrokerUnavailableError
from unibus._util.files import sync
from unibus.errors import ConstraintError
from unibus.model.subjects import STREAM
from unibus.server.broker.settings.options import BrokerOptions
from unibus.server.broker.snapshots import snapshot
from unibus.server.broker.stream import rooms_stream
from unibus.server.broker.stream.replicas import replication_state
from unibus.server.broker.system_connections import SystemConnections
from unibus.server.services.interfaces import StreamState

REPLICATION_TIMEOUT = 300.0
_POLL_INTERVAL = 0.2


def _is_imported(info: StreamInfo, state: StreamState) -> bool:
    actual = rooms_stream.state_of(info)
    return (
        not rooms_stream.is_unfinished_import(info.config.subjects)
        and (actual.last, actual.numbering) == (state.last, state.numbering)
        and actual.messages <= state.messages
    )


async def import_snapshot(
    conns: SystemConnections, options: BrokerOptions, path: Path, state: StreamState, source: str
) -> StreamState:
    """Import the snapshot at `path`, unless that has been done, and return the stream's state.

    `source` is the digest of the imported bus. As in `snapshot.load`, the result may have fewer messages than `state`.

    Raises:
        ConstraintError: The stream has been used.
        BackupInvalidError: The snapshot is unreadable or does not match `state`.
        BrokerUnavailableError: The import failed or was not replicated in time.
    """
    subject = rooms_stream.import_subject(source)
    info = await conns.js.stream_info(STREAM)
    if info is None or not _is_imported(info, state):
        if info is not None:
            if info.state.last_seq and info.config.subjects != [subject]:
                raise ConstraintError("the target bus already has messages: restart it with empty data directories")
            await conns.js.delete_stream(STREAM)
        await snapshot.load(conns, path, state, options, subject=subject)
        await asyncio.to_thread(_sync_stream, options.store_dir)
        await rooms_stream.finish_import(conns, state.numbering)
    try:
        async with asyncio.timeout(REPLICATION_TIMEOUT):
            while (imported := await _fetch_replicated(conns, state)) is None:  # noqa: ASYNC110 - there is no event
                await asyncio.sleep(_POLL_INTERVAL)
    except TimeoutError as error:
        raise BrokerUnavailableError("the messages are not replicated to a majority of nodes yet: try again") from error
    return imported


async def _fetch_replicated(conns: SystemConnections, state: StreamState) -> StreamState | None:
    """Return the imported stream's state once a majority of its replicas has it."""
    info = await conns.js.stream_info(STREAM)
    if info is None or not _is_imported(info, state):
        return None
    replication = replication_state(info)
    has_majority = replication.quorum and replication.replicas - len(replication.behind) > replication.replicas // 2
    return rooms_stream.state_of(info) if has_majority else None


def _sync_stream(store_dir: Path) -> None:
    """Sync this node's copy of the stream, if it has one. JetStream does not sync a restored stream."""
    directory = store_dir / "jetstream" / "CORE" / "streams" / STREAM
    for path in (*directory.rglob("*"), directory, directory.parent):
        with contextlib.suppress(FileNotFoundError):  # the running nats-server replaces its index files
            sync(path)
