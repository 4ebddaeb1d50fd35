"""Keeps the state that was derived from verified logs on disk, so that the next process fetches only new records.

Whoever could edit that state could add a reader. So each file starts with an HMAC-SHA256 (RFC 2104) under a key that
only this device can derive, which also covers the bus, the log and the code that verified it. A file holds only what
the node stores anyway. The cache is never a reason to trust a head: `LogReplica` uses the cache only as a shortcut to
the head in the state file. A file that cannot be read or written costs time and nothing else.

The states are pickled, which keeps a second description of their fields out of the code. That is safe because nothing
is unpickled before it is authenticated, and then only the classes of the model can be loaded.
"""

import hmac
import io
import pickle
import shutil
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from unibus._machine.profile_files import ProfileFile
from unibus._util.files import replace
from unibus._util.version import __version__, build_id
from unibus.crypto.devices import DeviceCard
from unibus.crypto.heads import Head
from unibus.crypto.identity import IdentityKeys
from unibus.crypto.nkeys import DeviceId
from unibus.model.bodies import RoomRetention, RoomTopic
from unibus.model.directory import Directory
from unibus.model.directory.state import DeviceEntry, HostEntry, InviteEntry, UserEntry, UserKey
from unibus.model.log_heads import LogHeads
from unibus.model.records import room_log
from unibus.model.room import VerifiedRoom
from unibus.model.room.deletions import Deletions
from unibus.model.room.queues import Declaration, WorkerList
from unibus.model.room.state import EpochState, PendingMember

_MAC_BYTES = 32
_PROTOCOL = 5
_CLASSES = {
    (cls.__module__, cls.__name__): cls
    for cls in (
        *(Head, LogHeads, DeviceId),
        *(Directory, UserEntry, HostEntry, UserKey, DeviceEntry, DeviceCard, InviteEntry),
        *(VerifiedRoom, EpochState, PendingMember, Deletions, Declaration, WorkerList, RoomRetention, RoomTopic),
    )
}


class _ModelUnpickler(pickle.Unpickler):
    def find_class(self, module: str, name: str) -> type:
        if (module, name) not in _CLASSES:
            raise pickle.UnpicklingError(f"{module}.{name} is not part of a log's state")
        return _CLASSES[module, name]


class LogCache:
    """One file per log, in a directory next to the state file. All methods block."""

    def __init__(self, state_path: Path, identity: IdentityKeys, bus: str) -> None:
        self._directory = ProfileFile.CACHE.beside(state_path)
        self._key = identity.cache_key(f"{bus} {__version__} {build_id('model')} {build_id('crypto')}")

    def load(self, log: str, directory: Directory) -> Directory | VerifiedRoom | None:
        """Return the saved state of a log, if it is authentic and, for a room, was verified against `directory`."""
        try:
            with self._path(log).open("rb", buffering=0) as file:
                mac = file.read(_MAC_BYTES)
                payload = file.read()
            if not hmac.compare_digest(mac, self._mac(log, payload)):
                return None
            directory_head, state = _ModelUnpickler(io.BytesIO(payload)).load()
        except OSError, pickle.UnpicklingError:
            return None
        return state if directory_head == _directory_head(state, directory) else None

    def load_rooms(self, rooms: Iterable[str], directory: Directory) -> dict[str, VerifiedRoom]:
        """Return the usable saved states of these rooms, by id."""
        states = {room: self.load(room_log(room), directory) for room in rooms}
        return {room: state for room, state in states.items() if isinstance(state, VerifiedRoom)}

    def save(self, log: str, state: Directory | VerifiedRoom, directory: Directory) -> None:
        """Save a state. If several processes save at once, the last write wins."""
        payload = pickle.dumps((_directory_head(state, directory), state), _PROTOCOL)
        with suppress(OSError):
            self._directory.mkdir(mode=0o700, exist_ok=True)
            replace(self._path(log), self._mac(log, payload) + payload, durable=False)

    def discard(self, log: str) -> None:
        """Delete the saved state of a log, if there is one."""
        with suppress(OSError):
            self._path(log).unlink()

    def _path(self, log: str) -> Path:
        return self._directory / log.replace("/", "-")

    def _mac(self, log: str, payload: bytes) -> bytes:
        mac = hmac.new(self._key, f"{log}\0".encode(), "sha256")
        mac.update(payload)
        return mac.digest()


def discard_cache(state_path: Path) -> None:
    """Delete the cache that belongs to a state file."""
    shutil.rmtree(ProfileFile.CACHE.beside(state_path), ignore_errors=True)


def _directory_head(state: Directory | VerifiedRoom, directory: Directory) -> Head | None:
    return directory.head_at(state.directory_sequence) if isinstance(state, VerifiedRoom) else None
