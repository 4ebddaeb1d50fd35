"""Concurrency of room listing."""

import asyncio

import pytest

from unibus._errors import LogInvalidError
from unibus.client._logs.listing import MAX_CONCURRENT_FETCHES, list_rooms
from unibus.client._state.trust_store import TrustStore
from unibus.errors import NotFoundError, VerificationError
from unibus.model.api.schemas import RoomsPage
from unibus.model.room import VerifiedRoom

ROOMS = [f"{number:026}" for number in range(5 * MAX_CONCURRENT_FETCHES)]


async def one_page(_after: str) -> RoomsPage:
    return RoomsPage(rooms=ROOMS, next=None)


def raise_missing(error: VerificationError) -> None:
    raise error


async def test_concurrency_is_bounded() -> None:
    in_flight: set[str] = set()
    concurrency: list[int] = []

    async def fetch(room: str) -> VerifiedRoom:
        in_flight.add(room)
        concurrency.append(len(in_flight))
        await asyncio.sleep(0)
        in_flight.remove(room)
        raise NotFoundError("gone")

    assert await list_rooms(one_page, TrustStore(), fetch, raise_missing) == []
    assert (len(concurrency), max(concurrency)) == (len(ROOMS), MAX_CONCURRENT_FETCHES)


async def test_invalid_log_cancels_other_fetches() -> None:
    async def fetch(room: str) -> VerifiedRoom:
        if room == ROOMS[3]:
            raise LogInvalidError("invalid record")
        await asyncio.Event().wait()
        raise AssertionError

    with pytest.raises(LogInvalidError):
        await list_rooms(one_page, TrustStore(), fetch, raise_missing)
    assert asyncio.all_tasks() == {asyncio.current_task()}
