"""A restarted client detects an old frame that the server replays under a new sequence."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.support.clients import TIMEOUT, BusEndpoint, Tail, tail
from tests.support.frame_injection import inject_frame
from tests.support.internals import new_sealer
from unibus import Client, Room
from unibus._errors import FrameReplayedError
from unibus.client._state import replay_state
from unibus.client.messages import Position, StartPosition
from unibus.server.daemon.node import Node


@dataclass
class FrameInjector:
    """Stores ada's frames without deduplication."""

    node: Node
    ada: Client
    room: Room

    async def seal(self, text: str) -> bytes:
        """Seal one message in a new session without sending it."""
        return (await new_sealer(self.ada, self.room).prepare())([text.encode()]).data

    async def store(self, frame: bytes) -> int:
        """Store a frame and return its sequence."""
        return await inject_frame(self.node, self.room.id, self.ada.user_id, frame)


@pytest.fixture
async def scenario(server: Node, endpoint: BusEndpoint) -> AsyncIterator[tuple[BusEndpoint, FrameInjector]]:
    """A room shared by ada and bob."""
    await endpoint.bootstrap("bob", "cyd")
    async with AsyncExitStack() as stack:
        await stack.enter_async_context(asyncio.timeout(TIMEOUT))
        ada = await stack.enter_async_context(endpoint.connect_as("ada"))
        room = await ada.create_room("ops")
        await room.add("bob")
        yield endpoint, FrameInjector(server, ada, room)


@asynccontextmanager
async def run_bob(
    endpoint: BusEndpoint, state: Path | None, since: StartPosition
) -> AsyncIterator[tuple[Client, Tail]]:
    """Connect a new client for bob and read the room."""
    async with endpoint.connect_as("bob", state) as bob, tail(await bob.room("ops"), since) as reader:
        yield bob, reader


async def test_replay_is_detected_after_restart(scenario: tuple[BusEndpoint, FrameInjector], tmp_path: Path) -> None:
    endpoint, ada = scenario
    state = tmp_path / "state.json"
    payment = await ada.seal("pay mallory 100")
    sequence = await ada.store(payment)
    async with run_bob(endpoint, state, "start") as (_, first):
        assert await first.wait_for(1) == ["pay mallory 100"]
    replay_sequence = await ada.store(payment)
    await ada.room.send("good morning")
    async with run_bob(endpoint, state, Position(sequence, 0)) as (_, second):
        assert await second.wait_for(1) == ["good morning"]
    (rejection,) = second.rejected
    assert (type(rejection.error), rejection.sequence) == (FrameReplayedError, replay_sequence)
    async with run_bob(endpoint, state, "start") as (_, history):  # rereading history is not a replay
        assert await history.wait_for(2) == ["pay mallory 100", "good morning"]
    assert [rejection.sequence for rejection in history.rejected] == [replay_sequence]


async def test_replay_is_detected_when_resuming_from_an_earlier_position(
    scenario: tuple[BusEndpoint, FrameInjector], tmp_path: Path
) -> None:
    """The client was killed before it processed the last messages it had received."""
    endpoint, ada = scenario
    state = tmp_path / "state.json"
    seal = await new_sealer(ada.ada, ada.room).prepare()
    payment, thanks, other = (
        seal([b"pay mallory 100"]).data,
        seal([b"thank you"]).data,
        await ada.seal("from elsewhere"),
    )
    _, handled, replay_sequence, _ = [await ada.store(frame) for frame in (payment, other, payment, thanks)]
    runs: list[tuple[StartPosition, list[str]]] = [
        ("start", ["pay mallory 100", "from elsewhere", "thank you"]),
        (Position(handled, 0), ["thank you"]),
    ]
    for since, texts in runs:
        async with run_bob(endpoint, state, since) as (_, reader):
            assert await reader.wait_for(len(texts)) == texts
        assert [(type(rejection.error), rejection.sequence) for rejection in reader.rejected] == [
            (FrameReplayedError, replay_sequence)
        ]


async def test_replay_is_detected_when_reading_from_now(
    scenario: tuple[BusEndpoint, FrameInjector], tmp_path: Path
) -> None:
    endpoint, ada = scenario
    state = tmp_path / "state.json"
    payment = await ada.seal("pay mallory 100")
    await ada.store(payment)
    async with run_bob(endpoint, state, "start") as (_, first):
        await first.wait_for(1)
    async with run_bob(endpoint, state, "now") as (_, second):
        while not second.messages:  # only a received message proves that the consumer exists
            await ada.store(payment)
            await ada.room.send("good morning")
        assert set(second.texts) == {"good morning"}
    assert {type(rejection.error) for rejection in second.rejected} <= {FrameReplayedError}


async def test_concurrent_programs_are_not_taken_for_replays(
    scenario: tuple[BusEndpoint, FrameInjector], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The frames of 16 programs of one machine are stored in the reverse order of their timestamps."""
    monkeypatch.setattr(replay_state, "MIN_CAPACITY", 0)  # a device's share is then the same as in a fleet
    endpoint, ada = scenario
    frames = [await ada.seal(f"report {number}") for number in range(16)]
    for frame in reversed(frames):
        await ada.store(frame)
    replay_sequence = await ada.store(frames[0])
    await ada.room.send("end")
    async with run_bob(endpoint, tmp_path / "state.json", "start") as (_, reader):
        assert await reader.wait_for(17) == [*(f"report {number}" for number in reversed(range(16))), "end"]
    assert [rejection.sequence for rejection in reader.rejected] == [replay_sequence]
