"""Populate a bus, export it with `unibus migrate-to-kv`, and check the result."""

import asyncio
import os
import shutil
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.support.builders import identity
from tests.support.cli import UNIBUS, CommandResult
from tests.support.clients import BusEndpoint, tail
from unibus import connect
from unibus.client.messages import Position
from unibus.errors import NotFoundError, UnibusError

TIMEOUT = 60.0
PART_SIZE = 8 * 2**20
BLOB = os.urandom(PART_SIZE + 1000)
"""Large enough to be uploaded in two parts."""


@dataclass(frozen=True)
class SourceBus:
    """A stopped bus. `states` is the directory of its members' state files."""

    data_dir: Path
    states: Path
    bus: str
    blob: str
    positions: list[Position]

    def copy(self, destination: Path) -> Path:
        """Copy the data directory."""
        shutil.copytree(self.data_dir, destination)
        return destination


async def populate_bus(endpoint: BusEndpoint, home: Path) -> SourceBus:
    """Create a bus where ada and bob share a room, eve was removed from it, and mal is revoked."""
    states = home / "states"
    await asyncio.to_thread(states.mkdir)
    await endpoint.bootstrap("bob", "eve", "mal")
    async with endpoint.connect_as("ada", states / "ada") as ada, endpoint.connect_as("eve", states / "eve") as eve:
        room = await ada.create_room("hall")
        for name in ("bob", "eve"):
            await room.add(name)
        for number in range(5):
            await room.send(str(number))
        source = home / "a plan"
        await asyncio.to_thread(source.write_bytes, BLOB)
        blob = (await room.put_blob(source, "plan")).id
        async with tail(await eve.room("hall")) as reader:
            await reader.wait_for(5)
        await room.remove("eve")
        await ada.admin.revoke_user("mal")
        await room.send("without eve")
        async with endpoint.connect_as("bob", states / "bob") as bob, tail(await bob.room("hall")) as reader:
            await reader.wait_for(6)
        return SourceBus(endpoint.data_dir, states, ada.id, blob, reader.positions)


async def export(data_dir: Path, path: Path, *flags: str) -> CommandResult:
    """Run `unibus migrate-to-kv --export` to completion."""
    process = await start_export(data_dir, path, *flags)
    async with asyncio.timeout(TIMEOUT):
        stdout, stderr = await process.communicate()
    assert b"Traceback" not in stderr, stderr.decode()
    assert process.returncode is not None
    return CommandResult(process.returncode, stdout.decode(), stderr.decode())


async def start_export(data_dir: Path, path: Path, *flags: str) -> asyncio.subprocess.Process:
    """Start the export without waiting for it."""
    return await asyncio.create_subprocess_exec(
        *(str(UNIBUS), "--json", "migrate-to-kv", "--from", str(data_dir), "--export", str(path), *flags),
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
        env={"HOME": str(data_dir.parent), "PATH": os.environ["PATH"], "SSL_CERT_FILE": os.devnull},
    )


async def export_for_import(data_dir: Path) -> dict[str, str]:
    """Export a stopped node to a file beside its directory, and return the environment that imports it."""
    path = data_dir.with_suffix(".export")
    result = await export(data_dir, path)
    assert (result.status, result.err) == (0, ""), result
    return {"UNIBUS_IMPORT": str(path), "UNIBUS_IMPORT_SHA256": result.json[0]["sha256"]}


async def assert_migrated(
    source: SourceBus, url: str, home: Path, ca: Path | None = None, *, new_messages: int = 0
) -> None:
    """Assert that members can resume at `url` with their state files, and that removals still apply.

    `new_messages` is the number of messages sent since the migration.
    """
    shutil.copytree(source.states, home)
    async with connect(url, identity("bob"), state=home / "bob", ca=ca) as bob:
        assert bob.id == source.bus
        room = await bob.room("hall")
        async with tail(room) as reader:
            assert (await reader.wait_for(6 + new_messages))[:6] == ["0", "1", "2", "3", "4", "without eve"]
            assert reader.positions[:6] == source.positions
        await room.get_blob(source.blob, home / "plan")
        assert await asyncio.to_thread((home / "plan").read_bytes) == BLOB
    async with connect(url, identity("ada"), state=home / "ada", ca=ca) as ada:
        room = await ada.room("hall")
        async with tail(room) as reader:
            await room.send("here")
            assert (await reader.wait_for(7 + new_messages))[-1] == "here"
    async with connect(url, identity("eve"), state=home / "eve", ca=ca) as eve:
        with pytest.raises(NotFoundError):
            await eve.room("hall")
    with pytest.raises(UnibusError, match="unknown to the bus or was revoked"):
        async with connect(url, identity("mal"), ca=ca):
            pass
