"""A command reuses the logs that it has just fetched, but never misses an earlier removal."""

import asyncio
from math import inf

import pytest

from tests.support.clients import TIMEOUT, BusEndpoint
from tests.support.internals import context_of
from unibus.client.messages import frame_of


async def test_outdated_logs_cause_a_retry(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob", "eve")
    async with endpoint.connect_as("ada") as ada, endpoint.connect_as("bob") as bob:
        context = context_of(bob)
        context.replica.max_age = inf
        room = await bob.create_room("ops")
        await room.add("eve")
        await ada.admin.revoke_user("eve")
        await room.rotate()  # only the directory is outdated, as ada is not in this room
        assert room.invited == {}
        assert "eve" not in {user.handle for user in await bob.users()}


@pytest.mark.parametrize(("is_early", "max_age", "epoch"), [(False, inf, 2), (True, 0, 2), (True, inf, 1)])
async def test_removal_before_the_login(endpoint: BusEndpoint, max_age: float, epoch: int, *, is_early: bool) -> None:
    """Only a message that is older than the removal may use the old key, and then it is still read."""
    await endpoint.bootstrap("bob", "cyd")
    async with endpoint.connect_as("ada") as ada, endpoint.connect_as("bob") as bob:
        shared = await ada.create_room("shared")
        await shared.add("bob")
        await shared.add("cyd")
        room = await bob.room("shared")
        await shared.remove("cyd")
        await shared.send("with the new key")
        context_of(bob).replica.max_age = max_age
        if is_early:
            context_of(bob).connect_early("shared")
        await room.send("hello")
        assert [frame_of(message).envelope.epoch for message in await shared.history()] == [2, epoch]


async def test_removal_during_the_first_fetch(endpoint: BusEndpoint, monkeypatch: pytest.MonkeyPatch) -> None:
    """Its announcement is ignored, because the room is not open yet."""
    await endpoint.bootstrap("bob", "cyd")
    async with asyncio.timeout(TIMEOUT), endpoint.connect_as("ada") as ada, endpoint.connect_as("bob") as bob:
        shared = await ada.create_room("shared")
        await shared.add("bob")
        await shared.add("cyd")
        context, announced = context_of(bob), asyncio.Event()
        context.replica.max_age = inf
        context.connections.add_room(shared.id)
        await (await bob.create_room("own")).send("logs in")
        get_records = context.api.get_records

        async def fetch_slowly(log: str, after: int, min_sequence: int = 0) -> object:
            page = await get_records(log, after, min_sequence)
            if shared.id in log and not announced.is_set():
                context.follower.watchers.add(lambda room: announced.set() if room == shared.id else None)
                await shared.remove("cyd")
                await announced.wait()
            return page

        monkeypatch.setattr(context.api, "get_records", fetch_slowly)
        await (await bob.room(shared.id)).send("hello")
        assert [frame_of(message).envelope.epoch for message in await shared.history()] == [2]
