"""Readers detect frames that a malicious server omits, reorders or moves, without false alarms on an honest one."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from dataclasses import dataclass
from pathlib import Path

import pytest
import pytest_asyncio

from tests.support.bus import RunningBus
from tests.support.clients import TIMEOUT, BusEndpoint, Tail, tail
from tests.support.frame_injection import inject_frame, withhold_frame
from tests.support.internals import new_sealer
from unibus import Client, Room
from unibus._errors import FrameInvalidError, FrameReorderedError, FrameReplayedError, FramesExpiredError
from unibus.client.messages import Position
from unibus.errors import FrameMissingError, UnibusError
from unibus.server.daemon.node import Node

pytestmark = pytest.mark.asyncio(loop_scope="module")

Rejections = list[tuple[int, type[UnibusError]]]


@dataclass
class Scenario:
    """A room shared by ada and bob, with direct access to the stream."""

    node: Node
    endpoint: BusEndpoint
    ada: Client
    bob: Client
    room: Room

    async def delete(self, position: Position) -> None:
        await withhold_frame(self.node, position.sequence)

    async def seal(self, count: int) -> list[bytes]:
        """Seal `count` frames (m0, m1, ...) in one session without sending them."""
        seal = await new_sealer(self.ada, self.room).prepare()
        return [seal([f"m{number}".encode()]).data for number in range(count)]

    async def store(self, frame: bytes, by: Client | None = None, room: Room | None = None) -> int:
        """Inject a frame, by default as ada, and return its sequence."""
        by, room = by or self.ada, room or self.room
        return await inject_frame(self.node, room.id, by.user_id, frame)

    async def assert_bob_reads(self, texts: list[str], expected_rejections: Rejections, room: str = "") -> None:
        """Assert that bob gets exactly these messages and rejections, by default in the scenario's room."""
        room = room or self.room.name
        end = "the end"
        await (await self.ada.room(room)).send(end)
        async with tail(await self.bob.room(room)) as reader:
            assert await reader.wait_for(len(texts) + 1) == [*texts, end]
        assert rejections(reader) == expected_rejections
        assert {rejection.sender_id for rejection in reader.rejected} <= {self.ada.user_id, self.bob.user_id}


def rejections(reader: Tail) -> Rejections:
    return [(rejection.sequence, type(rejection.error)) for rejection in reader.rejected]


@pytest_asyncio.fixture(loop_scope="module")
async def scenario(shared_bus: RunningBus, room_name: str) -> AsyncIterator[Scenario]:
    async with AsyncExitStack() as stack:
        await stack.enter_async_context(asyncio.timeout(TIMEOUT))
        ada, bob = [await stack.enter_async_context(shared_bus.connect_as(name)) for name in ("ada", "bob")]
        room = await ada.create_room(room_name)
        await room.add("bob")
        yield Scenario(shared_bus.node, shared_bus, ada, bob, room)


@pytest.mark.parametrize(("deleted", "detected_at"), [({0}, 1), ({1}, 2), ({1, 2}, 3), ({0, 1, 2, 3}, 4)], ids=str)
async def test_deleted_frames_are_reported(scenario: Scenario, deleted: set[int], detected_at: int) -> None:
    positions = [await scenario.room.send(f"m{number}") for number in range(5)]
    for number in deleted:
        await scenario.delete(positions[number])
    remaining = [f"m{number}" for number in range(5) if number not in deleted]
    await scenario.assert_bob_reads(remaining, [(positions[detected_at].sequence, FrameMissingError)])


async def test_live_reader_reports_a_gap(scenario: Scenario) -> None:
    async with tail(await scenario.bob.room(scenario.room.name), "now") as reader:
        while not reader.messages:  # only a received message proves that the consumer exists
            await scenario.room.send("are you there?")
        frames = await scenario.seal(4)
        await scenario.store(frames[0])
        number = await scenario.store(frames[2])
        await scenario.store(frames[3])
        while reader.texts[-1] != "m3":
            await reader.wait_for(len(reader.messages) + 1)
    assert rejections(reader) == [(number, FrameMissingError)]


async def test_gap_between_client_runs_is_reported(scenario: Scenario, tmp_path: Path) -> None:
    state = tmp_path / "state.json"
    await scenario.room.send("m0")
    async with scenario.endpoint.connect_as("bob", state) as bob, tail(await bob.room(scenario.room.name)) as first:
        await first.wait_for(1)
    lost, surviving = [await scenario.room.send(text) for text in ("m1", "m2")]
    await scenario.delete(lost)
    async with (
        scenario.endpoint.connect_as("bob", state) as bob,
        tail(await bob.room(scenario.room.name), first.positions[-1]) as second,
    ):
        assert await second.wait_for(1) == ["m2"]
    assert rejections(second) == [(surviving.sequence, FrameMissingError)]


async def test_reordered_frames_are_rejected(scenario: Scenario) -> None:
    frames = await scenario.seal(3)
    last, first, middle = [await scenario.store(frames[index]) for index in (2, 0, 1)]
    await scenario.assert_bob_reads(
        ["m2"], [(last, FrameMissingError), (first, FrameReorderedError), (middle, FrameReorderedError)]
    )


async def test_replayed_frame_is_rejected(scenario: Scenario) -> None:
    (frame,) = await scenario.seal(1)
    await scenario.store(frame)
    replay_sequence = await scenario.store(frame)
    await scenario.assert_bob_reads(["m0"], [(replay_sequence, FrameReplayedError)])


async def test_frame_moved_to_another_room_is_rejected(scenario: Scenario) -> None:
    plans = await scenario.ada.create_room("plans")
    await plans.add("bob")
    (frame,) = await scenario.seal(1)
    moved_sequence = await scenario.store(frame, room=plans)
    await scenario.assert_bob_reads([], [(moved_sequence, FrameInvalidError)], "plans")


async def test_frame_moved_to_another_sender_is_rejected(scenario: Scenario) -> None:
    frames = await scenario.seal(3)
    await scenario.store(frames[0])
    moved_sequence = await scenario.store(frames[1], by=scenario.bob)
    after = await scenario.store(frames[2])
    await scenario.assert_bob_reads(["m0", "m2"], [(moved_sequence, FrameInvalidError), (after, FrameMissingError)])


async def test_retention_is_not_reported_as_a_gap(scenario: Scenario, tmp_path: Path) -> None:
    state = tmp_path / "state.json"
    positions = [await scenario.room.send(f"m{number} {'.' * 20_000}") for number in range(3)]
    async with scenario.endpoint.connect_as("bob", state) as bob, tail(await bob.room(scenario.room.name)) as first:
        await first.wait_for(3)
    for number in range(3, 10):
        await scenario.room.send(f"m{number} {'.' * 20_000}")
    await scenario.room.set_retention(max_age=None, max_bytes=2**16)
    await scenario.room.set_retention(max_age=None, max_bytes=None)
    for since, reports in {"start": [], positions[2]: [FramesExpiredError]}.items():
        async with (
            scenario.endpoint.connect_as("bob", state) as bob,
            tail(await bob.room(scenario.room.name), since) as second,
        ):
            assert [text[:2] for text in await second.wait_for(3)] == ["m7", "m8", "m9"]
        assert [error for _, error in rejections(second)] == reports


async def test_late_joiner_sees_no_gap(scenario: Scenario) -> None:
    room = await scenario.ada.create_room("later", "since-join")
    for number in range(3):
        await room.send(f"m{number}")
    await room.add("bob")
    await room.send("m3")
    await scenario.assert_bob_reads(["m3"], [], "later")


async def test_starting_mid_stream_is_not_a_gap(scenario: Scenario) -> None:
    positions = [await scenario.room.send(f"m{number}") for number in range(4)]
    for number, position in enumerate(positions[:-1]):
        async with tail(await scenario.bob.room(scenario.room.name), position) as reader:
            assert await reader.wait_for(3 - number) == [f"m{later}" for later in range(number + 1, 4)]
        assert rejections(reader) == []


async def test_two_clients_of_one_sender_cause_no_gap(scenario: Scenario) -> None:
    async with scenario.endpoint.connect_as("ada") as other:
        other_room = await other.room(scenario.room.name)
        for number in range(4):
            await asyncio.gather(scenario.room.send(f"one {number}"), other_room.send(f"two {number}"))
    async with tail(await scenario.bob.room(scenario.room.name)) as reader:
        assert len(await reader.wait_for(8)) == 8
    assert rejections(reader) == []
