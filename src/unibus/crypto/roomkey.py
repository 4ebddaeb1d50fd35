"""The room key of one epoch: its commitment, its sealed copies, and the link to the key before.

All three are bound to bus, room and epoch, so they are useless anywhere else. The commitment is part of the signed
record: by it, each recipient knows that they got the key that the record's signer meant, and the same one as all
others.
"""

import hmac
from collections.abc import Mapping
from dataclasses import dataclass
from hashlib import sha256

from unibus.crypto.encoding import transcript
from unibus.crypto.identity import Identity
from unibus.crypto.sealing import seal
from unibus.errors import SealedKeyInvalidError

KEY_BYTES = 32
_ONCE = bytes(12)  # the nonce of a key that encrypts one thing only


@dataclass(frozen=True, slots=True)
class EpochRef:
    """Which epoch of which room on which bus a key belongs to."""

    bus: str
    room: str
    number: int

    def bind(self, label: str, *more: str) -> bytes:
        """`label` and this epoch as bytes, see `encoding.transcript`."""
        return transcript(label, self.bus, self.room, self.number, *more)


def commitment(key: bytes, epoch: EpochRef) -> bytes:
    """32 bytes that identify `key` without revealing it: HMAC-SHA-256 (RFC 2104) under the key."""
    return hmac.digest(key, epoch.bind("unibus epoch commitment v1"), "sha256")


def seal_to(key: bytes, epoch: EpochRef, user: str, public: bytes) -> bytes:
    """`key` sealed to `user`'s public sealing key."""
    return seal(public, key, epoch.bind("unibus sealed key v1", user))


def open_sealed(identity: Identity, sealed: bytes, epoch: EpochRef, committed: bytes) -> bytes:
    """The room key, if it matches the record's commitment. Raises SealedKeyInvalidError."""
    key = identity.sealing.open(sealed, epoch.bind("unibus sealed key v1", identity.user))
    if not hmac.compare_digest(commitment(key, epoch), committed):
        raise SealedKeyInvalidError(f"the sealed key of epoch {epoch.number} opens to another key than the record says")
    return key


def pair_key(key: bytes, identity: Identity, public: bytes) -> bytes:
    """What takes the place of the room key `key` between `identity` and the owner of the sealing key `public`.

    No other member can compute it.
    """
    return hmac.digest(key, transcript("unibus pair key v1", identity.sealing.agree(public)), "sha256")


def link(key: bytes, epoch: EpochRef, previous: bytes) -> bytes:
    """The previous epoch's key, encrypted under `key`, so that its holders can read what came before."""
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

    return AESGCM(_link_key(key, epoch)).encrypt(_ONCE, previous, None)


def follow_link(key: bytes, epoch: EpochRef, linked: bytes, committed: bytes) -> bytes:
    """The key of the epoch before `epoch`, checked against its own commitment. Raises SealedKeyInvalidError."""
    from cryptography.exceptions import InvalidTag
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

    before = EpochRef(epoch.bus, epoch.room, epoch.number - 1)
    try:
        previous = AESGCM(_link_key(key, epoch)).decrypt(_ONCE, linked, None)
    except (InvalidTag, ValueError) as error:
        raise SealedKeyInvalidError(f"the link from epoch {epoch.number} to the one before does not open") from error
    if not hmac.compare_digest(commitment(previous, before), committed):
        raise SealedKeyInvalidError(f"the link from epoch {epoch.number} leads to another key than the record says")
    return previous


def _link_key(key: bytes, epoch: EpochRef) -> bytes:
    return hmac.digest(key, epoch.bind("unibus previous epoch v1"), "sha256")


def sealed_digest(sealed: Mapping[str, bytes]) -> bytes:
    """One hash of all sealed keys of a record, by recipient, so that none can be left out or added later."""
    parts = [part for user in sorted(sealed) for part in (user, sha256(sealed[user]).digest())]
    return sha256(transcript("unibus sealed keys v1", *parts)).digest()
