"""Creates SQLite's files with owner-only permissions.

Never open an existing database file here; `unibus._util.files` explains why.
"""

import errno
import os
import stat
from pathlib import Path

from unibus._util.files import sync

# SQLite creates these files with the same mode as the database.
SIDECAR_SUFFIXES = ("-wal", "-shm", "-journal")


def sqlite_path(path: Path) -> Path:
    """Make a path that starts with `file:` absolute, so that SQLite does not treat it as a URI."""
    return path.absolute() if str(path).startswith("file:") else path


def create_private(path: Path) -> None:
    """Create an empty `path` (0600) and its directory (0700) if they are missing.

    Raises:
        OSError: Creation failed, or `path` exists but is not a readable regular file.
    """
    if not path.parent.is_dir():
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        sync(path.parent.parent)
    try:
        os.close(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600))
    except FileExistsError:
        if not stat.S_ISREG(path.lstat().st_mode):
            raise
        if not os.access(path, os.R_OK):
            raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), str(path)) from None
    sync(path.parent)


def restrict_permissions(path: Path) -> None:
    """Set a database and its sidecar files to mode 0600."""
    for file in (path, *(path.with_name(path.name + suffix) for suffix in SIDECAR_SUFFIXES)):
        if file.exists() and stat.S_IMODE(file.lstat().st_mode) != 0o600:
            file.chmod(0o600)
