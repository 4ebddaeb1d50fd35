"""Writes small files so that a crash leaves either the old or the new contents. All functions block.

Must never open a SQLite database that is in use: closing any file descriptor of it would drop SQLite's locks in this
process (POSIX locks belong to the process). Imports nothing of the project, because all layers use it.
"""

import os
import shlex
from pathlib import Path


def shell_quote(word: str | Path) -> str:
    """Quote a path or another argument as printable text that a shell reads back as the same bytes."""
    text = str(word)
    if text.isprintable():
        return shlex.quote(text)
    data = os.fsencode(text)
    escaped = "".join(chr(byte) if 0x20 <= byte < 0x7F and byte not in b"'\\!" else f"\\{byte:03o}" for byte in data)
    return f"$'{escaped}'"


def write_new(path: Path, content: bytes, *, mode: int = 0o600, synced: bool = False) -> None:
    """Write a new file with exactly the rights `mode`, whatever the umask; `synced` to disk, if that is asked for.

    Raises OSError, FileExistsError among them. Where the writing fails, no file is left.
    """
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, mode)
    try:
        with os.fdopen(descriptor, "wb") as file:
            os.fchmod(descriptor, mode)
            file.write(content)
            file.flush()
            if synced:
                os.fsync(descriptor)
    except OSError as error:
        path.unlink()
        error.filename = str(path)  # of writing, the system only says why it refused
        raise


def replace(path: Path, content: bytes) -> None:
    """Have `content` in the file `path` (0600), durably: a crash leaves that, or what was there. Raises OSError."""
    # Told apart by how it begins: two files may differ in their suffix only, and nats-server takes 1.blk.new for 1.blk.
    partial = path.with_name(f".new-{path.name}")
    partial.unlink(missing_ok=True)
    write_new(partial, content)
    keep(partial, path)


def keep(partial: Path, final: Path) -> None:
    """Give a finished file its final name, durably: its bytes are on disk before the name, and then the name is.

    Replaces what `final` was. Nothing may have `partial` open. Raises OSError.
    """
    sync(partial)
    partial.replace(final)
    sync(final.parent)


def sync(path: Path) -> None:
    """Put a file's bytes, or a directory's names, on disk. Raises OSError."""
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def sync_tree(path: Path) -> None:
    """Put everything below a directory on disk, names and bytes. Raises OSError."""
    for below in path.rglob("*"):
        sync(below)
    sync(path)
