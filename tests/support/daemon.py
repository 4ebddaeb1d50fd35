"""Run `unibus-membershipd` as a process with its own ports and data directory.

Tests get a node from `tests.support.bus`, and use this module directly only if their subject is the daemon's start.
Prefer `fork`, which is fast. Use `spawn` to test startup itself, or the process's arguments and environment.
"""

import asyncio
import json
import os
import re
import signal
import sys
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path

from tests.support import forkserver
from tests.support.processes import TIMEOUT
from unibus.deploy.ports import free_ports

Process = asyncio.subprocess.Process | forkserver.ForkedProcess
Launcher = Callable[..., Awaitable[Process]]
_PORT = re.compile(rb"^  (http|nats)  \S+:([0-9]+)", re.MULTILINE)


class Daemon:
    """A daemon process. `http_port` and `nats_port` are set by `wait_ready`."""

    def __init__(self, process: Process, data_dir: Path) -> None:
        self.process = process
        self.data_dir = data_dir
        self.http_port = self.nats_port = 0
        self.banner = b""
        self._stderr = bytearray()
        self._output_received = asyncio.Event()
        self._stderr_task = asyncio.create_task(self._read_stderr(), name="daemon-stderr")

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.http_port}"

    @property
    def stderr(self) -> str:
        """Standard error so far, including the log."""
        return self._stderr.decode()

    @property
    def log(self) -> list[Mapping[str, object]]:
        """The events it has logged so far."""
        lines = bytes(self._stderr).splitlines(keepends=True)
        return [json.loads(line) for line in lines if line.startswith(b"{") and line.endswith(b"\n")]

    async def wait_for_log(self, event: str, occurrence: int = 1) -> Mapping[str, object]:
        """Wait for the given occurrence of a log event and return its entry."""
        async with asyncio.timeout(TIMEOUT):
            while True:
                self._output_received.clear()
                entries = [entry for entry in self.log if entry["event"] == event]
                if len(entries) >= occurrence:
                    return entries[occurrence - 1]
                await self._output_received.wait()

    async def kill(self) -> None:
        """Send SIGKILL and wait for the process to exit."""
        self.process.kill()
        await self.wait()

    async def stop(self) -> int:
        """Send SIGTERM and return the exit status."""
        self.process.send_signal(signal.SIGTERM)
        return await self.wait()

    async def wait(self) -> int:
        """Wait for the process to exit and return its status."""
        async with asyncio.timeout(TIMEOUT):
            status = await self.process.wait()
            await self._stderr_task
        return status

    async def wait_ready(self) -> None:
        """Wait until the daemon has printed its listen addresses."""
        await self.wait_for_banner(lambda banner: len(_PORT.findall(banner)) == 2)
        ports = dict(_PORT.findall(self.banner))
        self.http_port = int(ports[b"http"])
        self.nats_port = int(ports[b"nats"])

    async def wait_for_banner(self, is_complete: Callable[[bytes], bool]) -> None:
        """Read lines of standard output into `banner` until it is complete."""
        assert self.process.stdout is not None
        async with asyncio.timeout(TIMEOUT):
            while not is_complete(self.banner):
                line = await self.process.stdout.readline()
                if not line:
                    status = await self.wait()
                    raise AssertionError(f"the daemon exited with {status}: {self._stderr.decode()}")
                self.banner += line

    async def _read_stderr(self) -> None:
        assert self.process.stderr is not None
        while chunk := await self.process.stderr.read(65536):
            self._stderr += chunk
            self._output_received.set()


async def fork(data_dir: Path, *flags: str, **env: str) -> forkserver.ForkedProcess:
    """Fork a daemon without waiting for it. It uses free ports unless `flags` or `env` override them."""
    return await forkserver.daemon(flags, Path.cwd(), _environment(data_dir, env))


async def fork_as_user(data_dir: Path, *flags: str, **env: str) -> forkserver.ForkedProcess:
    """Fork a daemon with a minimal environment, in the home directory that has `data_dir` as its default."""
    home = data_dir.parent
    return await forkserver.daemon(flags, home, {"HOME": str(home), "PATH": "/usr/bin:/bin", **env})


async def spawn(
    data_dir: Path, *flags: str, command_prefix: Sequence[str] = (), **env: str
) -> asyncio.subprocess.Process:
    """Start a daemon like `fork`, but in a new interpreter, optionally wrapped in `command_prefix`."""
    return await asyncio.create_subprocess_exec(
        *(*command_prefix, sys.executable, "-m", "unibus.server.daemon", *flags),
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
        env=_environment(data_dir, env),
    )


def _environment(data_dir: Path, env: Mapping[str, str]) -> dict[str, str]:
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("UNIBUS_")}
    http, nats = (f"127.0.0.1:{port}" for port in free_ports(2))
    defaults = {"UNIBUS_HTTP_BIND": http, "UNIBUS_NATS_BIND": nats, "UNIBUS_DATA_DIR": str(data_dir)}
    return {**inherited, **defaults, **env}


async def run_until_exit(data_dir: Path, *flags: str, **env: str) -> tuple[int, str]:
    """Run a daemon that should fail to start, and return its exit status and standard error."""
    daemon = Daemon(await fork(data_dir, *flags, **env), data_dir)
    try:
        status = await daemon.wait()
    finally:
        if daemon.process.returncode is None:
            await daemon.kill()
    assert daemon.process.stdout is not None
    assert await daemon.process.stdout.read() == b""
    return status, daemon.stderr
