"""Inspect directories while other processes create and delete files in them."""

import contextlib
import os
from collections.abc import Callable
from pathlib import Path


def map_tree[T](directory: Path, inspect: Callable[[Path], T]) -> dict[Path, T]:
    """Apply `inspect` to a directory and everything below it, skipping files that disappear."""
    results = {}
    for parent, _, names in os.walk(directory):
        for path in (Path(parent), *(Path(parent, name) for name in names)):
            with contextlib.suppress(FileNotFoundError, IsADirectoryError):
                results[path] = inspect(path)
    return results


def read_tree(directory: Path) -> dict[Path, bytes]:
    """Return the contents of all files below `directory`."""
    return map_tree(directory, Path.read_bytes)


def find_files(directory: Path, pattern: str = "*") -> list[Path]:
    """Return the files below `directory` whose paths end with the glob `pattern`."""
    return [path for path in directory.rglob(pattern) if path.is_file()]
