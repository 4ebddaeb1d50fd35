"""Correctness with many rooms, members and connections. Speed is measured in bench/."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from bench.rows.revocation import REVOCATIONS, busy_bus, measure_disconnect

from tests.support.clients import tail
from tests.support.many_rooms import ManyRooms, login_error, many_rooms, measure_login
from unibus import connect

MAX_LOGIN_ROOMS = 500
ROOM_COUNT = 250  # more than the client puts in one NATS login


@pytest.fixture(params=[1_000, pytest.param(10_000, marks=pytest.mark.large)])
async def member(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[ManyRooms]:
    """A user who is in `request.param` rooms."""
    async with many_rooms(tmp_path, request.param) as setup:
        yield setup


@pytest.mark.timeout(120)
@pytest.mark.slow
async def test_member_of_many_rooms_can_use_any(member: ManyRooms) -> None:
    async with connect(member.url, member.owner) as client:
        for number in (0, len(member.rooms) // 2, -1):
            room = await client.room(member.rooms[number])
            await room.send(room.id)
            async with tail(room) as reader:
                assert await reader.wait_for(1) == [room.id]


@pytest.mark.large
@pytest.mark.timeout(120)
async def test_sends_to_more_rooms_than_fit_in_one_login(tmp_path: Path) -> None:
    async with many_rooms(tmp_path, ROOM_COUNT) as setup, connect(setup.url, setup.owner) as client:
        rooms = [await client.room(room) for room in setup.rooms]
        positions = [await room.send(room.id) for room in rooms]
        assert positions == sorted(set(positions))
        async with tail(rooms[0]) as reader:
            assert await reader.wait_for(1) == [rooms[0].id]


@pytest.mark.slow
async def test_concurrent_sends_to_many_rooms(tmp_path: Path) -> None:
    async with many_rooms(tmp_path, ROOM_COUNT) as setup, connect(setup.url, setup.owner) as client:
        rooms = [await client.room(room) for room in setup.rooms]
        positions = await asyncio.gather(*(room.send(room.id) for room in rooms))
        assert len(set(positions)) == ROOM_COUNT


@pytest.mark.timeout(120)
@pytest.mark.slow
async def test_login_size_depends_on_requested_rooms_and_is_limited(member: ManyRooms, tmp_path: Path) -> None:
    # Warm the cache, because loading all rooms in one login would time out. The default set has the lowest ids.
    used = list({*member.rooms[:MAX_LOGIN_ROOMS], *sorted(member.rooms)[:MAX_LOGIN_ROOMS]})
    for start in range(0, len(used), 50):
        assert await login_error(member, used[start : start + 50]) == ""
    smallest, largest = await measure_login(member, 1), await measure_login(member, MAX_LOGIN_ROOMS)
    assert smallest.connect < 1_024, "CONNECT must not grow with the number of rooms that the user is in"
    assert largest.connect < 16_384
    assert smallest.token < 4_096
    assert largest.token < 2**20 / 2, "nats-server rejects payloads above 1 MiB"
    assert "Authorization Violation" in await login_error(member, member.rooms[: MAX_LOGIN_ROOMS + 1])
    # Stock clients request no rooms. Adding their user to many rooms must not lock them out.
    assert await login_error(member, None) == ""
    rejected = [line for line in (tmp_path / "daemon.log").read_text().splitlines() if "login rejected" in line]
    assert ['"code": "limit-reached"' in line for line in rejected] == [True]


@pytest.mark.parametrize("revocation", REVOCATIONS)
async def test_revocation_disconnects_on_a_busy_bus(tmp_path: Path, revocation: str) -> None:
    async with busy_bus(tmp_path, others=50, victims=2) as setup:
        assert len(setup.victims) == 2
        for victim in setup.victims:
            async with asyncio.timeout(30):
                await measure_disconnect(
                    setup, *victim, REVOCATIONS[revocation]
                )  # returns once the victim is disconnected
