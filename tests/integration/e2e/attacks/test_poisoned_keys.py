"""A member who distributes a wrong room key makes only their own messages unreadable, and can still be removed."""

import asyncio
from collections.abc import AsyncIterator

import pytest

from tests.integration.e2e.attacks.poisoning import spoil
from tests.support.people import WAIT, Place, tail
from unibus import Client, Room
from unibus.errors import SealedKeyInvalidError


@pytest.fixture
async def people(place: Place) -> AsyncIterator[tuple[Room, Client, Client]]:
    """Ada's room, with bob and mallory in it."""
    await place.found("bob", "mallory")
    async with (
        asyncio.timeout(WAIT),
        place.enter("ada") as ada,
        place.enter("bob") as bob,
        place.enter("mallory") as mallory,
    ):
        room = await ada.create_room("ops")
        for name in ("bob", "mallory"):
            await room.add(name)
        yield room, bob, mallory


async def test_who_spoils_a_key_is_named_and_can_be_removed(people: tuple[Room, Client, Client]) -> None:
    room, bob, mallory = people
    await room.send("before")
    theirs = await mallory.room("ops")
    await spoil(mallory, theirs)
    async with tail(await bob.room("ops")) as at_bob:
        await theirs.send("read this, if you can")
        assert await at_bob.until(1) == ["before"]
        await room.remove("mallory")
        await room.send("after")
        assert await at_bob.until(2) == ["before", "after"]
    (refusal,) = at_bob.refused
    assert isinstance(refusal.error, SealedKeyInvalidError)
    assert refusal.sender == mallory.user
    assert room.members == {"ada": "owner", "bob": "member"}


async def test_who_cannot_send_under_a_spoilt_key_is_told_whose_it_is_and_goes_on_with_another(
    people: tuple[Room, Client, Client],
) -> None:
    room, bob, mallory = people
    await spoil(mallory, await mallory.room("ops"))
    theirs = await bob.room("ops")
    with pytest.raises(SealedKeyInvalidError, match=r"mallory sealed an invalid key.* unibus room rotate"):
        await theirs.send("not under this key")
    await theirs.rotate()
    await theirs.send("under another")
    async with tail(room) as at_ada:
        assert await at_ada.until(1) == ["under another"]
