"""Identity files: one secret in a file that only its owner can read.

This is the only place where the client writes a secret to disk. Must never overwrite a file, nor read one that others
can read.
"""

import errno
import os
import secrets
import stat
from pathlib import Path

from unibus.crypto.identity import Identity
from unibus.errors import InvalidInputError, KeyStoreError, reason_of
from unibus.files import shell_quote, write_new


def load_identity(path: Path | str) -> Identity:
    """The identity in the file. Raises KeyStoreError when it is missing, damaged, or open to others."""
    try:
        # Without waiting: a pipe is opened at once, and then refused.
        with open(path, "rb", opener=lambda name, flags: os.open(name, flags | os.O_NONBLOCK)) as file:
            status = os.fstat(file.fileno())
            if not stat.S_ISREG(status.st_mode):
                raise KeyStoreError(f"{path} is not a file")
            if status.st_mode & 0o077:
                closed = f"close it with chmod 600 {shell_quote(path)}"
                raise KeyStoreError(f"others can read the identity {path}: {closed}")
            text = file.read(256).decode("ascii", errors="replace").strip()
    except FileNotFoundError as error:
        raise KeyStoreError(f"there is no identity at {path}: make one with unibus identity new") from error
    except OSError as error:
        raise KeyStoreError(f"cannot read the identity {path}: {reason_of(error)}") from error
    try:
        return Identity.from_seed(text)
    except InvalidInputError as error:
        raise KeyStoreError(f"{path} is not a valid identity file: {error}") from error


def new_identity(path: Path | str) -> Identity:
    """Make an identity and keep it in a new file of mode 0600. Raises KeyStoreError when there is a file already."""
    identity = Identity.from_secret(secrets.token_bytes(32))
    keep_identity(identity, Path(path))
    return identity


def keep_identity(identity: Identity, path: Path) -> None:
    """Keep `identity` in a new file of mode 0600. Raises KeyStoreError when there is a file already."""
    try:
        write_private(path, identity.seed.encode() + b"\n")
    except FileExistsError as error:
        raise KeyStoreError(
            f"there is an identity at {path} already: it is kept; name another place for a second"
        ) from error
    except OSError as error:
        raise KeyStoreError(f"cannot write an identity to {path}: {reason_of(error)}") from error


def write_private(path: Path, content: bytes) -> None:
    """Write a new file of mode 0600, wholly or not at all, and have it on the disk. Raises OSError."""
    try:
        path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    except FileExistsError as error:
        raise NotADirectoryError(errno.ENOTDIR, os.strerror(errno.ENOTDIR)) from error
    write_new(path, content, synced=True)


def state_path(identity_path: Path) -> Path:
    """Where what this identity has verified is remembered: beside the identity."""
    return identity_path.with_name(identity_path.name + ".state")
