"""Exports and imports the message stream as a JetStream snapshot, which preserves sequence numbers.

Memory use is constant, because each chunk is acknowledged only after it is written.
"""

import asyncio
import contextlib
import json
import re
from pathlib import Path
from typing import BinaryIO

import nats.errors

from unibus.errors import BackupInvalidError, BrokerUnavailableError, StorageUnavailableError
from unibus.model.subjects import STREAM
from unibus.server.broker.stream import rooms_stream
from unibus.server.broker.system_connections import SystemConnections
from unibus.server.services.interfaces import StreamState

CHUNK = 128 * 1024
STALLED = 60.0
"""Seconds to wait for a chunk, or for its acknowledgement."""
DIGESTED = 3600.0
"""Seconds that the server has to build the stream from the uploaded snapshot."""
SETTLED = 5.0
"""Seconds until a new stream reports its full contents."""
_LOOK = 0.1
_TOO_LARGE = 10047
"""JetStream's error code when the snapshot exceeds its storage limit."""
_FULL = re.compile("no space left|quota exceeded|file too large")
"""Operating system errors, for which JetStream has no code."""
_WHOLE = (None, "204")
"""The status of the empty message that ends a complete snapshot. Any other is an error."""


async def save(links: SystemConnections, path: Path) -> StreamState:
    """Export the stream, without its consumers, to the new file `path` and return its state.

    Raises:
        BrokerUnavailableError: The export was interrupted.
        OSError: The file cannot be written.
    """
    inbox = links.core.new_inbox()
    try:
        chunks = await links.core.subscribe(inbox)
        try:
            asked = {"deliver_subject": inbox, "no_consumers": True, "chunk_size": CHUNK}
            state = rooms_stream.read_state(await links.js.request(f"STREAM.SNAPSHOT.{STREAM}", asked))
            with path.open("xb") as file:
                while (chunk := await chunks.next_msg(timeout=STALLED)).data:
                    await asyncio.to_thread(file.write, chunk.data)
                    if chunk.reply:  # only some chunks need an acknowledgement
                        await links.core.publish(chunk.reply)
        finally:
            await chunks.unsubscribe()
    except (nats.errors.Error, TimeoutError) as error:
        raise BrokerUnavailableError("the message export from nats-server was interrupted: try again") from error
    status = (chunk.headers or {}).get("Status")
    if status not in _WHOLE:
        raise BrokerUnavailableError(
            f"the message export from nats-server was interrupted (status {status}): try again"
        )
    return state


async def load(
    links: SystemConnections, path: Path, state: StreamState, max_payload: int, replicas: int = 1
) -> StreamState:
    """Create the stream from a snapshot and return its state. The settings in the snapshot are ignored.

    `state` is the stream's state when `save` started. Only messages deleted since then may be missing.

    Raises:
        BackupInvalidError: The snapshot is unreadable or does not match `state`.
        StorageUnavailableError: There is not enough disk space.
        BrokerUnavailableError: The import was interrupted.
    """
    request = {
        "config": rooms_stream.with_numbering(rooms_stream.wanted(max_payload, replicas), state.numbering),
        "state": {"messages": state.messages, "bytes": state.bytes, "first_seq": state.first, "last_seq": state.last},
    }
    begun = await links.js.request(f"STREAM.RESTORE.{STREAM}", request)
    match begun:
        case {"deliver_subject": str(target)}:
            pass
        case _:
            raise BrokerUnavailableError("invalid STREAM.RESTORE response from nats-server")
    with path.open("rb") as file:
        made = await _send(links, target, file)
    match made:
        case {"error": {"err_code": code, "description": str(why)}} if code == _TOO_LARGE or _FULL.search(why):
            raise StorageUnavailableError("not enough disk space for the messages: free up space and try again")
        case {"error": _}:
            raise BackupInvalidError("nats-server cannot read the message snapshot")
    found = await _settled(links, state)
    if found is None or found.last != state.last or found.messages > state.messages or found.first < state.first:
        raise BackupInvalidError("the message snapshot does not match the manifest")
    return found


async def held(links: SystemConnections) -> StreamState | None:
    """Return the stream's state, or None if it does not exist.

    Raises:
        BrokerUnavailableError: The request to nats-server failed.
    """
    info = await links.js.stream_info(STREAM)
    return None if info is None else rooms_stream.state_of(info)


async def _settled(links: SystemConnections, state: StreamState) -> StreamState | None:
    """Poll until the stream reports `state` or the timeout expires. In a cluster it needs a leader first."""
    found = await held(links)
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(SETTLED):
            while found != state:
                await asyncio.sleep(_LOOK)
                with contextlib.suppress(BrokerUnavailableError):
                    found = await held(links)
    return found


async def _send(links: SystemConnections, target: str, file: BinaryIO) -> dict[str, object]:
    try:
        while chunk := await asyncio.to_thread(file.read, CHUNK):
            if await hand_over(links, target, chunk, STALLED):
                raise BackupInvalidError("nats-server cannot read the message snapshot")
        made = json.loads(await hand_over(links, target, b"", DIGESTED))
    except (nats.errors.Error, TimeoutError, ValueError) as error:
        raise BrokerUnavailableError("the message import into nats-server was interrupted") from error
    return made if isinstance(made, dict) else {}


async def hand_over(links: SystemConnections, target: str, chunk: bytes, within: float) -> bytes:
    """Send a chunk to the subject `target` and return the reply.

    "No responders" is retried, because another node may announce the subject before its subscription has propagated.

    Raises:
        nats.errors.Error: The request failed.
        TimeoutError: The connection broke, or no reply arrived in time.
    """
    now = asyncio.get_running_loop().time
    until = now() + SETTLED
    while True:
        try:
            return (await links.unless_lost(links.core.request(target, chunk, timeout=within))).data
        except nats.errors.NoRespondersError:
            if now() > until:
                raise
            await asyncio.sleep(_LOOK)
