"""Find, kill and pause nats-server processes, using /proc."""

import asyncio
import os
import signal
import time
from pathlib import Path

WAIT = 30.0  # seconds


def nats_servers(data_dir: Path) -> list[int]:
    """Return the PIDs of the nats-servers that use `data_dir`."""
    wanted = str(data_dir / "run" / "nats-server.conf").encode()
    found = []
    for entry in Path("/proc").iterdir():
        if entry.name.isdigit():
            try:
                arguments = (entry / "cmdline").read_bytes().split(b"\0")
            except OSError:
                continue  # the process has exited
            if wanted in arguments and b"nats-server" in arguments[0]:
                found.append(int(entry.name))
    return found


def kill_nats_server(data_dir: Path) -> None:
    """Send SIGKILL to the nats-server that uses `data_dir`."""
    (pid,) = nats_servers(data_dir)
    os.kill(pid, signal.SIGKILL)


def freeze(pid: int) -> None:
    """Send SIGSTOP to a child and wait until all its threads have stopped. Until then it may still respond."""
    os.kill(pid, signal.SIGSTOP)
    os.waitid(os.P_PID, pid, os.WSTOPPED)


async def no_nats_server(data_dir: Path) -> None:
    """Wait until no nats-server uses `data_dir`."""
    async with asyncio.timeout(WAIT):
        while nats_servers(data_dir):  # noqa: ASYNC110 - cannot wait() for another process's child
            await asyncio.sleep(0.01)


def all_exited(base: Path) -> bool:
    """Wait for every other process that has `base` in its arguments or environment. Return False on timeout."""

    def uses_base(process: Path) -> bool:
        try:
            return bytes(base) in (process / "cmdline").read_bytes() + (process / "environ").read_bytes()
        except OSError:
            return False  # it has just exited

    deadline = time.monotonic() + WAIT
    while any(uses_base(process) for process in Path("/proc").glob("[0-9]*") if int(process.name) != os.getpid()):
        if time.monotonic() > deadline:
            return False
        time.sleep(0.02)
    return True
