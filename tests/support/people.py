"""Create a bus, connect to it as a test user, and read rooms in the background."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

from tests.support.builders import identity
from tests.support.directories import contents
from unibus import Client, Message, Room, connect
from unibus.client.identities.bootstrap import create_bus
from unibus.client.messages import Position, RejectedFrame
from unibus.client.room import Since

WAIT = 30.0  # seconds


@dataclass(frozen=True)
class Place:
    """The URL and data directory of a node, in this process or another."""

    url: str
    data_dir: Path

    @property
    def token(self) -> str:
        """The bootstrap token."""
        return (self.data_dir / "bootstrap-token").read_text().strip()

    async def found(self, *others: str) -> str:
        """Create the bus with ada as admin and `others` as users, and return its ID."""
        bus = await create_bus(self.url, identity("ada"), self.token, "ada")
        if others:
            async with self.enter("ada") as ada:
                for name in others:
                    await ada.add_user(name, identity(name).card())
        return bus

    @asynccontextmanager
    async def enter(self, name: str, state: Path | None = None) -> AsyncIterator[Client]:
        async with connect(self.url, identity(name), state=state) as bus:
            yield bus

    def bytes_on_disk(self) -> bytes:
        """Return the concatenated contents of the data directory."""
        return b"\0".join(contents(self.data_dir).values())


class Tail:
    """Reads a room in the background, collecting `messages` and `rejected` frames."""

    def __init__(self, room: Room, since: Since = "start") -> None:
        self.got: list[Message] = []
        self.refused: list[RejectedFrame] = []
        self._more = asyncio.Event()
        self._task = asyncio.create_task(self._read(room, since), name="tail")

    async def _read(self, room: Room, since: Since) -> None:
        try:
            async for message in room.messages(since, on_rejected=self.refused.append):
                self.got.append(message)
                self._more.set()
        finally:
            self._more.set()

    @property
    def texts(self) -> list[str]:
        return [message.text for message in self.got]

    @property
    def positions(self) -> list[Position]:
        return [message.position for message in self.got]

    async def until(self, count: int) -> list[str]:
        """Wait for at least `count` messages and return their texts. Re-raises the error if reading fails first."""
        async with asyncio.timeout(WAIT):
            while len(self.got) < count:
                self._more.clear()
                if self._task.done():
                    await self._task
                await self._more.wait()
        return self.texts

    async def end(self) -> BaseException | None:
        """Wait until reading stops and return the exception that stopped it."""
        async with asyncio.timeout(WAIT):
            await asyncio.wait([self._task])
        return self._task.exception()

    async def close(self) -> None:
        """Stop reading."""
        self._task.cancel()
        await asyncio.gather(self._task, return_exceptions=True)


@asynccontextmanager
async def tail(room: Room, since: Since = "start") -> AsyncIterator[Tail]:
    """Read `room` in the background for the duration of the block."""
    reading = Tail(room, since)
    try:
        yield reading
    finally:
        await reading.close()
