"""Log heads. Because logs are hash chains, equal heads imply equal logs."""

from hashlib import sha256
from typing import NamedTuple

from unibus.crypto.encoding import b64u


class Head(NamedTuple):
    """The sequence number (from 1) and SHA-256 digest of a log's last record."""

    sequence: int
    digest: bytes

    @property
    def hash(self) -> str:
        """The digest as base64url text."""
        return b64u(self.digest)


EMPTY_HEAD = Head(0, bytes(32))


def digest(record: bytes) -> bytes:
    """Hash a record's exact bytes, for the next record's `prev` field."""
    return sha256(record).digest()
