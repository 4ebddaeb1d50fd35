"""Readers detect frames that a malicious server omits, reorders or moves, without false alarms on an honest one."""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.support.injecting import inject_frame
from tests.support.internals import new_sealer
from tests.support.people import WAIT, Place, Tail, tail
from unibus import Client, Room
from unibus.client.messages import Position
from unibus.errors import FrameInvalidError, FrameMissingError, FrameReorderedError, FrameReplayedError, UnibusError
from unibus.model.subjects import STREAM
from unibus.server.daemon.node import Node

Named = list[tuple[int, type[UnibusError]]]


@dataclass
class Lie:
    """A room shared by ada and bob, with direct access to the stream."""

    node: Node
    place: Place
    ada: Client
    bob: Client
    room: Room

    async def delete(self, position: Position) -> None:
        core = await self.node.bus.core_dial()
        try:
            asked = json.dumps({"seq": position.sequence}).encode()
            answer = json.loads((await core.request(f"$JS.API.STREAM.MSG.DELETE.{STREAM}", asked)).data)
            assert answer["success"]
        finally:
            await core.close()

    async def seal(self, count: int) -> list[bytes]:
        """Seal `count` frames (m0, m1, ...) in one session without sending them."""
        seal = await new_sealer(self.ada, self.room).ready(False)
        return [seal([f"m{number}".encode()]) for number in range(count)]

    async def store(self, frame: bytes, by: Client | None = None, room: Room | None = None) -> int:
        """Inject a frame, by default as ada, and return its sequence."""
        by, room = by or self.ada, room or self.room
        return await inject_frame(self.node, room.id, by.user, frame)

    async def bob_reads(self, texts: list[str], named: Named, room: str = "ops") -> None:
        """Assert that bob gets exactly these messages and rejections."""
        end = "the end"
        await (await self.ada.room(room)).send(end)
        async with tail(await self.bob.room(room)) as reading:
            assert await reading.until(len(texts) + 1) == [*texts, end]
        assert names(reading) == named
        assert {refusal.sender for refusal in reading.refused} <= {self.ada.user, self.bob.user}


def names(reading: Tail) -> Named:
    return [(refusal.sequence, type(refusal.error)) for refusal in reading.refused]


@pytest.fixture
async def lie(node: tuple[Node, Place]) -> AsyncIterator[Lie]:
    running, place = node
    await place.found("bob", "cyd")
    async with AsyncExitStack() as stack:
        await stack.enter_async_context(asyncio.timeout(WAIT))
        ada, bob = [await stack.enter_async_context(place.enter(name)) for name in ("ada", "bob")]
        room = await ada.create_room("ops")
        await room.add("bob")
        yield Lie(running, place, ada, bob, room)


@pytest.mark.parametrize(("gone", "found_at"), [({0}, 1), ({1}, 2), ({1, 2}, 3), ({0, 1, 2, 3}, 4)], ids=str)
async def test_a_frame_that_is_left_out_is_missing(lie: Lie, gone: set[int], found_at: int) -> None:
    sent = [await lie.room.send(f"m{number}") for number in range(5)]
    for number in gone:
        await lie.delete(sent[number])
    left = [f"m{number}" for number in range(5) if number not in gone]
    await lie.bob_reads(left, [(sent[found_at].sequence, FrameMissingError)])


async def test_a_reader_who_is_there_notices_it_too(lie: Lie) -> None:
    async with tail(await lie.bob.room("ops"), "now") as reading:
        while not reading.got:  # only a received message proves that the consumer exists
            await lie.room.send("are you there?")
        frames = await lie.seal(4)
        await lie.store(frames[0])
        number = await lie.store(frames[2])
        await lie.store(frames[3])
        while reading.texts[-1] != "m3":
            await reading.until(len(reading.got) + 1)
    assert names(reading) == [(number, FrameMissingError)]


async def test_what_is_left_out_between_two_runs_is_missing(lie: Lie, tmp_path: Path) -> None:
    state = tmp_path / "state.json"
    await lie.room.send("m0")
    async with lie.place.enter("bob", state) as bob, tail(await bob.room("ops")) as first:
        await first.until(1)
    lost, kept = [await lie.room.send(text) for text in ("m1", "m2")]
    await lie.delete(lost)
    async with (
        lie.place.enter("bob", state) as bob,
        tail(await bob.room("ops"), first.positions[-1]) as second,
    ):
        assert await second.until(1) == ["m2"]
    assert names(second) == [(kept.sequence, FrameMissingError)]


async def test_frames_in_another_order_are_refused(lie: Lie) -> None:
    frames = await lie.seal(3)
    last, first, middle = [await lie.store(frames[place]) for place in (2, 0, 1)]
    await lie.bob_reads(
        ["m2"], [(last, FrameMissingError), (first, FrameReorderedError), (middle, FrameReorderedError)]
    )


async def test_a_frame_that_is_shown_again_is_refused(lie: Lie) -> None:
    (frame,) = await lie.seal(1)
    await lie.store(frame)
    again = await lie.store(frame)
    await lie.bob_reads(["m0"], [(again, FrameReplayedError)])


async def test_a_frame_that_is_moved_to_another_room_is_refused(lie: Lie) -> None:
    plans = await lie.ada.create_room("plans")
    await plans.add("bob")
    (frame,) = await lie.seal(1)
    moved = await lie.store(frame, room=plans)
    await lie.bob_reads([], [(moved, FrameInvalidError)], "plans")


async def test_a_frame_that_is_moved_to_another_sender_is_refused(lie: Lie) -> None:
    frames = await lie.seal(3)
    await lie.store(frames[0])
    moved = await lie.store(frames[1], by=lie.bob)
    after = await lie.store(frames[2])
    await lie.bob_reads(["m0", "m2"], [(moved, FrameInvalidError), (after, FrameMissingError)])


async def test_what_the_room_no_longer_keeps_is_not_missing(lie: Lie, tmp_path: Path) -> None:
    state = tmp_path / "state.json"
    sent = [await lie.room.send(f"m{number} {'.' * 20_000}") for number in range(3)]
    async with lie.place.enter("bob", state) as bob, tail(await bob.room("ops")) as first:
        await first.until(3)
    for number in range(3, 10):
        await lie.room.send(f"m{number} {'.' * 20_000}")
    await lie.room.set_retention(max_age=None, max_bytes=2**16)
    await lie.room.set_retention(max_age=None, max_bytes=None)
    for since in ("start", sent[2]):
        async with lie.place.enter("bob", state) as bob, tail(await bob.room("ops"), since) as second:
            assert [text[:2] for text in await second.until(3)] == ["m7", "m8", "m9"]
        assert names(second) == []


async def test_who_joins_later_misses_nothing_of_what_they_may_read(lie: Lie) -> None:
    room = await lie.ada.create_room("later", "since-join")
    for number in range(3):
        await room.send(f"m{number}")
    await room.add("bob")
    await room.send("m3")
    await lie.bob_reads(["m3"], [], "later")


async def test_who_begins_in_the_middle_misses_nothing(lie: Lie) -> None:
    sent = [await lie.room.send(f"m{number}") for number in range(4)]
    for number, position in enumerate(sent[:-1]):
        async with tail(await lie.bob.room("ops"), position) as reading:
            assert await reading.until(3 - number) == [f"m{later}" for later in range(number + 1, 4)]
        assert names(reading) == []


async def test_two_programs_of_one_sender_do_not_disturb_each_other(lie: Lie) -> None:
    async with lie.place.enter("ada") as other:
        theirs = await other.room("ops")
        for number in range(4):
            await asyncio.gather(lie.room.send(f"one {number}"), theirs.send(f"two {number}"))
    async with tail(await lie.bob.room("ops")) as reading:
        assert len(await reading.until(8)) == 8
    assert names(reading) == []
