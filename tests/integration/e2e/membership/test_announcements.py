"""Log changes are pushed to connected clients over NATS."""

import asyncio

import pytest

from tests.support.builders import identity
from tests.support.clients import TIMEOUT, BusEndpoint
from tests.support.internals import context_of
from unibus import Client
from unibus.crypto import jws
from unibus.errors import InvalidInputError
from unibus.model.bodies import UserRename
from unibus.model.records import DIRECTORY, TYP
from unibus.model.subjects import events


async def test_client_follows_changes_without_http(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob")
    async with asyncio.timeout(TIMEOUT), endpoint.connect_as("ada") as ada, endpoint.connect_as("bob") as bob:
        room = await ada.create_room("ops")
        await room.add("bob")
        bob_room = await bob.room("ops")
        await bob_room.send("here")
        await asyncio.gather(*context_of(bob).follower.tasks.values())
        await context_of(bob).api.close()
        longest_handle = "c" * 32
        await ada.add_user(longest_handle, identity("cyd").card())
        await room.add(longest_handle)
        await room.remove(longest_handle)
        await ada.revoke_user(longest_handle)
        await room.rename("🔒" * 64)
        while (bob_room.state.head, bob.directory.head) != (room.state.head, ada.directory.head):  # noqa: ASYNC110 - no event
            await asyncio.sleep(0.01)
        assert (bob_room.name, bob_room.state.epoch.number) == ("🔒" * 64, 2)
        assert await context_of(bob).keyring.get_current_key(bob_room.state) == await context_of(
            ada
        ).keyring.get_current_key(room.state)


async def append_padded(client: Client) -> None:
    """Append a rename record padded with 1,000 spaces."""
    change = (
        context_of(client)
        .writer.signer()
        .sign_directory_record(client.directory, UserRename(user=client.user, handle="wide"))
    )
    payload = jws.verify_compact(change.record, TYP).payload + b" " * 1000
    await context_of(client).api.append(DIRECTORY, jws.sign(client.identity.signing, TYP, payload), {})


async def test_padded_record_is_admin_only_and_not_inlined(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob")
    async with asyncio.timeout(TIMEOUT), endpoint.connect_as("ada") as ada, endpoint.connect_as("bob") as bob:
        with pytest.raises(InvalidInputError, match="record is padded"):
            await append_padded(bob)
        connection = await context_of(bob).connections.acquire()
        subscription = await connection.nats.subscribe(events(bob.user))
        await connection.flush_subscriptions()
        await append_padded(ada)
        assert len((await subscription.next_msg(TIMEOUT)).data) < 200
        await connection.flush_subscriptions()
        await asyncio.gather(*context_of(bob).follower.tasks.values())
        assert bob.directory.handle_of(ada.user) == "wide"
