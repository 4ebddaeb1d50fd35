"""NATS nkeys: Ed25519 keys written as base32 text with a role prefix and a checksum.

Source: the NATS nkeys specification (prefix bytes and CRC-16/XMODEM, little endian). Holds no state, does no I/O.
Signing and verifying are libsodium's (PyNaCl), which is the faster of our two libraries at both and refuses small-order
keys and non-canonical signatures. Its releases up to 1.0.22 compare without the cofactor. Should a later one not, logs
would be judged in two ways, and the vectors in `nkeys.json` fail.
"""

import base64
import binascii
import re
from dataclasses import dataclass
from functools import lru_cache

from nacl.bindings import crypto_sign, crypto_sign_BYTES, crypto_sign_open, crypto_sign_seed_keypair
from nacl.exceptions import BadSignatureError

from unibus.errors import InvalidInputError

# Prefix bytes: their upper five bits are the first letter of the text.
USER, ACCOUNT, SERVER, CURVE, SEED = 20 << 3, 0, 13 << 3, 23 << 3, 18 << 3
# nats-server sends 11 random bytes in base64url.
_NONCE = re.compile(rb"[A-Za-z0-9_-]{1,64}")
_LETTERS = {"U": USER, "A": ACCOUNT, "N": SERVER, "X": CURVE}


def _pack(payload: bytes) -> str:
    checked = payload + binascii.crc_hqx(payload, 0).to_bytes(2, "little")
    return base64.b32encode(checked).rstrip(b"=").decode("ascii")


def _unpack(text: str) -> bytes:
    try:
        payload = base64.b32decode(text + "=" * (-len(text) % 8))[:-2]
    except ValueError as error:
        raise InvalidInputError("not an nkey: base32 expected") from error
    if _pack(payload) != text:  # checks the checksum, and that this is the canonical encoding
        raise InvalidInputError("not an nkey: the checksum does not match, it was mistyped or cut")
    return payload


def encode_public(kind: str, key: bytes) -> str:
    """The text of a 32-byte public key of `kind` (one of U, A, N, X)."""
    return _pack(bytes([_LETTERS[kind]]) + key)


@lru_cache(maxsize=65_536)
def decode_public(text: str, kind: str = "U") -> bytes:
    """The 32 bytes behind a public nkey of `kind`. Raises InvalidInputError."""
    payload = _unpack(text)
    if len(payload) != 33 or payload[0] != _LETTERS[kind]:
        raise InvalidInputError(f"not a public nkey that starts with {kind}")
    return payload[1:]


def encode_seed(kind: str, seed: bytes) -> str:
    """The text (`S` + kind) of a 32-byte seed."""
    prefix = _LETTERS[kind]
    return _pack(bytes([SEED | (prefix >> 5), (prefix & 31) << 3]) + seed)


def decode_seed(text: str, kind: str = "U") -> bytes:
    """The 32 bytes behind a seed of `kind`. Raises InvalidInputError, which never repeats the secret text."""
    payload = _unpack(text)
    prefix = _LETTERS[kind]
    if len(payload) != 34 or payload[:2] != bytes([SEED | (prefix >> 5), (prefix & 31) << 3]):
        raise InvalidInputError(f"not an nkey seed that starts with S{kind}")
    return payload[2:]


def verify(public: str, message: bytes, signature: bytes, kind: str = "U") -> bool:
    """Whether `signature` (64 bytes) over `message` was made by the key behind `public` (RFC 8032)."""
    if len(signature) != crypto_sign_BYTES:
        return False
    try:
        crypto_sign_open(signature + message, decode_public(public, kind))
    except (BadSignatureError, InvalidInputError):
        return False
    return True


@dataclass(frozen=True, slots=True)
class SigningKey:
    """A private nkey: its seed, its public text, and `sign`."""

    kind: str
    seed: bytes
    public: str
    _key: bytes

    @classmethod
    def from_seed(cls, seed: bytes, kind: str = "U") -> "SigningKey":
        """From 32 secret bytes."""
        public, key = crypto_sign_seed_keypair(seed)
        return cls(kind, seed, encode_public(kind, public), key)

    def sign(self, message: bytes) -> bytes:
        """The 64-byte Ed25519 signature (RFC 8032) over `message`."""
        return crypto_sign(message, self._key)[:crypto_sign_BYTES]

    def sign_nonce(self, nonce: bytes) -> bytes:
        """The signature over the nonce that a nats-server sends to whoever connects.

        The server chooses these bytes, so only a login key may sign them. As defence in depth, this raises InvalidInputError
        for anything that does not look like a nonce.
        """
        if not _NONCE.fullmatch(nonce):
            raise InvalidInputError("the server sent something to sign that is not a nonce: do not trust it")
        return self.sign(nonce)

    def __repr__(self) -> str:
        return f"SigningKey({self.public})"
