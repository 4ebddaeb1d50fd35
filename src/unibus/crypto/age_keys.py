"""A recovery code as a key for age (https://age-encryption.org/v1), so that one sheet of paper also opens the backups.

The key is the X25519 part of the sealing key that the code's device has in the directory. age and HPKE each hash the
shared secret with their own labels, so a ciphertext of one format does not help to decrypt the other format.
"""

from collections.abc import Iterable

from unibus.crypto.recovery import recovery_identity

_X25519_BYTES = 32
_ALPHABET = "qpzry9x8gf2tvdw0s3jn54khce6mua7l"
_GENERATOR = (0x3B6A57B2, 0x26508E6D, 0x1EA119FA, 0x3D4233DD, 0x2A1462B3)
_CHECKSUM_LENGTH = 6


def to_age_recipient(sealing_key: bytes) -> str:
    """Return `age1…` for the public sealing key of a recovery code's device."""
    return _encode_bech32("age", sealing_key[-_X25519_BYTES:])


def to_age_identity(code: str, bus: str) -> str:
    """Return `AGE-SECRET-KEY-1…` for a recovery code on one bus. Raises as `read_recovery_code`."""
    secret = recovery_identity(code, bus).device_key().x25519_secret
    return _encode_bech32("age-secret-key-", secret).upper()


def _encode_bech32(prefix: str, data: bytes) -> str:
    """Encode as in BIP 173."""
    bits = "".join(f"{byte:08b}" for byte in data)
    values = [int(bits[start : start + 5].ljust(5, "0"), 2) for start in range(0, len(bits), 5)]
    high_bits = [ord(character) >> 5 for character in prefix]
    low_bits = [ord(character) & 31 for character in prefix]
    checksum = _polymod([*high_bits, 0, *low_bits, *values, *bytes(_CHECKSUM_LENGTH)]) ^ 1
    values += [checksum >> 5 * index & 31 for index in reversed(range(_CHECKSUM_LENGTH))]
    return f"{prefix}1" + "".join(_ALPHABET[value] for value in values)


def _polymod(values: Iterable[int]) -> int:
    remainder = 1
    for value in values:
        top = remainder >> 25
        remainder = (remainder & 0x1FFFFFF) << 5 ^ value
        for index, generator in enumerate(_GENERATOR):
            if top >> index & 1:
                remainder ^= generator
    return remainder
