"""Holds hosted users' files on their way between a browser and the bus."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO

from aiohttp import web

from unibus._machine.disk_reserve import open_buffer

MAX_FILE_BYTES = 2**28
MAX_TOTAL_BYTES = 2**30
MAX_TURNS = 3  # more than one user can take


class UploadSpool:
    """Unnamed files in `directory`, for all hosted users. They are not in /tmp, which may be memory.

    Attributes:
        turns: Taken to move a file to or from the bus, which needs buffers. Never held while waiting for a browser.
    """

    def __init__(self, directory: Path) -> None:
        self.turns = asyncio.Semaphore(MAX_TURNS)
        self._directory = directory
        self._reserved: dict[BinaryIO, int] = {}  # bytes

    @contextmanager
    def open(self, size: int) -> Iterator[BinaryIO]:
        """Yield a file if `size` bytes would fit now. That reserves none, since an upload can declare any length."""
        if size > MAX_FILE_BYTES:
            raise web.HTTPRequestEntityTooLarge(0, 0, text=f"files here can have at most {MAX_FILE_BYTES >> 20} MiB")
        self._check_space(size)
        with open_buffer(directory=self._directory) as file:
            self._reserved[file] = 0
            try:
                yield file
            finally:
                del self._reserved[file]

    def reserve(self, file: BinaryIO, size: int) -> None:
        """Reserve `size` more bytes for an open file, before writing them."""
        self._check_space(size)
        self._reserved[file] += size

    def _check_space(self, size: int) -> None:
        if sum(self._reserved.values()) + size > MAX_TOTAL_BYTES:
            raise web.HTTPServiceUnavailable(text="this site is busy with other files: try again later")
