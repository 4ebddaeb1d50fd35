"""Correctness with many rooms, members and connections. Speed is measured in bench/."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from bench.rows.revocation import REVOCATIONS, busy_bus, large_room, measure_disconnect

from tests.support.many_rooms import ManyRooms, login_error, many_rooms, measure_login
from tests.support.people import tail
from unibus import connect
from unibus.errors import ConstraintError
from unibus.model.bodies import MOST_MEMBERS

CARRIED = 500
SEVERAL = 250  # more than the client puts in one NATS login


@pytest.fixture(params=[1_000, pytest.param(10_000, marks=pytest.mark.large)])
async def member(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[ManyRooms]:
    """A user who is in `request.param` rooms."""
    async with many_rooms(tmp_path, request.param) as setup:
        yield setup


@pytest.mark.timeout(120)
async def test_a_member_of_very_many_rooms_uses_any_of_them(member: ManyRooms) -> None:
    async with connect(member.url, member.owner) as bus:
        for number in (0, len(member.rooms) // 2, -1):
            room = await bus.room(member.rooms[number])
            await room.send(room.id)
            async with tail(room) as reading:
                assert await reading.until(1) == [room.id]


@pytest.mark.large
@pytest.mark.timeout(120)
async def test_one_connection_writes_into_more_rooms_than_it_carries(tmp_path: Path) -> None:
    async with many_rooms(tmp_path, SEVERAL) as setup, connect(setup.url, setup.owner) as bus:
        rooms = [await bus.room(room) for room in setup.rooms]
        positions = [await room.send(room.id) for room in rooms]
        assert positions == sorted(set(positions))
        async with tail(rooms[0]) as reading:
            assert await reading.until(1) == [rooms[0].id]


async def test_rooms_that_are_written_into_at_once_take_turns(tmp_path: Path) -> None:
    async with many_rooms(tmp_path, SEVERAL) as setup, connect(setup.url, setup.owner) as bus:
        rooms = [await bus.room(room) for room in setup.rooms]
        positions = await asyncio.gather(*(room.send(room.id) for room in rooms))
        assert len(set(positions)) == SEVERAL


@pytest.mark.timeout(120)
async def test_a_connection_costs_what_it_carries_and_the_limit_is_refused(member: ManyRooms, tmp_path: Path) -> None:
    for begin in range(0, CARRIED, 50):  # warm the cache: loading all rooms in one login would time out
        assert await login_error(member, member.rooms[begin : begin + 50]) == ""
    one, most = await measure_login(member, 1), await measure_login(member, CARRIED)
    assert one.connect < 1_024, "CONNECT must not grow with the number of rooms that the user is in"
    assert most.connect < 16_384
    assert one.token < 4_096
    assert most.token < 2**20 / 2, "nats-server rejects payloads above 1 MiB"
    assert "Authorization Violation" in await login_error(member, member.rooms[: CARRIED + 1])
    # Stock clients request no rooms. Adding their user to many rooms must not lock them out.
    assert await login_error(member, None) == ""
    refused = [line for line in (tmp_path / "daemon.log").read_text().splitlines() if "login rejected" in line]
    assert ['"code": "limit-reached"' in line for line in refused] == [True]


@pytest.mark.parametrize("way", REVOCATIONS)
async def test_who_loses_a_right_is_cut_at_once_whoever_else_is_there(tmp_path: Path, way: str) -> None:
    async with busy_bus(tmp_path, others=50, victims=2) as setup:
        assert len(setup.victims) == 2
        for victim in setup.victims:
            async with asyncio.timeout(30):
                await measure_disconnect(setup, *victim, REVOCATIONS[way])  # returns once the victim is disconnected


@pytest.mark.large
@pytest.mark.timeout(180)
async def test_a_full_room_takes_nobody_until_somebody_is_removed(tmp_path: Path) -> None:
    async with large_room(tmp_path / "busy_bus", MOST_MEMBERS + 1, MOST_MEMBERS) as (room, users):
        outside = users[-1].user
        with pytest.raises(ConstraintError, match="remove a member first"):
            await room.add(outside)
        await room.remove("user-0")
        await room.add(outside)
        await room.rotate()
        assert (len(room.members), room.state.epoch.number) == (MOST_MEMBERS, 3)
