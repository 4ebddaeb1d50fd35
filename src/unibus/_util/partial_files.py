"""Hidden files that hold a download until it is complete, and scratch space for one.

The writer holds a lock on the file, so one that a killed process left behind can be reused.
"""

import asyncio
import contextlib
import os
import stat
import subprocess
import sys
from collections.abc import AsyncIterator, Callable, Iterator
from io import FileIO
from pathlib import Path
from tempfile import TemporaryDirectory

from filelock import lock_descriptor

from unibus._errors import describe_os_error
from unibus._util.files import rename_durably
from unibus._util.platforms import O_NOFOLLOW, WINDOWS
from unibus._util.tasks import cancel_tasks
from unibus.errors import InvalidInputError

_REMOVE_AT_EOF = "import shutil, sys; sys.stdin.read(); shutil.rmtree(sys.argv[1], ignore_errors=True)"
_PROGRESS_INTERVAL = 0.25  # seconds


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


@contextlib.asynccontextmanager
async def create_atomically(path: Path) -> AsyncIterator[tuple[FileIO, Path]]:
    """Yield an empty hidden file and its path. It becomes `path` if the block succeeds, and is removed otherwise.

    Raises:
        InvalidInputError: As `open_partial`, or the block raised `OSError`.
    """
    partial = path.with_name(f".{path.name[:50]}.part")  # file names have 255 bytes, a character up to 4
    with open_partial(path, partial) as file:
        try:
            file.truncate(0)  # a killed process may have left data
            yield file, partial
            close_on_windows(file)
            await asyncio.to_thread(rename_durably, partial, path)
        except BaseException as error:
            close_on_windows(file)
            partial.unlink(missing_ok=True)  # not after the rename, when the name may belong to another process
            if isinstance(error, OSError):
                raise write_error(path, error) from error
            raise


def write_error(path: Path, error: OSError) -> InvalidInputError:
    """Describe a failure to write `path`."""
    return InvalidInputError(f"cannot write {path}: {describe_os_error(error)}")


@contextlib.contextmanager
def plaintext_directory(parent: Path | None = None, prefix: str = "unibus-") -> Iterator[Path]:
    """Create a private temporary directory. If this process is killed, a child process removes it."""
    with TemporaryDirectory(prefix=prefix, dir=parent) as directory:
        command = [sys.executable, "-I", "-S", "-c", _REMOVE_AT_EOF, directory]
        with subprocess.Popen(command, stdin=subprocess.PIPE, start_new_session=True):  # noqa: S603 - a fixed program
            yield Path(directory)


@contextlib.asynccontextmanager
async def watch_size(
    path: Path, stage: str, total: int, progress: Callable[[str, int, int], object]
) -> AsyncIterator[None]:
    """During the block, report the size of a file that another program writes. `total` is about its final size."""

    async def watch() -> None:
        while True:
            with contextlib.suppress(OSError):  # the writer reports its own errors
                status = await asyncio.to_thread(path.stat)
                progress(stage, min(status.st_size, total), total)
            await asyncio.sleep(_PROGRESS_INTERVAL)

    watcher = asyncio.create_task(watch(), name="file size")
    try:
        yield
    finally:
        await cancel_tasks(watcher)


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
