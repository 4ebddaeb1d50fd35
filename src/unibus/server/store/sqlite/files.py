"""Creates SQLite's files so that only their owner can ever read them.

Must never open a database file that exists already: see `unibus.files`.
"""

import errno
import os
import stat
from pathlib import Path

from unibus.files import sync

# What SQLite keeps beside a database. It gives new ones the database's own mode.
COMPANIONS = ("-wal", "-shm", "-journal")


def sqlite_path(path: Path) -> Path:
    """Return `path` in a form that SQLite cannot mistake for a URI, as it may a relative one that starts with file:."""
    return path.absolute() if str(path).startswith("file:") else path


def make_private(path: Path) -> None:
    """Create `path` (0600, empty) and its directory (0700) where they are missing, whatever the umask.

    Raises OSError, also when `path` is there and is no plain file, or not ours to read.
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


def tighten(path: Path) -> None:
    """Set a database, and the files that SQLite keeps beside it, to mode 0600. Raises OSError."""
    for file in (path, *(path.with_name(path.name + companion) for companion in COMPANIONS)):
        if file.exists() and stat.S_IMODE(file.lstat().st_mode) != 0o600:
            file.chmod(0o600)
