"""Hidden files that hold a download until it is complete.

The writer holds a lock on the file, so one that a killed process left behind can be reused.
"""

import contextlib
import os
import stat
from collections.abc import Iterator
from io import FileIO
from pathlib import Path

from filelock import lock_descriptor

from unibus._util.platforms import O_NOFOLLOW, WINDOWS
from unibus.errors import InvalidInputError, describe_os_error


@contextlib.contextmanager
def open_partial(path: Path, partial: Path) -> Iterator[FileIO]:
    """Open or create `partial`, which will be renamed to `path`, and lock it.

    Raises:
        InvalidInputError: `path` exists, or `partial` is in use, is not this user's own file or cannot be opened.
    """
    if os.path.lexists(path):
        raise InvalidInputError(f"{path} already exists; choose another path")
    try:
        file, created = _open_or_create(partial)
    except OSError as error:
        raise InvalidInputError(f"cannot write {path}: {partial.name}: {describe_os_error(error)}") from error
    with file:
        # A new file is not checked: a network file system may report another owner for it.
        if not created and _is_planted(file, partial):
            raise InvalidInputError(f"{partial} exists and was not created by unibus; remove it or choose another path")
        if not lock_descriptor(file.fileno(), blocking=False) or _was_moved(file, partial):
            raise InvalidInputError(f"another process is downloading to {path}; wait for it or choose another path")
        yield file


def close_on_windows(file: FileIO) -> None:
    """Close the file on Windows, which cannot rename or delete it otherwise. Elsewhere it keeps its lock."""
    if WINDOWS:
        file.close()


def _open_or_create(partial: Path) -> tuple[FileIO, bool]:
    """Return the file, and whether it is new."""
    try:
        return FileIO(partial, "x+", opener=lambda name, flags: os.open(name, flags, 0o600)), True
    except FileExistsError:
        return FileIO(partial, "r+", opener=lambda name, flags: os.open(name, flags | O_NOFOLLOW)), False


def _is_planted(file: FileIO, partial: Path) -> bool:
    """Return whether another user may have put it there, to read the download or to have a linked file overwritten."""
    status = os.fstat(file.fileno())
    foreign = partial.is_symlink() if WINDOWS else status.st_uid != os.geteuid()
    return foreign or not stat.S_ISREG(status.st_mode) or status.st_nlink != 1


def _was_moved(file: FileIO, partial: Path) -> bool:
    """Return whether the lock's previous holder renamed or deleted the file after it was opened here."""
    try:
        return not os.path.samestat(os.fstat(file.fileno()), partial.lstat())
    except FileNotFoundError:
        return True
