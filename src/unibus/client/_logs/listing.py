"""Lists this identity's rooms, and detects rooms that the node omits.

A node could hide a room, or lose it in a restore. Only the room's log can prove that this identity left; a former
member may read the log up to that record.
"""

import logging
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager

from unibus._errors import NodeOutdatedError, RoomMissingError
from unibus._util.tasks import for_each
from unibus.client._state.trust_store import TrustStore
from unibus.errors import NotFoundError, RollbackError, UnibusError, UpgradeRequiredError, VerificationError
from unibus.model.api.schemas import RoomsPage
from unibus.model.room import VerifiedRoom

MAX_CONCURRENT_FETCHES = 8
MissingRoomHandler = Callable[[VerificationError], None]
InvalidRoomHandler = Callable[[str, UnibusError], None]

log = logging.getLogger("unibus.client")


@contextmanager
def report_invalid(room: str, on_invalid: InvalidRoomHandler | None) -> Iterator[None]:
    """Pass a room's verification failure to `on_invalid`, or raise the failure if there is no handler.

    A rollback is always raised, because it concerns the whole bus. A room at an unsupported protocol level must not
    make other rooms unusable, so without `on_invalid` its error is only logged.
    """
    try:
        yield
    except (UpgradeRequiredError, NodeOutdatedError) as error:
        if error.extra.get("room") != room:  # the error concerns the directory or the state file
            raise
        if on_invalid is None:
            log.warning("%s (%s)", error.message, error.code)
        else:
            on_invalid(room, error)
    except VerificationError as error:
        if on_invalid is None or isinstance(error, RollbackError):
            raise
        on_invalid(room, error)


async def list_rooms(
    fetch_page: Callable[[str], Awaitable[RoomsPage]],
    trust_store: TrustStore,
    fetch: Callable[[str], Awaitable[VerifiedRoom]],
    on_missing: MissingRoomHandler,
    on_invalid: InvalidRoomHandler | None = None,
) -> list[VerifiedRoom]:
    """Return all rooms, verified and sorted by name.

    Args:
        fetch_page: Fetches the room ids after a cursor.
        trust_store: Knows which rooms this identity was in.
        fetch: Fetches and verifies a room by id.
        on_missing: Called for each known room that the node no longer has.
        on_invalid: Called instead of raising for each room whose log is invalid or at a higher level.

    Raises:
        VerificationError: The listing or a room's log is invalid.
    """
    rooms: list[VerifiedRoom] = []
    checked_ids: set[str] = set()

    async def load(room: str) -> None:
        try:
            with report_invalid(room, on_invalid):
                rooms.append(await fetch(room))
        except NotFoundError:
            return  # no longer a member
        except RoomMissingError as error:
            on_missing(error)
        checked_ids.add(room)

    after = ""
    while True:
        page = await fetch_page(after)
        previous_count = len(checked_ids)
        for room in page.rooms:
            if after and room <= after:
                raise VerificationError("invalid room listing from the node: ids are repeated or out of order")
            after = room
        await for_each(load, page.rooms, MAX_CONCURRENT_FETCHES)
        if page.next is None:
            break
        if page.next != after or len(checked_ids) == previous_count:
            raise VerificationError("invalid room listing from the node: pagination does not advance")
    await for_each(load, trust_store.joined_rooms() - checked_ids, MAX_CONCURRENT_FETCHES)
    return sorted(rooms, key=lambda room: (room.name, room.id))
