"""Populate a bus, migrate it with `unibus migrate-to-kv`, and check the result."""

import asyncio
import os
import shutil
import time
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.integration.cli.commands import UNIBUS, Ran
from tests.support.builders import identity
from tests.support.people import Place, tail
from unibus import connect
from unibus.client.messages import Position
from unibus.errors import NotFoundError, UnibusError
from unibus.server.backup.migration_marker import Moved, note_moved

WAIT = 60.0
PART = 8 * 2**20
BLOB = os.urandom(PART + 1000)
"""Large enough to be uploaded in two parts."""


@dataclass(frozen=True)
class Kept:
    """A stopped bus. `states` is the directory of its members' state files."""

    data_dir: Path
    states: Path
    bus: str
    blob: str
    positions: list[Position]

    def copy(self, to: Path, *, stood_still_for: float = 0.0) -> Path:
        """Copy the data directory. With `stopped_for`, record a migration attempt that many seconds ago."""
        shutil.copytree(self.data_dir, to)
        if stood_still_for:
            at = int(time.time() - stood_still_for)
            note_moved(to, Moved(bus=self.bus, to="http://127.0.0.1:1", at=at, done=False))
        return to


async def make(place: Place, home: Path) -> Kept:
    """Create a bus where ada and bob share a room, eve was removed from it, and mal is revoked."""
    states = home / "states"
    await asyncio.to_thread(states.mkdir)
    await place.found("bob", "eve", "mal")
    async with place.enter("ada", states / "ada") as ada, place.enter("eve", states / "eve") as eve:
        room = await ada.create_room("hall")
        for name in ("bob", "eve"):
            await room.add(name)
        for number in range(5):
            await room.send(str(number))
        source = home / "a plan"
        await asyncio.to_thread(source.write_bytes, BLOB)
        blob = await room.put_blob(source, "plan")
        async with tail(await eve.room("hall")) as reading:
            await reading.until(5)
        await room.remove("eve")
        await ada.revoke_user("mal")
        await room.send("without eve")
        async with place.enter("bob", states / "bob") as bob, tail(await bob.room("hall")) as reading:
            await reading.until(6)
        return Kept(place.data_dir, states, ada.id, blob, reading.positions)


async def migrate(data_dir: Path, url: str, token: Path | str, *flags: str, options: tuple[str, ...] = ()) -> Ran:
    """Run the migration command to completion."""
    process = await start(data_dir, url, token, *flags, options=options)
    async with asyncio.timeout(WAIT):
        out, said = await process.communicate()
    assert b"Traceback" not in said, said.decode()
    assert process.returncode is not None
    return Ran(process.returncode, out.decode(), said.decode())


async def start(
    data_dir: Path, url: str, token: Path | str, *flags: str, options: tuple[str, ...] = ()
) -> asyncio.subprocess.Process:
    """Start the migration command without waiting for it."""
    return await asyncio.create_subprocess_exec(
        *(UNIBUS, "--json", *options, "migrate-to-kv", url, "--from", data_dir, "--token-file", token, *flags),
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
        env={"HOME": str(data_dir.parent), "PATH": os.environ["PATH"]},
    )


async def goes_on(kept: Kept, url: str, home: Path, ca: Path | None = None, *, since: int = 0) -> None:
    """Assert that members can resume at `url` with their state files, and that removals still apply.

    `new_messages` is the number of messages sent since the migration.
    """
    shutil.copytree(kept.states, home)
    async with connect(url, identity("bob"), state=home / "bob", ca=ca) as bob:
        assert bob.id == kept.bus
        room = await bob.room("hall")
        async with tail(room) as reading:
            assert (await reading.until(6 + since))[:6] == ["0", "1", "2", "3", "4", "without eve"]
            assert reading.positions[:6] == kept.positions
        await room.get_blob(kept.blob, home / "plan")
        assert await asyncio.to_thread((home / "plan").read_bytes) == BLOB
    async with connect(url, identity("ada"), state=home / "ada", ca=ca) as ada:
        room = await ada.room("hall")
        async with tail(room) as reading:
            await room.send("here")
            assert (await reading.until(7 + since))[-1] == "here"
    async with connect(url, identity("eve"), state=home / "eve", ca=ca) as eve:
        with pytest.raises(NotFoundError):
            await eve.room("hall")
    with pytest.raises(UnibusError, match="not an active user"):
        async with connect(url, identity("mal"), ca=ca):
            pass
