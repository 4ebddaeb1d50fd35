"""Access to the verified logs behind a `Client` or a `Room`. The objects are live, and callers must not change them."""

from collections.abc import Collection
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from unibus.client._context import ClientContext
    from unibus.client.client import Client
    from unibus.client.room import Room
    from unibus.client.values import Device
    from unibus.model.directory.state import DirectoryState
    from unibus.model.room.state import RoomState


def context_of(client: "Client") -> "ClientContext":
    """Return the components that the client's rooms share."""
    return client._context  # noqa: SLF001 - the purpose of this module


def directory_of(client: "Client") -> "DirectoryState":
    """Return the directory, as of the last sync or announcement."""
    return context_of(client).directory


def state_of(room: "Room") -> "RoomState":
    """Return the state of the room's log, as of the last sync or announcement."""
    return room._log.state  # noqa: SLF001 - the purpose of this module


def suspect_recovery_key(client: "Client", revoked: Collection[str]) -> "Device | None":
    """Return the user's first recovery key if a device named in `revoked` created it.

    Whoever had that code chose all later ones. If the user never had it, a thief controls the user.
    """
    devices = client.devices._describe(directory_of(client).devices_of(client.user_id))  # noqa: SLF001 - as above
    first = next((device for device in devices if device.is_recovery), None)
    return first if first and first.added_by in revoked else None
