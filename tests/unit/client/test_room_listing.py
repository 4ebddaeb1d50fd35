"""Concurrency of room listing."""

import asyncio

import pytest

from unibus.client._logs.listing import AT_ONCE, list_rooms
from unibus.client._state.trust_store import TrustStore
from unibus.errors import LogInvalidError, NotFoundError, RoomMissingError
from unibus.model.room import Room
from unibus.model.wire import RoomsPage

ROOMS = [f"{number:026}" for number in range(5 * AT_ONCE)]


async def one_page(_after: str) -> RoomsPage:
    return RoomsPage(rooms=ROOMS, next=None)


def missing(error: RoomMissingError) -> None:
    raise error


async def test_some_rooms_are_asked_for_at_once() -> None:
    under_way: set[str] = set()
    most: list[int] = []

    async def fetch(room: str) -> Room:
        under_way.add(room)
        most.append(len(under_way))
        await asyncio.sleep(0)
        under_way.remove(room)
        raise NotFoundError("gone")

    assert await list_rooms(one_page, TrustStore(), fetch, missing) == []
    assert (len(most), max(most)) == (len(ROOMS), AT_ONCE)


async def test_the_first_log_that_does_not_hold_ends_all_looks() -> None:
    async def fetch(room: str) -> Room:
        if room == ROOMS[3]:
            raise LogInvalidError("invalid record")
        await asyncio.Event().wait()
        raise AssertionError

    with pytest.raises(LogInvalidError):
        await list_rooms(one_page, TrustStore(), fetch, missing)
    assert asyncio.all_tasks() == {asyncio.current_task()}
