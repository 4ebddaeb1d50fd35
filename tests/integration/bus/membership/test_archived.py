"""Owners keep control of an archived room's members."""

import asyncio

import pytest

from tests.support.clients import TIMEOUT, BusEndpoint
from unibus.errors import NotFoundError


async def test_owner_removes_a_member_and_the_history_stays_readable(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob", "cyd")
    async with asyncio.timeout(TIMEOUT), endpoint.connect_as("ada") as ada:
        room = await ada.create_room("ops")
        await room.add("bob")
        await room.add("cyd", "reader")
        await room.send("before")
        await room.archive()
        await room.remove("cyd")
        async with endpoint.connect_as("bob") as bob, endpoint.connect_as("cyd") as cyd:
            assert [message.text for message in await (await bob.room("ops")).history()] == ["before"]
            with pytest.raises(NotFoundError):
                await cyd.room("ops")
