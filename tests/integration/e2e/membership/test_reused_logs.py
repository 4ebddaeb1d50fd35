"""A command reuses the logs that it has just fetched, but never misses an earlier removal."""

from math import inf

import pytest

from tests.support.clients import BusEndpoint
from tests.support.internals import context_of
from unibus.client.messages import frame_of
from unibus.server.daemon.node import Node


async def test_outdated_logs_cause_a_retry(node: tuple[Node, BusEndpoint]) -> None:
    _, endpoint = node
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
async def test_removal_before_the_login(
    node: tuple[Node, BusEndpoint], max_age: float, epoch: int, *, is_early: bool
) -> None:
    """Only a message that is older than the removal may use the old key, and then it is still read."""
    _, endpoint = node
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
