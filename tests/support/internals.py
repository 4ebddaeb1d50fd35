"""Access to the client's private components, for tests and benchmarks that work below the public API."""

from unibus.client._context import ClientContext
from unibus.client._room_session import RoomSession
from unibus.client._sending.sealer import FrameSealer
from unibus.client.client import Client
from unibus.client.room import Room
from unibus.crypto.frames import MAX_SESSION_BYTES
from unibus.model.directory.state import DirectoryState
from unibus.model.room.state import RoomState


def context_of(client: Client) -> ClientContext:
    return client._context  # noqa: SLF001 - the purpose of this module


def directory_of(client: Client) -> DirectoryState:
    return context_of(client).directory


def state_of(room: Room) -> RoomState:
    return session_of(room).log.state


def session_of(room: Room) -> RoomSession:
    return room._session  # noqa: SLF001 - the purpose of this module


def new_sealer(client: Client, room: Room, *, session_bytes: int = MAX_SESSION_BYTES) -> FrameSealer:
    """Return a sealer that is independent of the one the room sends with."""
    return FrameSealer(context_of(client), session_of(room).log, session_bytes=session_bytes)
