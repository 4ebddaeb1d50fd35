"""Exports the stream of frames to a file and imports it, with JetStream's own snapshots, which keep sequence numbers.

Memory does not depend on the size: JetStream sends the next chunk when one is acknowledged, which is once it is
written.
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
"""Seconds that the server may take to build a stream from what it was sent."""
SETTLED = 5.0
"""Seconds until a new stream shows everything that it contains."""
_LOOK = 0.1
_TOO_LARGE = 10047
"""JetStream's error code when it may not take as much as the messages need."""
_FULL = re.compile("no space left|quota exceeded|file too large")
"""The system's words, for which JetStream has no code, when the disk does not take them."""
_WHOLE = (None, "204")
"""The status of the empty message that ends a complete snapshot; any other tells what went wrong."""


async def save(links: SystemConnections, path: Path) -> StreamState:
    """Write the stream, without its consumers, to the new file `path`. Raises BrokerUnavailableError, OSError."""
    inbox = links.core.new_inbox()
    try:
        chunks = await links.core.subscribe(inbox)
        try:
            asked = {"deliver_subject": inbox, "no_consumers": True, "chunk_size": CHUNK}
            state = rooms_stream.read_state(await links.js.request(f"STREAM.SNAPSHOT.{STREAM}", asked))
            with path.open("xb") as file:
                while (chunk := await chunks.next_msg(timeout=STALLED)).data:
                    await asyncio.to_thread(file.write, chunk.data)
                    if chunk.reply:  # not every chunk wants to be acknowledged
                        await links.core.publish(chunk.reply)
        finally:
            await chunks.unsubscribe()
    except (nats.errors.Error, TimeoutError) as error:
        raise BrokerUnavailableError("nats-server broke off while the messages were copied: try again") from error
    status = (chunk.headers or {}).get("Status")
    if status not in _WHOLE:
        raise BrokerUnavailableError(f"nats-server broke off while the messages were copied ({status}): try again")
    return state


async def load(
    links: SystemConnections, path: Path, state: StreamState, max_payload: int, replicas: int = 1
) -> StreamState:
    """Create the stream, with so many `replicas`, from the file `path`; what it contains then.

    The settings are ours, whatever the file says. `state` is what the stream held when `save` began. Only messages that
    were deleted since then may be missing. Raises BackupInvalidError if others are, or if nats-server cannot read the file,
    StorageUnavailableError when there is too little room for them, and BrokerUnavailableError.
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
            raise BrokerUnavailableError("nats-server takes no snapshot")
    with path.open("rb") as file:
        made = await _send(links, target, file)
    match made:
        case {"error": {"err_code": code, "description": str(why)}} if code == _TOO_LARGE or _FULL.search(why):
            raise StorageUnavailableError(
                "nats-server's disk has too little room for the messages: make more, and try again"
            )
        case {"error": _}:
            raise BackupInvalidError("nats-server cannot read its messages")
    found = await _settled(links, state)
    if found is None or found.last != state.last or found.messages > state.messages or found.first < state.first:
        raise BackupInvalidError("it holds other messages than its manifest says")
    return found


async def held(links: SystemConnections) -> StreamState | None:
    """What the stream holds, None without a stream. Raises BrokerUnavailableError."""
    info = await links.js.stream_info(STREAM)
    return None if info is None else rooms_stream.state_of(info)


async def _settled(links: SystemConnections, state: StreamState) -> StreamState | None:
    """What the stream holds once that is `state`, or after a while: in a cluster it needs a leader first."""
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
                raise BackupInvalidError("nats-server cannot read its messages")
        made = json.loads(await hand_over(links, target, b"", DIGESTED))
    except (nats.errors.Error, TimeoutError, ValueError) as error:
        raise BrokerUnavailableError("nats-server broke off while it took the messages in") from error
    return made if isinstance(made, dict) else {}


async def hand_over(links: SystemConnections, target: str, chunk: bytes, within: float) -> bytes:
    """The answer to `chunk` from whoever takes it at the subject `target`. Raises NatsError, TimeoutError.

    Another node of a cluster says where it will take chunks, and may be heard a moment before it can be reached there.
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
