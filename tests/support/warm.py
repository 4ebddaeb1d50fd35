"""Programs that begin at once: each is a process of its own, forked from one that has loaded what they load.

Python's start and its imports are most of what a command takes, and of what a daemon's start does. Must not stand in
where that start is what a test is about, where a test looks at what a process inherits or was started with, where a
signal ends a command, or where somebody talks to it while it runs: those run the installed programs.
"""

import asyncio
import multiprocessing
import os
import signal
import sys
import time
from collections.abc import Mapping, Sequence
from multiprocessing.connection import Connection
from multiprocessing.context import ForkServerProcess
from pathlib import Path

import unibus.client.client
import unibus.server.daemon.main  # noqa: F401 - loaded once, here
from unibus.cli import start

_FORKING = multiprocessing.get_context("forkserver")
_FORKING.set_forkserver_preload([__name__])
_PROGRAMS = {"unibus": start.command, "unibus-membershipd": start.daemon}
NOTHING = Path(os.devnull)


def begin(
    program: str,
    arguments: Sequence[str],
    home: Path,
    environment: Mapping[str, str],
    streams: Sequence[Path | Connection],
) -> ForkServerProcess:
    """Start a program in the directory `home`. `streams` are standard input, output and error: files, or ends of pipes.

    The first one waits until all is loaded.
    """
    process = _FORKING.Process(target=_become, args=(program, arguments, home, dict(environment), streams))
    process.start()
    for stream in streams:
        if isinstance(stream, Connection):
            stream.close()
    return process


def run(
    arguments: Sequence[str], home: Path, environment: Mapping[str, str], streams: Sequence[Path], seconds: float
) -> int:
    """Run `unibus` to its end; its exit status."""
    return end(begin("unibus", arguments, home, environment, streams), seconds)


def end(process: ForkServerProcess, seconds: float) -> int:
    """The exit status of what ends by itself within `seconds`, or is killed."""
    try:
        process.join(seconds)
    finally:
        process.kill()
        process.join()
    assert process.exitcode is not None
    return process.exitcode


def pipe() -> tuple[Connection, Connection]:
    """The end to read from, and the one to write to."""
    return _FORKING.Pipe(duplex=False)


class Process:
    """A daemon, with that of `asyncio.subprocess.Process` which tests use."""

    def __init__(self, process: ForkServerProcess, stdout: asyncio.StreamReader, stderr: asyncio.StreamReader) -> None:
        assert process.pid is not None
        self.pid, self.stdout, self.stderr = process.pid, stdout, stderr
        self._process = process
        self._ended = asyncio.Event()
        asyncio.get_running_loop().add_reader(process.sentinel, self._end)

    @property
    def returncode(self) -> int | None:
        """Its exit status, or the signal that ended it as a negative number; None while it runs."""
        return self._process.exitcode

    def send_signal(self, number: int) -> None:
        """Send a signal."""
        os.kill(self.pid, number)

    def kill(self) -> None:
        """SIGKILL."""
        self.send_signal(signal.SIGKILL)

    async def wait(self) -> int:
        """Its exit status, once it has ended."""
        await self._ended.wait()
        assert self.returncode is not None
        return self.returncode

    def _end(self) -> None:
        asyncio.get_running_loop().remove_reader(self._process.sentinel)
        self._ended.set()


async def daemon(flags: Sequence[str], environment: Mapping[str, str]) -> Process:
    """Start `unibus-membershipd` in the working directory."""
    (out, its_out), (said, its_said) = pipe(), pipe()
    streams = (NOTHING, its_out, its_said)
    process = await asyncio.to_thread(begin, "unibus-membershipd", flags, Path.cwd(), environment, streams)
    return Process(process, await _reader(out), await _reader(said))


async def _reader(end: Connection) -> asyncio.StreamReader:
    reader = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), end)
    return reader


def _become(
    program: str,
    arguments: Sequence[str],
    home: Path,
    environment: Mapping[str, str],
    streams: Sequence[Path | Connection],
) -> None:
    for number, stream in enumerate(streams):
        if isinstance(stream, Path):
            os.dup2(os.open(stream, os.O_RDWR), number)
        else:
            os.dup2(stream.fileno(), number)
            stream.close()
    sys.stdin, sys.stdout, sys.stderr = (os.fdopen(number, mode) for number, mode in enumerate("rww"))
    os.chdir(home)
    os.environ.clear()
    os.environ.update(environment)
    time.tzset()
    sys.argv = [str(Path(sys.executable).with_name(program)), *arguments]
    _PROGRAMS[program]()
