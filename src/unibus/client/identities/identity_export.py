"""Exports and imports identities as passphrase-encrypted PKCS #8 files.

The client state is not exported, so the logs are verified again after an import. Existing files are never overwritten.
"""

import secrets
from pathlib import Path

from unibus.client.identities.identity_file import save_identity, write_private
from unibus.crypto.identity import Identity
from unibus.crypto.pkcs8 import IV_BYTES, SALT_BYTES, decrypt_seed, encrypt_seed, passphrase_bytes
from unibus.errors import InvalidInputError, KeyStoreError, describe_os_error


def export_identity(identity: Identity, path: Path | str, passphrase: str) -> None:
    """Encrypt `identity` and write it to a new file with mode 0600.

    Raises:
        KeyStoreError: The file exists or cannot be written.
    """
    salt, iv = secrets.token_bytes(SALT_BYTES), secrets.token_bytes(IV_BYTES)
    try:
        write_private(Path(path), encrypt_seed(identity.signing.seed, passphrase_bytes(passphrase), salt, iv))
    except FileExistsError as error:
        raise KeyStoreError(f"{path} already exists; choose another path") from error
    except OSError as error:
        raise KeyStoreError(f"cannot write {path}: {describe_os_error(error)}") from error


def import_identity(content: bytes, path: Path | str, passphrase: str) -> Identity:
    """Decrypt an export and save it as a new identity file.

    Raises:
        KeyStoreError: Decryption failed, or the file exists or cannot be written.
    """
    try:
        identity = Identity.from_secret(decrypt_seed(content, passphrase_bytes(passphrase)))
    except InvalidInputError as error:
        raise KeyStoreError(error.message) from error
    save_identity(identity, Path(path))
    return identity
