"""A room's topic is readable by its members only."""

import pytest

from tests.support.clients import BusEndpoint
from tests.support.internals import state_of
from unibus import History
from unibus.errors import ForbiddenError, InvalidInputError


@pytest.mark.parametrize("history", ["shared", "since-join"])
async def test_later_members_read_the_topic(endpoint: BusEndpoint, history: History) -> None:
    await endpoint.bootstrap("bob")
    longest = "\U0001f680" * 256
    async with endpoint.connect_as("ada") as ada, endpoint.connect_as("bob") as bob:
        room = await ada.create_room("ops", history)
        assert await room.topic() == ""
        await room.set_topic(longest)
        await room.rotate()
        await room.add("bob")
        bobs = await bob.room("ops")
        assert await bobs.topic() == longest
        with pytest.raises(ForbiddenError):
            await bobs.set_topic("mine")
        await bobs.leave()
        await room.set_topic("without bob")
        assert state_of(bobs).epoch.number < state_of(room).epoch.number
        assert await room.topic() == "without bob"
        await room.set_topic("")
        assert await room.topic() == ""


async def test_unprintable_topic_is_refused_and_sanitized(
    endpoint: BusEndpoint, monkeypatch: pytest.MonkeyPatch
) -> None:
    await endpoint.bootstrap()
    async with endpoint.connect_as("ada") as ada:
        room = await ada.create_room("ops")
        for text in ("a\nb", "a" * 257, "\ud800"):
            with pytest.raises(InvalidInputError, match="invalid topic"):
                await room.set_topic(text)
        monkeypatch.setattr("unibus.client.room.check_topic", str)  # a hostile owner's client
        await room.set_topic("\x1b[2J\u202e" + "a" * 300)
        assert await room.topic() == "\ufffd[2J\ufffd" + "a" * 251
