"""Inspect directories while other processes create and delete files in them."""

import contextlib
import os
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

T = TypeVar("T")


def seen(directory: Path, look: Callable[[Path], T]) -> dict[Path, T]:
    """Apply `inspect` to a directory and everything below it, skipping files that disappear."""
    found = {}
    for place, _, names in os.walk(directory):
        for path in (Path(place), *(Path(place, name) for name in names)):
            with contextlib.suppress(FileNotFoundError, IsADirectoryError):
                found[path] = look(path)
    return found


def contents(directory: Path) -> dict[Path, bytes]:
    """Return the contents of all files below `directory`."""
    return seen(directory, Path.read_bytes)
