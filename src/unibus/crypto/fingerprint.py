"""Sixty-digit fingerprints that two people can compare to verify an identity's keys.

As in Signal's safety numbers, the first 60 bytes of the SHA-512 of both public keys become twelve numbers: five bytes
each, big endian, modulo 100,000. That gives about 199 bits. A fingerprint depends only on the keys, never on the handle
or the bus.
"""

import hashlib

from unibus.crypto.encoding import transcript
from unibus.crypto.sealing import SUITE

LABEL = "unibus fingerprint v1"
GROUPS = 12


def fingerprint(user: str, sealing_key: bytes) -> tuple[str, ...]:
    """Compute the twelve five-digit groups for a public nkey and a public sealing key."""
    digest = hashlib.sha512(transcript(LABEL, user, SUITE, sealing_key)).digest()
    chunks = (digest[offset : offset + 5] for offset in range(0, 5 * GROUPS, 5))
    return tuple(f"{int.from_bytes(chunk, 'big') % 100_000:05}" for chunk in chunks)
