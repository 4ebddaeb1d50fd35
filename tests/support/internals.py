"""Access to the client's private components, for tests and benchmarks that work below the public API."""

from unibus.client._context import ClientContext
from unibus.client._room_session import RoomSession
from unibus.client._sending.sealer import Sealer
from unibus.client.client import Client
from unibus.client.room import Room
from unibus.crypto.frames import SESSION_BYTES


def context_of(bus: Client) -> ClientContext:
    return bus._context  # noqa: SLF001 - the purpose of this module


def session_of(room: Room) -> RoomSession:
    return room._session  # noqa: SLF001 - the purpose of this module


def new_sealer(bus: Client, room: Room, *, session_bytes: int = SESSION_BYTES) -> Sealer:
    """Return a sealer that is independent of the one the room sends with."""
    return Sealer(context_of(bus), session_of(room).log, session_bytes=session_bytes)
