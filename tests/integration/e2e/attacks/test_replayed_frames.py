"""A restarted client detects an old frame that the server replays under a new sequence."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.support.injecting import inject_frame
from tests.support.internals import new_sealer
from tests.support.people import WAIT, Place, Tail, tail
from unibus import Client, Room
from unibus.client.messages import Position
from unibus.client.room import Since
from unibus.errors import FrameReplayedError
from unibus.server.daemon.node import Node


@dataclass
class Stored:
    """Stores ada's frames without deduplication."""

    node: Node
    ada: Client
    room: Room

    async def seal(self, text: str) -> bytes:
        """Seal one message in a new session without sending it."""
        return (await new_sealer(self.ada, self.room).ready(False))([text.encode()])

    async def store(self, frame: bytes) -> int:
        """Store a frame and return its sequence."""
        return await inject_frame(self.node, self.room.id, self.ada.user, frame)


@pytest.fixture
async def stored(node: tuple[Node, Place]) -> AsyncIterator[tuple[Place, Stored]]:
    """A room shared by ada and bob."""
    running, place = node
    await place.found("bob", "cyd")
    async with AsyncExitStack() as stack:
        await stack.enter_async_context(asyncio.timeout(WAIT))
        ada = await stack.enter_async_context(place.enter("ada"))
        room = await ada.create_room("ops")
        await room.add("bob")
        yield place, Stored(running, ada, room)


@asynccontextmanager
async def run_of_bob(place: Place, state: Path | None, since: Since) -> AsyncIterator[tuple[Client, Tail]]:
    """Connect a new client for bob and read the room."""
    async with place.enter("bob", state) as bob, tail(await bob.room("ops"), since) as reading:
        yield bob, reading


async def test_an_old_frame_is_not_new_to_a_client_that_was_started_again(
    stored: tuple[Place, Stored], tmp_path: Path
) -> None:
    place, ada = stored
    state = tmp_path / "state.json"
    pay = await ada.seal("pay mallory 100")
    number = await ada.store(pay)
    async with run_of_bob(place, state, "start") as (_, first):
        assert await first.until(1) == ["pay mallory 100"]
    shown_again = await ada.store(pay)
    await ada.room.send("good morning")
    async with run_of_bob(place, state, Position(number, 0)) as (_, second):
        assert await second.until(1) == ["good morning"]
    (refusal,) = second.refused
    assert (type(refusal.error), refusal.sequence) == (FrameReplayedError, shown_again)
    async with run_of_bob(place, state, "start") as (_, history):  # rereading history is not a replay
        assert await history.until(2) == ["pay mallory 100", "good morning"]
    assert [refusal.sequence for refusal in history.refused] == [shown_again]


async def test_nor_to_one_that_reads_on_from_before_the_end(stored: tuple[Place, Stored], tmp_path: Path) -> None:
    """The client was killed before it processed the last messages it had received."""
    place, ada = stored
    state = tmp_path / "state.json"
    seal = await new_sealer(ada.ada, ada.room).ready(False)
    pay, thanks, other = seal([b"pay mallory 100"]), seal([b"thank you"]), await ada.seal("from elsewhere")
    _, handled, shown_again, _ = [await ada.store(frame) for frame in (pay, other, pay, thanks)]
    runs: list[tuple[Since, list[str]]] = [
        ("start", ["pay mallory 100", "from elsewhere", "thank you"]),
        (Position(handled, 0), ["thank you"]),
    ]
    for since, texts in runs:
        async with run_of_bob(place, state, since) as (_, reading):
            assert await reading.until(len(texts)) == texts
        assert [(type(each.error), each.sequence) for each in reading.refused] == [(FrameReplayedError, shown_again)]


async def test_nor_to_one_that_asks_for_what_is_new(stored: tuple[Place, Stored], tmp_path: Path) -> None:
    place, ada = stored
    state = tmp_path / "state.json"
    pay = await ada.seal("pay mallory 100")
    await ada.store(pay)
    async with run_of_bob(place, state, "start") as (_, first):
        await first.until(1)
    async with run_of_bob(place, state, "now") as (_, second):
        while not second.got:  # only a received message proves that the consumer exists
            await ada.store(pay)
            await ada.room.send("good morning")
        assert set(second.texts) == {"good morning"}
    assert {type(refusal.error) for refusal in second.refused} <= {FrameReplayedError}
