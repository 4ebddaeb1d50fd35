"""After a restore or a truncated store, a saved position hides no later message, and the reader is told of the gap."""

import asyncio
import os
import shutil
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from tests.integration.cli.commands import Person
from tests.support.builders import identity
from tests.support.node_options import options
from tests.support.people import Place, tail
from unibus import Position, RejectedFrame, Room
from unibus.client.identities.identity_file import keep_identity
from unibus.crypto.httpsig import WINDOW
from unibus.errors import BrokerUnavailableError, DataDamagedError, FrameMissingError
from unibus.server.backup.restore import restore
from unibus.server.daemon.node import open_node


class Server(AsyncExitStack):
    """A node that restarts on the same ports. `aclose` stops it."""

    def __init__(self, data_dir: Path) -> None:
        super().__init__()
        self.options = options(data_dir)
        self.place = Place(f"http://127.0.0.1:{self.options.http_port}", data_dir)

    async def start(self) -> None:
        node = await self.enter_async_context(open_node(self.options))
        await asyncio.sleep(max(0, node.state.books.floor + 1 - time.time()))

    async def restore(self, backup: Path) -> None:
        """Restore with a backdated clock to skip the cooldown."""
        await self.aclose()
        data_dir = self.place.data_dir
        shutil.rmtree(data_dir)
        await restore(backup, data_dir, nats_server=None, clock=lambda: time.time() - WINDOW + 1, progress=print)
        await self.start()

    def truncate(self) -> None:
        (block,) = self.place.data_dir.rglob("ROOMS/msgs/1.blk")
        os.truncate(block, block.stat().st_size // 2 + 9)
        block.with_name("index.db").unlink(missing_ok=True)


@pytest.fixture
async def server(data_dir: Path) -> AsyncIterator[Server]:
    async with Server(data_dir) as server:
        await server.start()
        await server.place.found()
        yield server


async def send(room: Room, letters: str) -> list[Position]:
    return [await room.send(letter) for letter in letters]


async def read(room: Room, since: Position) -> tuple[str, int]:
    """Return the letters after `since`, and the number of data losses that were reported."""
    reports: list[RejectedFrame] = []
    letters = [message.text async for message in room.messages(since, follow=False, on_rejected=reports.append)]
    assert all(isinstance(report.error, FrameMissingError) for report in reports)
    return "".join(letters), sum(report.sender is None for report in reports)


async def test_readers_continue_after_a_restore(server: Server, tmp_path: Path) -> None:
    async with server.place.enter("ada") as ada, tail(room := await ada.create_room("ops")) as follower:
        old = await send(room, "ab")
        await ada.backup(tmp_path / "backup")
        old += await send(room, "cd")
        await follower.until(4)
        await server.restore(tmp_path / "backup")
        new = await send(room, "xyz")
        assert await follower.until(7) == list("abcdxyz")
        assert follower.positions == old + new == sorted(old + new)
        assert [type(report.error) for report in follower.refused] == [FrameMissingError]
        assert [await read(room, since) for since in old] == [("bxyz", 1), *[("xyz", 1)] * 3]
        assert await read(room, new[0]) == ("yz", 0)
    person = Person(tmp_path / "home", server.place.url)
    keep_identity(identity("ada"), person.identity)
    result = await asyncio.to_thread(person.run, "--json", "tail", "ops", "--since", "4.0", "--no-follow")
    assert [line["position"] for line in result.json] == [str(position) for position in new]
    assert "restored from a backup" in result.err


async def test_positions_survive_repeated_restores(server: Server, tmp_path: Path) -> None:
    async with server.place.enter("ada") as ada:
        room = await ada.create_room("ops")
        await ada.backup(tmp_path / "empty")
        await server.restore(tmp_path / "empty")
        lost = await send(room, "ab")
        await server.restore(tmp_path / "empty")
        kept = await send(room, "cd")
        assert await read(room, lost[-1]) == ("cd", 1)
        await ada.backup(tmp_path / "second")
        await server.restore(tmp_path / "second")
        await send(room, "e")
        assert await read(room, kept[0]) == ("de", 1)


async def test_readers_continue_after_a_truncated_store(server: Server, tmp_path: Path) -> None:
    async with server.place.enter("ada") as ada:
        room = await ada.create_room("ops")
        old = await send(room, "abcd")
        await server.aclose()
        server.truncate()
        await server.start()
        new = await send(room, "xyz")
        await server.aclose()
        await server.start()
        assert await read(room, old[-1]) == ("xyz", 1)
        assert await read(room, new[0]) == ("yz", 0)
        with pytest.raises(DataDamagedError, match="messages are lost"):
            await ada.backup(tmp_path / "backup")


@pytest.mark.slow
async def test_a_store_is_truncated_while_in_use(server: Server, tmp_path: Path) -> None:
    async with server.place.enter("ada") as ada, tail(room := await ada.create_room("ops")) as follower:
        old = await send(room, "abcd")
        await follower.until(4)
        await asyncio.sleep(22)  # nats-server caches a block for up to twice 10 s
        server.truncate()
        with pytest.raises((DataDamagedError, BrokerUnavailableError)):
            await ada.backup(tmp_path / "backup")
        await send(room, "xyz")
        assert await follower.until(7) == list("abcdxyz")
        assert await read(room, old[-1]) == ("xyz", 1)
