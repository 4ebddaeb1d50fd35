"""Exports an identity to a file that is encrypted with a passphrase, and imports it on another machine.

Other tools can read the format. What the client remembers of a bus is not exported; it is verified again. Must never
overwrite a file.
"""

import secrets
from pathlib import Path

from unibus.client.identities.identity_file import keep_identity, write_private
from unibus.crypto.identity import Identity
from unibus.crypto.pkcs8 import IV_BYTES, SALT_BYTES, open_seed, seal_seed
from unibus.errors import InvalidInputError, KeyStoreError, reason_of

LIMIT = 16_384  # bytes of a file that can be an export


def export_identity(identity: Identity, path: Path, passphrase: bytes) -> None:
    """Write `identity` under `passphrase` to a new file of mode 0600. Raises KeyStoreError."""
    salt, iv = secrets.token_bytes(SALT_BYTES), secrets.token_bytes(IV_BYTES)
    try:
        write_private(path, seal_seed(identity.signing.seed, passphrase, salt, iv))
    except FileExistsError as error:
        raise KeyStoreError(f"there is a file {path} already: it is kept; name another") from error
    except OSError as error:
        raise KeyStoreError(f"cannot write {path}: {reason_of(error)}") from error


def read_export(path: Path) -> bytes:
    """The file's content. Raises KeyStoreError."""
    try:
        with path.open("rb") as file:
            return file.read(LIMIT)
    except OSError as error:
        raise KeyStoreError(f"cannot read {path}: {reason_of(error)}") from error


def import_identity(content: bytes, path: Path, passphrase: bytes) -> Identity:
    """The identity in an export, kept in a new identity file. Raises KeyStoreError for what cannot be opened, or kept."""
    try:
        identity = Identity.from_secret(open_seed(content, passphrase))
    except InvalidInputError as error:
        raise KeyStoreError(error.message) from error
    keep_identity(identity, path)
    return identity
