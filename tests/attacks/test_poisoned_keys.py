"""A member who distributes a wrong room key makes only their own messages unreadable, and can still be removed."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.attacks.poisoning import poison_key
from tests.support.advice import follow
from tests.support.builders import identity
from tests.support.cli import CliUser
from tests.support.clients import TIMEOUT, BusEndpoint, tail
from unibus import Client, Room
from unibus._errors import SealedKeyInvalidError
from unibus.client._config.identity_file import save_identity


@pytest.fixture
async def members(endpoint: BusEndpoint) -> AsyncIterator[tuple[Room, Client, Client]]:
    """Ada's room, with bob and mallory in it."""
    await endpoint.bootstrap("bob", "mallory")
    async with (
        asyncio.timeout(TIMEOUT),
        endpoint.connect_as("ada") as ada,
        endpoint.connect_as("bob") as bob,
        endpoint.connect_as("mallory") as mallory,
    ):
        room = await ada.create_room("ops")
        for name in ("bob", "mallory"):
            await room.add(name)
        yield room, bob, mallory


async def test_attacker_is_identified_and_can_be_removed(members: tuple[Room, Client, Client]) -> None:
    room, bob, mallory = members
    await room.send("before")
    mallory_room = await mallory.room("ops")
    await poison_key(mallory, mallory_room)
    async with tail(await bob.room("ops")) as bob_reader:
        await mallory_room.send("read this, if you can")
        assert await bob_reader.wait_for(1) == ["before"]
        await room.remove("mallory")
        await room.send("after")
        assert await bob_reader.wait_for(2) == ["before", "after"]
    (rejection,) = bob_reader.rejected
    assert isinstance(rejection.error, SealedKeyInvalidError)
    assert rejection.sender_id == mallory.user_id
    assert room.members == {"ada": "owner", "bob": "member"}


async def test_rotation_recovers_from_a_poisoned_key(
    members: tuple[Room, Client, Client], endpoint: BusEndpoint, tmp_path: Path
) -> None:
    room, bob, mallory = members
    await poison_key(mallory, await mallory.room("ops"))
    bob_room = await bob.room("ops")
    with pytest.raises(SealedKeyInvalidError, match="mallory sealed an invalid key") as raised:
        await bob_room.send("not under this key")
    machine = CliUser(tmp_path / "bob", endpoint.url)
    save_identity(identity("bob"), machine.identity)
    await asyncio.to_thread(follow, machine, raised.value.message, "room rotate")
    await bob_room.send("under another")
    async with tail(room) as ada_reader:
        assert await ada_reader.wait_for(1) == ["under another"]
