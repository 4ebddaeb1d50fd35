"""Run `unibus ui` as a process of its own, and fill rooms for it."""

import asyncio
import json
import sys
import sysconfig
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

from aiohttp import ClientSession
from tests.support.ui import session_for, wait_phase

from bench.support.processes import START_TIMEOUT, run_process
from unibus import Room
from unibus._errors import StartupError


@dataclass(frozen=True, slots=True)
class Interface:
    """A running interface. `http` is logged in to its local listener."""

    pid: int
    http: ClientSession

    async def wait_connected(self) -> None:
        await wait_phase(self.http, "ready")


def unibus_command(url: str, identity: Path, *arguments: str) -> list[str]:
    script = Path(sysconfig.get_path("scripts")) / "unibus"
    return [sys.executable, str(script), "--json", f"--url={url}", f"--identity={identity}", *arguments]


@asynccontextmanager
async def run_interface(url: str, identity: Path, *options: str) -> AsyncIterator[Interface]:
    """Run the interface until the context exits. All its files are in the identity's directory."""
    command = unibus_command(url, identity, "ui", "--no-browser", *options)
    log = identity.with_suffix(".log")
    async with run_process(command, log, env={"HOME": str(identity.parent)}) as process:
        assert process.stdout is not None
        line = await asyncio.wait_for(process.stdout.readline(), START_TIMEOUT)
        if not line:
            raise StartupError(f"unibus ui did not start: {log.read_text()}")
        async with session_for(json.loads(line)["url"]) as http:
            yield Interface(process.pid, http)


async def fill_rooms(rooms: Sequence[Room], messages: int) -> None:
    """Send so many messages to each room. Each has its own frame, and the rooms' frames alternate, as in real use."""

    async def fill(room: Room) -> None:
        for number in range(messages):
            await room.send(f"This is message {number}, which is about as long as a line of chat.")

    await asyncio.gather(*map(fill, rooms))
