"""An Ed25519 seed encrypted with a passphrase: PKCS#8 in PEM (RFC 5958, RFC 7468), which openssl can read.

The encryption is PBES2 (RFC 8018) with scrypt (RFC 7914) and AES-256-CBC. `cryptography` can read that but not write
it: it would use PBKDF2 with 2,048 rounds, which is too weak. So the ASN.1 around the ciphertext is assembled here.

CBC is unauthenticated, so a modified file could decrypt to another seed. To detect that, a line before the PEM block
(which other parsers ignore, RFC 7468 section 2) names the public key. Unencrypted keys are never written or accepted.
"""

import base64
import re
import unicodedata

from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.ciphers import Cipher
from cryptography.hazmat.primitives.ciphers.algorithms import AES256
from cryptography.hazmat.primitives.ciphers.modes import CBC
from cryptography.hazmat.primitives.kdf.scrypt import Scrypt
from cryptography.hazmat.primitives.padding import PKCS7
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, load_pem_private_key

from unibus.crypto.nkeys import SigningKey
from unibus.errors import InvalidInputError

SALT_BYTES, IV_BYTES = 16, 16
# OWASP's 16 MiB parameters: as strong as N = 2^17, p = 1, and within openssl's default memory limit.
SCRYPT_N, SCRYPT_R, SCRYPT_P = 2**14, 8, 5
MIN_PASSPHRASE_BYTES, MAX_PASSPHRASE_BYTES = 8, 1024
_PBES2, _SCRYPT, _AES256_CBC = (
    bytes.fromhex(text) for text in ("2a864886f70d01050d", "2b06010401da47040b", "60864801650304012a")
)
_SEQUENCE, _INTEGER, _OCTETS, _OID = 0x30, 0x02, 0x04, 0x06
_IDENTITY_LINE = re.compile(rb"^unibus identity (\S{1,64})$", re.MULTILINE)
_BEGIN, _END = b"-----BEGIN ENCRYPTED PRIVATE KEY-----\n", b"-----END ENCRYPTED PRIVATE KEY-----\n"


def passphrase_bytes(text: str) -> bytes:
    """Encode a passphrase as NFC-normalized UTF-8, so that the input method does not matter.

    Raises:
        InvalidInputError: The text is not valid Unicode.
    """
    try:
        return unicodedata.normalize("NFC", text).encode()
    except UnicodeEncodeError as error:
        raise InvalidInputError("the passphrase is not valid UTF-8") from error


def encrypt_seed(seed: bytes, passphrase: bytes, salt: bytes, iv: bytes) -> bytes:
    """Encrypt a 32-byte seed to PEM. `salt` and `iv` must each be 16 fresh random bytes.

    Raises:
        InvalidInputError: The passphrase is too short or too long.
    """
    if not MIN_PASSPHRASE_BYTES <= len(passphrase) <= MAX_PASSPHRASE_BYTES:
        raise InvalidInputError(
            f"the passphrase must be {MIN_PASSPHRASE_BYTES} to {MAX_PASSPHRASE_BYTES} bytes: use a few random words"
        )
    key = Ed25519PrivateKey.from_private_bytes(seed)
    padder = PKCS7(128).padder()
    plaintext = padder.update(key.private_bytes(Encoding.DER, PrivateFormat.PKCS8, NoEncryption())) + padder.finalize()
    aes_key = Scrypt(salt, 32, n=SCRYPT_N, r=SCRYPT_R, p=SCRYPT_P).derive(passphrase)
    encryptor = Cipher(AES256(aes_key), CBC(iv)).encryptor()
    parameters = (_der(_INTEGER, number.to_bytes(2, "big").lstrip(b"\0")) for number in (SCRYPT_N, SCRYPT_R, SCRYPT_P))
    scrypt = _der(_SEQUENCE, _der(_OID, _SCRYPT), _der(_SEQUENCE, _der(_OCTETS, salt), *parameters))
    aes = _der(_SEQUENCE, _der(_OID, _AES256_CBC), _der(_OCTETS, iv))
    algorithm = _der(_SEQUENCE, _der(_OID, _PBES2), _der(_SEQUENCE, scrypt, aes))
    text = base64.b64encode(
        _der(_SEQUENCE, algorithm, _der(_OCTETS, encryptor.update(plaintext) + encryptor.finalize()))
    )
    lines = (text[offset : offset + 64] + b"\n" for offset in range(0, len(text), 64))
    return b"unibus identity " + SigningKey.from_seed(seed).public.encode() + b"\n" + _BEGIN + b"".join(lines) + _END


def decrypt_seed(pem: bytes, passphrase: bytes) -> bytes:
    """Decrypt the 32-byte seed in a PEM key that uses any variant of PBES2.

    Raises:
        InvalidInputError: The passphrase is wrong, or the input is not an intact, encrypted Ed25519 key.
    """
    if not passphrase:
        raise InvalidInputError("the passphrase is empty")
    try:
        key = load_pem_private_key(pem, passphrase)
    except TypeError as error:
        raise InvalidInputError("this key is not encrypted: only passphrase-protected keys can be imported") from error
    except UnsupportedAlgorithm as error:
        raise InvalidInputError(
            "unsupported key type or encryption algorithm: "
            "expected an Ed25519 key, as written by `unibus identity export`"
        ) from error
    except ValueError as error:
        if _BEGIN.strip() not in pem:
            raise InvalidInputError("this is not an encrypted key (PKCS#8 in PEM)") from error
        raise InvalidInputError("the passphrase is wrong, or the file is damaged") from error
    if not isinstance(key, Ed25519PrivateKey):
        raise InvalidInputError("wrong key type: an identity must be an Ed25519 key")
    seed = key.private_bytes_raw()
    identity_line = _IDENTITY_LINE.search(pem)
    if identity_line is not None and identity_line[1] != SigningKey.from_seed(seed).public.encode():
        raise InvalidInputError("the file is damaged: the decrypted key does not match the identity in its header")
    return seed


def _der(tag: int, *parts: bytes) -> bytes:
    content = b"".join(parts)
    size = bytes([len(content)]) if len(content) < 128 else bytes([0x81, len(content)])
    return bytes([tag]) + size + content
