"""Imports the messages of a restored or migrated bus and waits until a cluster's replicas serve them.

A stream that has ever held a message is never replaced, in case the import has the wrong target. The exception is
an unfinished import of the same data. The stream's subject identifies such an import, and keeps the stream from
receiving any other message.
"""

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path

from nats.js.api import StreamInfo

from unibus._errors import BrokerUnavailableError
from unibus._util.files import sync
from unibus.errors import ConstraintError
from unibus.model.subjects import STREAM
from unibus.server.broker.scrub.reports import fetch_report, request_scrub
from unibus.server.broker.settings.options import BrokerOptions
from unibus.server.broker.snapshots import snapshot
from unibus.server.broker.stream import rooms_stream
from unibus.server.broker.stream.jsz import fetch_jsz
from unibus.server.broker.system_connections import SystemConnections
from unibus.server.services.interfaces import StreamState

REPLICATION_TIMEOUT = 300.0
"""Seconds to wait for replicas that make no progress."""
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
            for node in _list_replicas(info):  # each node still has its verdict on the deleted stream
                await request_scrub(conns, node)
        loaded = await snapshot.load(conns, path, state, options, subject=subject)
        await asyncio.to_thread(_sync_stream, options.store_dir)
        # Scrubs skip an unfinished import. They would take a follower that has not begun to copy for a damaged one.
        if options.cluster is not None:
            await _wait_for_replicas(conns, partial(_count_uncopied, conns, loaded), "copied")
        await rooms_stream.finish_import(conns, state.numbering)
    if options.cluster is not None:
        await _wait_for_replicas(conns, partial(_count_withheld, conns), "served")
    info = await conns.js.stream_info(STREAM)
    if info is None or not _is_imported(info, state):
        raise BrokerUnavailableError("another node changed the message stream during the import: try again")
    return rooms_stream.state_of(info)


async def _wait_for_replicas(
    conns: SystemConnections, count_pending: Callable[[str], Awaitable[int | None]], goal: str
) -> None:
    """Wait until a majority of the replicas responds, and none of those has work pending.

    `count_pending` takes a node's name, and returns None if the node does not respond.
    """
    previous: dict[str, int | None] = {}
    deadline = time.monotonic() + REPLICATION_TIMEOUT
    while time.monotonic() < deadline:
        with contextlib.suppress(BrokerUnavailableError):  # an election must not restart the import
            info = await conns.js.stream_info(STREAM)
            if info is None:
                break
            pending = {node: await count_pending(node) for node in _list_replicas(info)}
            finished = [node for node, count in pending.items() if count == 0]
            if not any(pending.values()) and len(finished) > (info.config.num_replicas or 1) // 2:
                return
            if pending != previous:
                deadline = time.monotonic() + REPLICATION_TIMEOUT
            previous = pending
        await asyncio.sleep(_POLL_INTERVAL)
    waiting = ", ".join(node for node, count in previous.items() if count != 0) or "the other nodes"
    raise BrokerUnavailableError(f"the messages are not {goal} by {waiting} yet: run `unibus cluster posture`")


def _list_replicas(info: StreamInfo) -> list[str]:
    if info.cluster is None:
        return []
    names = [info.cluster.leader, *(follower.name for follower in info.cluster.replicas or [])]
    return [name for name in names if name]


async def _count_uncopied(conns: SystemConnections, loaded: StreamState, node: str) -> int | None:
    """Ask the node itself, because Raft calls a follower current before the follower has copied a restored stream."""
    try:
        replica = (await fetch_jsz(conns, node)).replicas.get(STREAM)
    except BrokerUnavailableError:
        return None
    if replica is None:
        return loaded.last
    return max(loaded.last - replica.last_seq, loaded.messages - replica.messages)


async def _count_withheld(conns: SystemConnections, node: str) -> int | None:
    report = await fetch_report(conns, node)
    return None if report is None else int(not report.readable)


def _sync_stream(store_dir: Path) -> None:
    """Sync this node's copy of the stream, if it has one. JetStream does not sync a restored stream."""
    directory = store_dir / "jetstream" / "CORE" / "streams" / STREAM
    for path in (*directory.rglob("*"), directory, directory.parent):
        with contextlib.suppress(FileNotFoundError):  # the running nats-server replaces its index files
            sync(path)
