"""Removes from a restored backup the frames that were purged while its snapshot was being made.

A snapshot is a live copy, so a purge can delete a job's result after the job has been copied. A standalone node pauses
its purges meanwhile, but other daemons may purge a cluster or an external nats-server. Such a backup therefore records
how far each room has been purged by the end of the copy, and a restore purges the rooms that far.
"""

from collections.abc import Mapping, Set

from unibus._errors import BrokerUnavailableError
from unibus._machine.server_layout import RECOVERY_TIMEOUT
from unibus.model.subjects import STREAM, room_messages
from unibus.server.broker.stream import floors, rooms_stream
from unibus.server.broker.stream.frame_sizes import find_first_after
from unibus.server.broker.system_connections import SystemConnections
from unibus.server.services.interfaces import StreamState


async def find_floors(conns: SystemConnections, rooms: Set[str], copied: StreamState) -> dict[str, int]:
    """Return, by room, the last sequence that a restore must delete. Call this after the copy.

    Args:
        conns: The daemon's connections to nats-server.
        rooms: The rooms that had frames before the copy.
        copied: The stream's state when the copy began.
    """
    ends = {}
    current = await rooms_stream.fetch_state(conns)
    if current.last - current.messages > copied.last - copied.messages:
        # An atomic purge stores no floor, but the room's first frame shows where it ended.
        for room in rooms | (await floors.list_contents(conns)).rooms:
            ends[room] = await _find_purged_end(conns, room, copied.last)
    for room, floor in (await floors.list_contents(conns)).floors.items():
        ends[room] = max(floor, ends.get(room, 0))
    return ends


async def _find_purged_end(conns: SystemConnections, room: str, last: int) -> int:
    for _ in range(2):  # a frame may arrive between the two requests
        if (first := await find_first_after(conns, room, 0)) is not None:
            return first.sequence - 1
        # nats-server gives the same answer for an empty room and for a block that it cannot read.
        if not (await conns.scan_js().list_subjects(STREAM, room_messages(room))).counts:
            return last
    raise BrokerUnavailableError(f"the first message of room {room} cannot be read: run `unibus verify`")


async def finish_purges(conns: SystemConnections, ends: Mapping[str, int]) -> None:
    """Purge a restored stream's rooms up to `ends` and up to the floors in the stream, and delete those floors."""
    js = conns.scan_js(RECOVERY_TIMEOUT)
    contents = await floors.list_contents(conns)
    for room in contents.rooms:
        end = max(ends.get(room, 0), contents.floors.get(room, 0))
        # Even a purge that deletes nothing reads all of the room's blocks.
        if end and (first := await find_first_after(conns, room, 0)) and first.sequence <= end:
            await js.purge(STREAM, room_messages(room), before=end + 1)
    for room in contents.floors:
        await js.purge(STREAM, floors.floor_subject(room))
