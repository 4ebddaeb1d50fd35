"""A bus in which `ada` shares the rooms "ops" and "private" with `app`, and a gateway process that runs as `app`."""

import asyncio
import json
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass
from pathlib import Path

from tests.support.cli import CliDaemon, CliUser
from unibus import Identity, Room, connect, create_bus, new_identity


@dataclass(frozen=True)
class AppBus:
    url: str
    ada: Identity
    app: CliUser

    @asynccontextmanager
    async def room(self, name: str = "ops") -> AsyncIterator[Room]:
        """Open a room as ada."""
        async with connect(self.url, self.ada) as client:
            yield await client.room(name)

    def add_token(self, name: str, *scope: str) -> str:
        return self.app.run_ok("gateway", "token", "add", name, *scope).strip()


async def populate(url: str, data_dir: Path, directory: Path) -> AppBus:
    bus = AppBus(url, new_identity(directory / "ada.nk"), CliUser(directory / "app", url))
    await create_bus(url, bus.ada, (data_dir / "bootstrap-token").read_text().strip(), "ada")
    async with connect(url, bus.ada) as client:
        await client.add_user("app", new_identity(bus.app.identity).card())
        for name in ("ops", "private"):
            await (await client.create_room(name)).add("app")
    return bus


@contextmanager
def run_bus(directory: Path) -> Iterator[AppBus]:
    daemon = CliDaemon(directory)
    try:
        yield asyncio.run(populate(daemon.url, daemon.data_dir, directory))
    finally:
        daemon.stop()


@contextmanager
def run_gateway(user: CliUser, *flags: str) -> Iterator[str]:
    """Yield the gateway's URL. Afterwards, check that it stops cleanly and has logged no token or crash."""
    process = user.start("--json", "gateway", "--port", "0", *flags)
    assert process.stdout is not None
    try:
        yield json.loads(process.stdout.readline())["url"]
    finally:
        process.terminate()
        result = user.finish(process)
        assert result.status == 0, result
        assert "tk_" not in result.err
        assert "Error handling request" not in result.err
