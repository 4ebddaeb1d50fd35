"""Remembers how far unfinished uploads were hashed by this process, so that they need not be read back at their end.

Only an optimization: what is not known is read from the cluster. Pure, and of bounded size: the upload that has rested
longest is forgotten first.
"""

from hashlib import sha256
from typing import TYPE_CHECKING, NamedTuple

from unibus.server.store.blobs.interface import Place
from unibus.server.store.blobs.objects.layout import Announced

if TYPE_CHECKING:
    from hashlib import _Hash

_MOST = 1024


class _Hashed(NamedTuple):
    nuid: str
    upto: int
    hasher: "_Hash"


class Hashes:
    """SHA-256 states of the beginnings of uploads. They are copied when they are stored and when they are returned."""

    def __init__(self) -> None:
        self._kept: dict[Place, _Hashed] = {}

    def of(self, going: Announced) -> tuple[int, "_Hash"]:
        """How many bytes of the upload are hashed already, and the hash state to continue with."""
        found = self._kept.get(going.upload.place)
        if found is None or found.nuid != going.nuid or found.upto > going.upload.received:
            return 0, sha256()
        return found.upto, found.hasher.copy()

    def keep(self, going: Announced, upto: int, hasher: "_Hash") -> None:
        """Store the hash state of the first `upto` bytes."""
        self.forget(going.upload.place)
        self._kept[going.upload.place] = _Hashed(going.nuid, upto, hasher.copy())
        if len(self._kept) > _MOST:
            del self._kept[next(iter(self._kept))]

    def forget(self, place: Place) -> None:
        """Forget an upload that has ended."""
        self._kept.pop(place, None)
