"""Lists this identity's rooms, and detects rooms that the server omits.

A server could hide a room, or lose it in a restore. Only the room's log can prove that this identity left; a former
member may read the log up to that record.
"""

from collections.abc import Awaitable, Callable

from unibus.client._state.trust_store import TrustStore
from unibus.errors import NotFoundError, RoomMissingError, VerificationError
from unibus.model.room import Room
from unibus.model.wire import RoomsPage
from unibus.tasks import for_each

AT_ONCE = 8
Missing = Callable[[RoomMissingError], None]


async def list_rooms(
    page_after: Callable[[str], Awaitable[RoomsPage]],
    memory: TrustStore,
    fetch: Callable[[str], Awaitable[Room]],
    on_missing: Missing,
) -> list[Room]:
    """Return all rooms, verified and sorted by name.

    Args:
        fetch_page: Fetches the room ids after a cursor.
        trust_store: Knows which rooms this identity was in.
        fetch: Fetches and verifies a room by id.
        on_missing: Called for each known room that the server no longer has.

    Raises:
        VerificationError: The listing or a room's log is invalid.
    """
    found: list[Room] = []
    met: set[str] = set()

    async def look(room: str) -> None:
        try:
            found.append(await fetch(room))
        except NotFoundError:
            return  # no longer a member
        except RoomMissingError as error:
            on_missing(error)
        met.add(room)

    after = ""
    while True:
        page = await page_after(after)
        before = len(met)
        for room in page.rooms:
            if after and room <= after:
                raise VerificationError("invalid room listing from the server: ids are repeated or out of order")
            after = room
        await for_each(look, page.rooms, AT_ONCE)
        if page.next is None:
            break
        if page.next != after or len(met) == before:
            raise VerificationError("invalid room listing from the server: pagination does not advance")
    await for_each(look, memory.inside() - met, AT_ONCE)
    return sorted(found, key=lambda room: (room.name, room.id))
