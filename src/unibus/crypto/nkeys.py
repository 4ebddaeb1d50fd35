"""NATS nkeys: Ed25519 keys written as base32 text with a role prefix and a checksum.

The PyPI package `nkeys` has no wheel, so only the tests use it, as an independent implementation.

Follows the NATS nkeys specification (prefix bytes and little-endian CRC-16/XMODEM). Signatures use libsodium (PyNaCl),
which is faster than `cryptography` and rejects small-order keys and non-canonical signatures. libsodium up to 1.0.22
verifies without the cofactor. If that changed, clients could disagree on which logs are valid; the test vectors in
`nkeys.json` would catch it.
"""

import base64
import binascii
import re
from dataclasses import dataclass
from functools import lru_cache

from nacl.bindings.crypto_sign import crypto_sign, crypto_sign_BYTES, crypto_sign_open, crypto_sign_seed_keypair
from nacl.exceptions import BadSignatureError

from unibus.errors import InvalidInputError

# Prefix bytes: their upper five bits are the first letter of the text.
USER = 20 << 3
ACCOUNT = 0
SERVER = 13 << 3
CURVE = 23 << 3
SEED = 18 << 3
# nats-server sends 11 random bytes in base64url.
_NONCE = re.compile(rb"[A-Za-z0-9_-]{1,64}")
_PREFIXES = {"U": USER, "A": ACCOUNT, "N": SERVER, "X": CURVE}


@dataclass(frozen=True, slots=True)
class DeviceId:
    """The public nkey of a device, which signs records, requests and frames.

    A user's id is the nkey of their first device, even after that device is revoked. `DeviceId` is not a string, so
    that mixing up a device id and a user id fails type checks and comparisons, even where both have the same nkey.
    `DirectoryState.user_of` finds a device's user.
    """

    nkey: str

    def __str__(self) -> str:
        return self.nkey


def _pack(payload: bytes) -> str:
    with_checksum = payload + binascii.crc_hqx(payload, 0).to_bytes(2, "little")
    return base64.b32encode(with_checksum).rstrip(b"=").decode("ascii")


def _unpack(text: str) -> bytes:
    try:
        payload = base64.b32decode(text + "=" * (-len(text) % 8))[:-2]
    except ValueError as error:
        raise InvalidInputError("not an nkey: base32 expected") from error
    if _pack(payload) != text:  # checks the checksum, and that this is the canonical encoding
        raise InvalidInputError("not an nkey: checksum mismatch, it is mistyped or truncated")
    return payload


def encode_public(kind: str, key: bytes) -> str:
    """Encode a 32-byte public key as an nkey of `kind` (U, A, N or X)."""
    return _pack(bytes([_PREFIXES[kind]]) + key)


@lru_cache(maxsize=65_536)
def decode_public(text: str, kind: str = "U") -> bytes:
    """Decode a public nkey to its 32 bytes.

    Raises:
        InvalidInputError: The text is not a public nkey of `kind`.
    """
    payload = _unpack(text)
    if len(payload) != 33 or payload[0] != _PREFIXES[kind]:
        raise InvalidInputError(f"not a public nkey that starts with {kind}")
    return payload[1:]


def encode_seed(kind: str, seed: bytes) -> str:
    """Encode a 32-byte seed as text that starts with `S` and `kind`."""
    prefix = _PREFIXES[kind]
    return _pack(bytes([SEED | (prefix >> 5), (prefix & 31) << 3]) + seed)


def decode_seed(text: str, kind: str = "U") -> bytes:
    """Decode an nkey seed to its 32 bytes.

    Raises:
        InvalidInputError: The text is not a seed of `kind`. The message never quotes it.
    """
    payload = _unpack(text)
    prefix = _PREFIXES[kind]
    if len(payload) != 34 or payload[:2] != bytes([SEED | (prefix >> 5), (prefix & 31) << 3]):
        raise InvalidInputError(f"not an nkey seed that starts with S{kind}")
    return payload[2:]


def verify(public: str, message: bytes, signature: bytes, kind: str = "U") -> bool:
    """Return whether `signature` is a valid Ed25519 signature (RFC 8032) of `message` by the nkey `public`."""
    if len(signature) != crypto_sign_BYTES:
        return False
    try:
        crypto_sign_open(signature + message, decode_public(public, kind))
    except BadSignatureError, InvalidInputError:
        return False
    return True


@dataclass(frozen=True, slots=True)
class SigningKey:
    """An Ed25519 private key and its public nkey."""

    kind: str
    seed: bytes
    public: str
    _key: bytes

    @classmethod
    def from_seed(cls, seed: bytes, kind: str = "U") -> SigningKey:
        """Create a key from a 32-byte seed."""
        public, key = crypto_sign_seed_keypair(seed)
        return cls(kind, seed, encode_public(kind, public), key)

    def sign(self, message: bytes) -> bytes:
        """Return the 64-byte Ed25519 signature (RFC 8032) of `message`."""
        return crypto_sign(message, self._key)[:crypto_sign_BYTES]

    def sign_nonce(self, nonce: bytes) -> bytes:
        """Sign a nats-server connection nonce.

        nats-server chooses the nonce, so sign it only with a login key. The format check is defence in depth.

        Raises:
            InvalidInputError: The input does not look like a nonce.
        """
        if not _NONCE.fullmatch(nonce):
            raise InvalidInputError("nats-server asked to sign data that is not a nonce: do not trust this node")
        return self.sign(nonce)

    def __repr__(self) -> str:
        return f"SigningKey({self.public})"
