"""Resume reading from a saved position, between frames or inside one."""

import asyncio
from pathlib import Path

import pytest
import pytest_asyncio

from tests.support.clients import TIMEOUT, BusEndpoint, tail
from tests.support.internals import context_of, state_of
from unibus.client.messages import Position

pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest_asyncio.fixture(loop_scope="module")
async def conversation(shared_bus: BusEndpoint, room_name: str) -> tuple[BusEndpoint, list[Position]]:
    """A room with six messages, three of them in one frame, and their positions."""
    async with asyncio.timeout(TIMEOUT), shared_bus.connect_as("ada") as ada:
        room = await ada.create_room(room_name)
        await room.add("bob")
        positions: list[Position] = [await room.send("0"), await room.send("1")]
        futures = [room.send_nowait(str(number)) for number in (2, 3, 4)]
        positions += [await future for future in futures]
        positions.append(await room.send("5"))
    return shared_bus, positions


async def test_queued_messages_share_a_frame(conversation: tuple[BusEndpoint, list[Position]]) -> None:
    _, positions = conversation
    first = positions[0].sequence
    shared_frame = [Position(first + 2, offset) for offset in range(3)]
    assert positions == [Position(first, 0), Position(first + 1, 0), *shared_frame, Position(first + 3, 0)]


@pytest.mark.parametrize("last_index", range(6))
async def test_resumes_after_any_message(
    conversation: tuple[BusEndpoint, list[Position]], room_name: str, last_index: int
) -> None:
    endpoint, positions = conversation
    async with asyncio.timeout(TIMEOUT), endpoint.connect_as("bob") as bob:
        async with tail(await bob.room(room_name)) as first:
            assert (await first.wait_for(last_index + 1))[: last_index + 1] == [
                str(number) for number in range(last_index + 1)
            ]
            last = first.positions[last_index]
        assert last == positions[last_index]
    async with asyncio.timeout(TIMEOUT), endpoint.connect_as("bob") as bob, endpoint.connect_as("ada") as ada:
        async with tail(await bob.room(room_name), Position.parse(str(last))) as second:
            await (await ada.room(room_name)).send("6")
            assert await second.wait_for(6 - last_index) == [str(number) for number in range(last_index + 1, 7)]
        assert second.rejected == []


async def test_now_skips_existing_messages(conversation: tuple[BusEndpoint, list[Position]], room_name: str) -> None:
    endpoint, _ = conversation
    async with asyncio.timeout(TIMEOUT), endpoint.connect_as("bob") as bob, endpoint.connect_as("ada") as ada:
        room, bob_room = await ada.room(room_name), await bob.room(room_name)
        async with tail(bob_room, "now") as reader, tail(bob_room) as full_reader:
            await full_reader.wait_for(6)
            while not reader.messages:  # only a received message proves that the consumer exists
                await room.send("6")
                await asyncio.sleep(0)
            assert set(reader.texts) == {"6"}


async def test_a_position_beyond_the_end_skips_nothing(
    conversation: tuple[BusEndpoint, list[Position]], room_name: str
) -> None:
    endpoint, positions = conversation
    async with asyncio.timeout(TIMEOUT), endpoint.connect_as("bob") as bob, endpoint.connect_as("ada") as ada:
        room, beyond = await ada.room(room_name), Position(positions[-1].sequence, 999)
        async with tail(await bob.room(room_name), beyond) as reader:
            await room.send("6")
            assert await reader.wait_for(1) == ["6"]


async def test_readers_of_one_client_are_independent(
    conversation: tuple[BusEndpoint, list[Position]], room_name: str
) -> None:
    endpoint, _ = conversation
    async with asyncio.timeout(TIMEOUT), endpoint.connect_as("bob") as bob:
        room = await bob.room(room_name)
        async with tail(room) as first, tail(room) as second:
            assert await first.wait_for(6) == await second.wait_for(6) == list("012345")


async def test_closed_readers_leak_no_subscriptions(
    conversation: tuple[BusEndpoint, list[Position]],
    room_name: str,
) -> None:
    endpoint, _ = conversation
    async with asyncio.timeout(TIMEOUT), endpoint.connect_as("bob") as bob:
        room = await bob.room(room_name)
        connection = await context_of(bob).connections.acquire()
        for _ in range(20):
            async with tail(room) as reader:
                await reader.wait_for(6)
        assert len(connection.nats._subs) <= 3  # noqa: SLF001 - nats-py has no public subscription count


async def test_reconnects_with_a_state_file(
    conversation: tuple[BusEndpoint, list[Position]], room_name: str, tmp_path: Path
) -> None:
    endpoint, _ = conversation
    state = tmp_path / "state.json"
    states = []
    for _ in range(2):
        async with asyncio.timeout(TIMEOUT), endpoint.connect_as("bob", state) as bob:
            states.append((bob.id, state_of(await bob.room(room_name)).head))
    assert states[0] == states[1]
