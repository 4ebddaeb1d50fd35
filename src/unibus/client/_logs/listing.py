"""Lists the rooms of this identity: those that the server names, and those that it should name.

A server could hide a room, and one that was restored from an old backup may have lost it. Only the room's own log can
prove that this identity left; a former member is shown the log up to that record.
"""

from collections.abc import Awaitable, Callable

from unibus.client._state.trust_store import TrustStore
from unibus.errors import NotFoundError, RoomMissingError, VerificationError
from unibus.model.room import Room
from unibus.model.wire import RoomsPage
from unibus.tasks import for_each

AT_ONCE = 8
"""Rooms that are asked for at once: each costs a request, and the way to the node may be long."""
Missing = Callable[[RoomMissingError], None]


async def list_rooms(
    page_after: Callable[[str], Awaitable[RoomsPage]],
    memory: TrustStore,
    fetch: Callable[[str], Awaitable[Room]],
    on_missing: Missing,
) -> list[Room]:
    """All rooms, verified, by name. `page_after` gives the server's list, `fetch` a room by its id.

    `on_missing` hears of each that this identity was in and that is not shown any more. Raises Untrusted errors.
    """
    found: list[Room] = []
    met: set[str] = set()

    async def look(room: str) -> None:
        try:
            found.append(await fetch(room))
        except NotFoundError:
            return  # gone from it since the page was made, or since this identity last looked
        except RoomMissingError as error:
            on_missing(error)
        met.add(room)

    after = ""
    while True:
        page = await page_after(after)
        before = len(met)
        for room in page.rooms:
            if after and room <= after:
                raise VerificationError("the server's list of rooms goes round in circles")
            after = room
        await for_each(look, page.rooms, AT_ONCE)
        if page.next is None:
            break
        if page.next != after or len(met) == before:
            raise VerificationError("the server's list of rooms goes on, and there are no rooms in it")
    await for_each(look, memory.inside() - met, AT_ONCE)
    return sorted(found, key=lambda room: (room.name, room.id))
