"""Passes batches of messages to the program of `unibus tail --exec`."""

import asyncio
import io
import shutil
import sys
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import NoReturn
lazy from tempfile import TemporaryFile

import click

from unibus._errors import describe_os_error
from unibus.cli.output import print_error
lazy from unibus import Message

MAX_MESSAGES = 10_000
"""The most messages in a batch. A start of the program costs as much as printing several hundred messages."""


class Program:
    """Runs a command for one batch at a time.

    Attributes:
        input: Collects the standard input of the next run.
    """

    def __init__(self, arguments: Sequence[str]) -> None:
        executable = shutil.which(arguments[0])
        if executable is None:
            raise click.UsageError(f"cannot run {arguments[0]}: it is not an executable file, or not on the PATH")
        self._name = arguments[0]
        self._command = [executable, *arguments[1:]]
        self._buffer = io.BytesIO()
        self._lock = asyncio.Lock()
        self.input = io.TextIOWrapper(self._buffer, sys.stdout.encoding, sys.stdout.errors)

    async def process(self, batch: Sequence[Message], write: Callable[[Message], Awaitable[None]]) -> None:
        """Call `write` to add each message to `input`, and run the command. A failure ends `tail` with status 1."""
        async with self._lock:
            self.input.seek(0)
            self.input.truncate()
            for message in batch:
                await write(message)
            self.input.flush()
            try:
                status = await self._run(self._buffer.getvalue())
            except OSError as error:
                self._fail(batch, f"cannot be run ({describe_os_error(error)})")
        if status > 0:
            self._fail(batch, f"exited with status {status}")
        if status < 0:
            self._fail(batch, f"was killed by signal {-status}")

    async def _run(self, data: bytes) -> int:
        # From a pipe, the program would get half a line if this process were killed.
        with TemporaryFile() as stdin:
            stdin.write(data)
            stdin.seek(0)
            process = await asyncio.create_subprocess_exec(*self._command, stdin=stdin)
        try:
            return await process.wait()
        except asyncio.CancelledError:
            with suppress(ProcessLookupError):
                process.terminate()
            await process.wait()
            raise

    def _fail(self, batch: Sequence[Message], reason: str) -> NoReturn:
        start = batch[0].position
        print_error("program-failed", f"{self._name} {reason}, so the next run begins again with message {start}")
        raise click.exceptions.Exit(1)
