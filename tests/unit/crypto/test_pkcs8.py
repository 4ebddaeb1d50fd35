"""Passphrase-encrypted PKCS#8 export and import."""

from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    KeySerializationEncryption,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
)

from unibus.crypto.identity import Identity
from unibus.crypto.pkcs8 import decrypt_seed, encrypt_seed, passphrase_bytes
from unibus.errors import InvalidInputError

SEED = bytes(range(32))
PASSPHRASE = b"correct horse battery"
SALT, IV = bytes(range(16)), bytes(range(16, 32))
# Written once by `openssl pkcs8 -topk8 -scrypt -scrypt_N 16384 -scrypt_r 8 -scrypt_p 5` from SEED under PHRASE.
OPENSSL_PEM = (Path(__file__).parent / "by-openssl.pem").read_bytes()


def to_pem(key: Ed25519PrivateKey | X25519PrivateKey, encryption: KeySerializationEncryption) -> bytes:
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, encryption)


@pytest.fixture(scope="module")
def pem() -> bytes:
    """Shared between tests, because scrypt is slow by design."""
    return encrypt_seed(SEED, PASSPHRASE, SALT, IV)


def test_round_trip(pem: bytes) -> None:
    assert decrypt_seed(pem, PASSPHRASE) == SEED
    assert SEED not in pem
    first, second, *rest = pem.splitlines()
    assert first.decode() == f"unibus identity {Identity.from_secret(SEED).user}"
    assert second == b"-----BEGIN ENCRYPTED PRIVATE KEY-----"
    assert all(len(line) <= 64 for line in rest)


def test_cryptography_reads_export(pem: bytes) -> None:
    key = load_pem_private_key(pem, PASSPHRASE)
    assert isinstance(key, Ed25519PrivateKey)
    assert key.private_bytes_raw() == SEED


def test_reads_openssl_export() -> None:
    assert decrypt_seed(OPENSSL_PEM, PASSPHRASE) == SEED


def test_identity_line_mismatch_is_rejected(pem: bytes) -> None:
    other_user = Identity.from_secret(bytes(32)).user.encode()
    with pytest.raises(InvalidInputError, match="does not match the identity"):
        decrypt_seed(pem.replace(Identity.from_secret(SEED).user.encode(), other_user), PASSPHRASE)


def test_output_depends_on_salt_and_iv(pem: bytes) -> None:
    assert len({pem, encrypt_seed(SEED, PASSPHRASE, IV, IV), encrypt_seed(SEED, PASSPHRASE, SALT, SALT)}) == 3


def test_wrong_passphrase_is_rejected(pem: bytes) -> None:
    with pytest.raises(InvalidInputError, match="the passphrase is empty"):
        decrypt_seed(pem, b"")
    for wrong in (PASSPHRASE + b" ", PASSPHRASE.upper(), b"\0" * 20):
        with pytest.raises(InvalidInputError, match="the passphrase is wrong, or the file is damaged"):
            decrypt_seed(pem, wrong)


def test_damaged_export_is_rejected(pem: bytes) -> None:
    lines = pem.splitlines(keepends=True)
    for row in range(2, len(lines) - 1):
        line = lines[row][:20] + (b"A" if lines[row][20:21] != b"A" else b"B") + lines[row][21:]
        with pytest.raises(InvalidInputError):
            decrypt_seed(b"".join([*lines[:row], line, *lines[row + 1 :]]), PASSPHRASE)
    for truncated in (pem[:40], pem[:100], pem[: len(pem) // 2]):
        with pytest.raises(InvalidInputError):
            decrypt_seed(truncated, PASSPHRASE)


@pytest.mark.parametrize(
    ("pem", "message"),
    [
        (b"", "not an encrypted key"),
        (b"SUAFPFJUIZEGP4XO2CBEWY72CZGFDXACX3LW6U7YIALHXF7A5ZEU5AN6JQ", "not an encrypted key"),
        (b"\xff" * 100, "not an encrypted key"),
        (to_pem(Ed25519PrivateKey.from_private_bytes(SEED), NoEncryption()), "not encrypted"),
        (to_pem(X25519PrivateKey.from_private_bytes(SEED), BestAvailableEncryption(PASSPHRASE)), "wrong key type"),
    ],
    ids=["empty", "a seed", "noise", "in the clear", "x25519"],
)
def test_other_input_is_rejected(pem: bytes, message: str) -> None:
    with pytest.raises(InvalidInputError, match=message):
        decrypt_seed(pem, PASSPHRASE)


@pytest.mark.parametrize("passphrase", [b"", b"1234567", b"x" * 1025])
def test_passphrase_length_limits(passphrase: bytes) -> None:
    with pytest.raises(InvalidInputError, match="8 to 1024 bytes"):
        encrypt_seed(SEED, passphrase, SALT, IV)


def test_passphrase_is_normalized() -> None:
    assert passphrase_bytes("cafe\u0301") == passphrase_bytes("caf\u00e9") == "café".encode()
    with pytest.raises(InvalidInputError):
        passphrase_bytes("\udcff")
