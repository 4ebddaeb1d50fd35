"""Identity files, which hold one secret seed.

A file is never overwritten, and is rejected if other users can access it.
"""

import errno
import os
import secrets
import stat
from pathlib import Path

from unibus.crypto.identity import Identity
from unibus.errors import InvalidInputError, KeyStoreError, describe_os_error
from unibus.files import shell_quote, write_new


def load_identity(path: Path | str) -> Identity:
    """Load an identity from a file.

    Args:
        path: The identity file.

    Returns:
        The identity.

    Raises:
        KeyStoreError: The file is missing, invalid, or accessible to other users.
    """
    try:
        # O_NONBLOCK keeps a FIFO from blocking before it is rejected.
        with open(path, "rb", opener=lambda name, flags: os.open(name, flags | os.O_NONBLOCK)) as file:
            status = os.fstat(file.fileno())
            if not stat.S_ISREG(status.st_mode):
                raise KeyStoreError(f"{path} is not a file")
            if status.st_mode & 0o077:
                raise KeyStoreError(f"other users can access the identity {path}; run chmod 600 {shell_quote(path)}")
            text = file.read(256).decode("ascii", errors="replace").strip()
    except FileNotFoundError as error:
        raise KeyStoreError(f"there is no identity at {path}: create one with unibus identity new") from error
    except OSError as error:
        raise KeyStoreError(f"cannot read the identity {path}: {describe_os_error(error)}") from error
    try:
        return Identity.from_seed(text)
    except InvalidInputError as error:
        raise KeyStoreError(f"{path} is not a valid identity file: {error}") from error


def new_identity(path: Path | str) -> Identity:
    """Generate an identity and save it.

    Args:
        path: The file to create, with mode 0600. Missing directories are created.

    Returns:
        The identity.

    Raises:
        KeyStoreError: The file exists or cannot be written.
    """
    identity = Identity.from_secret(secrets.token_bytes(32))
    save_identity(identity, Path(path))
    return identity


def save_identity(identity: Identity, path: Path) -> None:
    """Save `identity` to a new file with mode 0600.

    Raises:
        KeyStoreError: The file exists or cannot be written.
    """
    try:
        write_private(path, identity.seed.encode() + b"\n")
    except FileExistsError as error:
        raise KeyStoreError(f"an identity already exists at {path}; choose another path") from error
    except OSError as error:
        raise KeyStoreError(f"cannot write an identity to {path}: {describe_os_error(error)}") from error


def write_private(path: Path, content: bytes) -> None:
    """Create a file with mode 0600, completely or not at all, and sync it to disk."""
    try:
        path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    except FileExistsError as error:
        raise NotADirectoryError(errno.ENOTDIR, os.strerror(errno.ENOTDIR)) from error
    write_new(path, content, fsync=True)


def state_path(identity_path: Path) -> Path:
    """Return the default state file for an identity file."""
    return identity_path.with_name(identity_path.name + ".state")
