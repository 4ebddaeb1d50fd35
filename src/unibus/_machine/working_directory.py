"""Finds the working directory by its path, which stays valid when a deploy replaces the directory."""

import os
from contextlib import suppress
from pathlib import Path


def make_absolute(path: Path | str) -> Path:
    """Return an absolute path. Unlike `Path.absolute`, keep a link such as `current` through which the shell came."""
    if os.path.isabs(path):  # noqa: PTH117 - it accepts both types
        return Path(path)
    shell_directory = Path(os.environ.get("PWD", ""))
    with suppress(OSError):
        if shell_directory.is_absolute() and shell_directory.samefile("."):
            return shell_directory / path
    with suppress(FileNotFoundError):  # the directory is already gone, which the path's user reports
        return Path(path).absolute()
    return Path(path)


class WorkingDirectory:
    """The path of the directory in which a long-lived process has started."""

    def __init__(self) -> None:
        self._path = make_absolute(".")
        self._entered: os.stat_result | None = None
        self.follow()

    def follow(self) -> None:
        """Enter the directory that now has the path, if it is another one. While there is none, stay."""
        with suppress(OSError):
            current = self._path.stat()
            if self._entered is None or not os.path.samestat(current, self._entered):
                os.chdir(self._path)
                self._entered = current
