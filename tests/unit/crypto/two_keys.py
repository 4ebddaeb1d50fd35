"""Builds an AES-GCM (RFC 5116) ciphertext that is valid under two keys, since GCM is not key-committing.

For each key the tag is a linear equation over GF(2^128), and one free ciphertext block solves both.
"""

from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes

NONCE = bytes(11) + b"\x01"
"""The nonce of a single-chunk blob."""
_ONE, _REDUCED = 1 << 127, 0xE1 << 120


def _times(a: int, b: int) -> int:
    product = 0
    for place in reversed(range(128)):
        if a >> place & 1:
            product ^= b
        b = b >> 1 ^ (_REDUCED if b & 1 else 0)
    return product


def _inverse(a: int) -> int:
    result = _ONE
    for _ in range(127):  # a^(2^128 - 2)
        a = _times(a, a)
        result = _times(result, a)
    return result


def _block(key: bytes, block: bytes) -> int:
    return int.from_bytes(Cipher(algorithms.AES(key), modes.CTR(block)).encryptor().update(bytes(16)), "big")


def chunk_of_two_keys(one: bytes, other: bytes) -> bytes:
    """Build a final chunk of 16 plaintext bytes that decrypts under both keys."""
    length = 128  # bits of the one block of ciphertext
    (h, mask), (h2, mask2) = ((_block(key, bytes(16)), _block(key, NONCE + b"\0\0\0\1")) for key in (one, other))
    # tag = block * h^2 + length * h + mask, under either key
    both = _inverse(h ^ h2)
    block = _times(_times(_times(length, h ^ h2) ^ mask ^ mask2, both), both)
    tag = _times(_times(block, h) ^ length, h) ^ mask
    return block.to_bytes(16, "big") + tag.to_bytes(16, "big")
