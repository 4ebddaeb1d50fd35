"""Erases the frame that a `room.delete` record names.

The log's rules cannot see frames, so a valid record may give any frame number. A frame is therefore erased only if its
room, sender, id, session and counter match the record.
"""

from collections.abc import Callable
from contextlib import AbstractAsyncContextManager

from unibus._errors import BrokerUnavailableError, FrameInvalidError
from unibus.crypto.encoding import b64u
from unibus.crypto.frames import read_envelope, verify_frame
from unibus.crypto.roomkey import EpochRef
from unibus.model.bodies import RoomDelete
from unibus.model.subjects import STREAM, room_messages
from unibus.server.broker.system_connections import SystemConnections


def is_named_frame(bus: str, room: str, deletion: RoomDelete, subject: str, frame: bytes) -> bool:
    """Return whether a frame stored on `subject` is the one that a record of `room` describes."""
    if subject != room_messages(room, deletion.sender):
        return False
    try:
        envelope = read_envelope(frame)
        _, frame_id = verify_frame(frame, envelope, EpochRef(bus, room, envelope.epoch))
    except FrameInvalidError:
        return False
    # With a wrong session or counter, readers would report the erased frame as lost.
    named = deletion.frame, deletion.session, deletion.counter
    return (frame_id, b64u(envelope.session), envelope.counter) == named


async def erase_frame(
    conns: SystemConnections,
    purging: Callable[[], AbstractAsyncContextManager[None]],
    bus: str,
    room: str,
    deletion: RoomDelete,
    sequence: int,
) -> bool:
    """Overwrite the frame at `sequence` if `deletion` names it, and return whether that sequence is now empty.

    Raises:
        BrokerUnavailableError: The frame may still be stored.
    """
    stored = await conns.js.get_message(STREAM, sequence=sequence)
    if stored is None:
        return True
    if not is_named_frame(bus, room, deletion, stored.subject, stored.data):
        return False
    async with purging():
        await conns.js.delete_message(STREAM, sequence, erase=True)
    # nats-server has one error for a failure and for a frame that another node has just erased.
    if await conns.js.get_message(STREAM, sequence=sequence) is not None:
        raise BrokerUnavailableError(f"nats-server did not erase frame {deletion.number}")
    return True
