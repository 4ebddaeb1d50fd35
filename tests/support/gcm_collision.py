"""Builds an AES-GCM (RFC 5116) ciphertext that is valid under two keys, since GCM is not key-committing.

For each key the tag is a linear equation over GF(2^128), and one free ciphertext block solves both.
"""

from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes

NONCE = bytes(11) + b"\x01"
"""The nonce of a single-chunk blob."""
_ONE, _REDUCTION = 1 << 127, 0xE1 << 120


def _multiply(a: int, b: int) -> int:
    product = 0
    for bit in reversed(range(128)):
        if a >> bit & 1:
            product ^= b
        b = b >> 1 ^ (_REDUCTION if b & 1 else 0)
    return product


def _inverse(a: int) -> int:
    result = _ONE
    for _ in range(127):  # a^(2^128 - 2)
        a = _multiply(a, a)
        result = _multiply(result, a)
    return result


def _encrypt_block(key: bytes, block: bytes) -> int:
    return int.from_bytes(Cipher(algorithms.AES(key), modes.CTR(block)).encryptor().update(bytes(16)), "big")


def colliding_chunk(first_key: bytes, second_key: bytes) -> bytes:
    """Build a final chunk of 16 plaintext bytes that decrypts under both keys."""
    length = 128  # bits of the one block of ciphertext
    (h, mask), (h2, mask2) = (
        (_encrypt_block(key, bytes(16)), _encrypt_block(key, NONCE + b"\0\0\0\1")) for key in (first_key, second_key)
    )
    # tag = block * h^2 + length * h + mask, under either key
    inverse = _inverse(h ^ h2)
    block = _multiply(_multiply(_multiply(length, h ^ h2) ^ mask ^ mask2, inverse), inverse)
    tag = _multiply(_multiply(block, h) ^ length, h) ^ mask
    return block.to_bytes(16, "big") + tag.to_bytes(16, "big")
