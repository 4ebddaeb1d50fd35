"""A server that renumbers frames cannot attach a reply to another message."""

import asyncio

import pytest

from tests.support.clients import TIMEOUT, BusEndpoint
from unibus.apps.pager.changes import Changes
from unibus.apps.pager.preferences.file import Preferences
from unibus.apps.ui.session.timeline import RoomTimeline
from unibus.apps.ui.session.trust import Warnings
from unibus.errors import NotFoundError
from unibus.model.numbering import Numbering
from unibus.server.broker.stream.rooms_stream import set_numbering
from unibus.server.daemon.node import Node


async def test_reply_keeps_its_question(server: Node, endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob")
    async with asyncio.timeout(TIMEOUT), endpoint.connect_as("ada") as ada, endpoint.connect_as("bob") as bob:
        room = await ada.create_room("ops")
        await room.add("bob")
        dangerous, harmless = await room.send("Drop the database?"), await room.send("Lunch?")
        await (await (await bob.room("ops")).history())[1].reply("yes")

        await set_numbering(server.broker.supervisor.running().conns, Numbering(((0, 1),)))
        first, second, answer = await room.history()
        assert (first.position, first.id) == (answer.reply_hint, dangerous.id)
        assert answer.reply_to == second.id == harmless.id

        feed = RoomTimeline(ada, room, Preferences(), Warnings(), Changes())
        await feed.close()  # it has no recent messages, so only the hint can lead to the quote
        with pytest.raises(NotFoundError):
            await feed.history.find(harmless.id, first.position)
