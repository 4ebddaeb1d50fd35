"""Run `unibus-membershipd` as a process with its own ports and data directory.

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

from tests.support import warm
from tests.support.processes import WAIT
from unibus.deploy.ports import free_ports

Process = asyncio.subprocess.Process | warm.Process
Begin = Callable[..., Awaitable[Process]]
_PORT = re.compile(rb"^  (http|nats)  \S+:([0-9]+)", re.MULTILINE)


class Daemon:
    """A daemon process. `http_port` and `nats_port` are set by `wait_ready`."""

    def __init__(self, process: Process, data_dir: Path) -> None:
        self.process = process
        self.data_dir = data_dir
        self.http_port = self.nats_port = 0
        self.greeting = b""
        self._said = bytearray()
        self._more = asyncio.Event()
        self._listening = asyncio.create_task(self._listen(), name="daemon-stderr")

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.http_port}"

    @property
    def said(self) -> str:
        """Standard error so far, including the log."""
        return self._said.decode()

    @property
    def log(self) -> list[Mapping[str, object]]:
        """The events it has logged so far."""
        lines = bytes(self._said).splitlines(keepends=True)
        return [json.loads(line) for line in lines if line.startswith(b"{") and line.endswith(b"\n")]

    async def heard(self, event: str, times: int = 1) -> Mapping[str, object]:
        """Wait for the given occurrence of a log event and return its entry."""
        async with asyncio.timeout(WAIT):
            while True:
                self._more.clear()
                found = [entry for entry in self.log if entry["event"] == event]
                if len(found) >= times:
                    return found[times - 1]
                await self._more.wait()

    async def kill(self) -> None:
        """Send SIGKILL and wait for the process to exit."""
        self.process.kill()
        await self.ended()

    async def stop(self) -> int:
        """Send SIGTERM and return the exit status."""
        self.process.send_signal(signal.SIGTERM)
        return await self.ended()

    async def ended(self) -> int:
        """Wait for the process to exit and return its status."""
        async with asyncio.timeout(WAIT):
            status = await self.process.wait()
            await self._listening
        return status

    async def ready(self) -> None:
        """Wait until the daemon has printed its listen addresses."""
        assert self.process.stdout is not None
        async with asyncio.timeout(WAIT):
            while len(ports := dict(_PORT.findall(self.greeting))) < 2:
                line = await self.process.stdout.readline()
                if not line:
                    status = await self.ended()
                    raise AssertionError(f"the daemon exited with {status}: {self._said.decode()}")
                self.greeting += line
            self.http_port, self.nats_port = int(ports[b"http"]), int(ports[b"nats"])

    async def _listen(self) -> None:
        assert self.process.stderr is not None
        while chunk := await self.process.stderr.read(65536):
            self._said += chunk
            self._more.set()


async def fork(data_dir: Path, *flags: str, **variables: str) -> warm.Process:
    """Fork a daemon without waiting for it. It uses free ports unless `flags` or `env` override them."""
    return await warm.daemon(flags, _environment(data_dir, variables))


async def spawn(
    data_dir: Path, *flags: str, before: Sequence[str] = (), **variables: str
) -> asyncio.subprocess.Process:
    """Start a daemon like `fork`, but in a new interpreter, optionally wrapped in `command_prefix`."""
    return await asyncio.create_subprocess_exec(
        *(*before, sys.executable, "-m", "unibus.server.daemon", *flags),
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
        env=_environment(data_dir, variables),
    )


def _environment(data_dir: Path, variables: Mapping[str, str]) -> dict[str, str]:
    own = {name: value for name, value in os.environ.items() if not name.startswith("UNIBUS_")}
    http, nats = (f"127.0.0.1:{port}" for port in free_ports(2))
    free = {"UNIBUS_HTTP_BIND": http, "UNIBUS_NATS_BIND": nats, "UNIBUS_DATA_DIR": str(data_dir)}
    return {**own, **free, **variables}


async def refused(data_dir: Path, *flags: str, **variables: str) -> tuple[int, str]:
    """Run a daemon that should fail to start, and return its exit status and standard error."""
    daemon = Daemon(await fork(data_dir, *flags, **variables), data_dir)
    try:
        status = await daemon.ended()
    finally:
        if daemon.process.returncode is None:
            await daemon.kill()
    assert daemon.process.stdout is not None
    assert await daemon.process.stdout.read() == b""
    return status, daemon.said
