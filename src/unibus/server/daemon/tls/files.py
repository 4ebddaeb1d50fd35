"""Reads files that an operator names, and keeps their contents in memory files (memfd_create(2)) for the child.

Secret files that others can read are refused. Must never put a file's contents into an error.
"""

import ctypes
import os
from dataclasses import dataclass
from pathlib import Path

from unibus.errors import StartupError, reason_of
from unibus.files import shell_quote

OTHERS = 0o077
LARGEST = 1 << 20
_CLOSE_ON_EXEC = 1  # MFD_CLOEXEC of memfd_create(2)


@dataclass(frozen=True, slots=True)
class TlsFiles:
    """What the operator named: a chain, its key, and the authorities of clients' certificates, if those are wanted."""

    chain: Path
    key: Path
    authorities: Path | None


@dataclass(frozen=True, slots=True)
class RouteTlsFiles:
    """What the operator named: this node's chain, its key, and the authorities of all nodes' route certificates."""

    chain: Path
    key: Path
    authorities: Path


def memory_file(name: str) -> int:
    """The descriptor of an empty file that is on no disk, and is called `name` in lists. Raises OSError."""
    # Not os.memfd_create: Pythons that are built for older systems, such as conda's and uv's, do not have it.
    system = ctypes.CDLL(None, use_errno=True)
    descriptor: int = system.memfd_create(name.encode(), _CLOSE_ON_EXEC)
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), f"no file in memory can be made: {name}")
    return descriptor


def path_of(descriptor: int) -> Path:
    """Where a process finds a file that it has open: the daemon, and the child that inherited it."""
    return Path(f"/proc/self/fd/{descriptor}")


def read_file(path: Path, flag: str, *, private: bool = False) -> bytes:
    """What is in the file that `flag` names, up to a mebibyte; `private` ones only we may read. Raises StartupError."""
    try:
        with path.open("rb") as file:
            found = os.fstat(file.fileno())
            if private and found.st_mode & OTHERS:
                raise StartupError(f"{flag} {path} can be read by others: chmod 600 {shell_quote(path)}")
            if private and found.st_uid not in {0, os.geteuid()}:
                raise StartupError(f"{flag} {path} belongs to another user, who can change it: chown it")
            return file.read(LARGEST)
    except OSError as error:
        raise StartupError(f"cannot read {flag} {path}: {reason_of(error)}") from error


def fill(descriptor: int, content: bytes) -> None:
    """Make `content` all that the memory file holds."""
    os.pwrite(descriptor, content, 0)
    os.ftruncate(descriptor, len(content))
