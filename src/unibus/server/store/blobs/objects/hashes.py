"""A bounded cache of upload hash states, which avoids reading an upload back from the cluster to finish it."""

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
    """SHA-256 states of upload prefixes. States are copied on the way in and out."""

    def __init__(self) -> None:
        self._kept: dict[Place, _Hashed] = {}

    def of(self, going: Announced) -> tuple[int, "_Hash"]:
        """Return how many bytes of the upload are already hashed, and the hash state to continue from."""
        found = self._kept.get(going.upload.place)
        if found is None or found.nuid != going.nuid or found.upto > going.upload.received:
            return 0, sha256()
        return found.upto, found.hasher.copy()

    def keep(self, going: Announced, upto: int, hasher: "_Hash") -> None:
        """Cache the hash state of the first `length` bytes, evicting the oldest entry if full."""
        self.forget(going.upload.place)
        self._kept[going.upload.place] = _Hashed(going.nuid, upto, hasher.copy())
        if len(self._kept) > _MOST:
            del self._kept[next(iter(self._kept))]

    def forget(self, place: Place) -> None:
        """Remove an upload from the cache."""
        self._kept.pop(place, None)
