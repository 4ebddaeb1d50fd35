"""A bounded cache of upload hash states, which avoids reading an upload back from the cluster to finish it."""

from hashlib import sha256
from typing import NamedTuple

from cachetools import FIFOCache

from unibus.crypto.blobs import Hasher
from unibus.server.store.blobs.interface import BlobKey
from unibus.server.store.blobs.objects.layout import UploadState

_MAX_ENTRIES = 1024


class _PrefixHash(NamedTuple):
    nuid: str
    length: int
    hasher: Hasher


class HashCache:
    """SHA-256 states of upload prefixes. States are copied on the way in and out."""

    def __init__(self) -> None:
        self._entries: FIFOCache[BlobKey, _PrefixHash] = FIFOCache(_MAX_ENTRIES)

    def get(self, state: UploadState) -> tuple[int, Hasher]:
        """Return how many bytes of the upload are already hashed, and the hash state to continue from."""
        entry = self._entries.get(state.upload.key)
        if entry is None or entry.nuid != state.nuid or entry.length > state.upload.received:
            return 0, sha256()
        return entry.length, entry.hasher.copy()

    def put(self, state: UploadState, length: int, hasher: Hasher) -> None:
        """Cache the hash state of the first `length` bytes, evicting the oldest entry if full."""
        self._entries[state.upload.key] = _PrefixHash(state.nuid, length, hasher.copy())

    def discard(self, key: BlobKey) -> None:
        """Remove an upload from the cache."""
        self._entries.pop(key, None)
