"""Log changes are pushed to connected clients over NATS."""

import asyncio
import json

from tests.support.builders import identity
from tests.support.clients import TIMEOUT, BusEndpoint
from tests.support.internals import context_of, directory_of, state_of
from tests.support.polling import eventually
from unibus.client._nats.connection import CONNECT_TIMEOUT
from unibus.model.bodies import LogNote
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
        await ada.admin.add_user(longest_handle, identity("cyd").card())
        await room.add(longest_handle)
        await room.remove(longest_handle)
        await ada.admin.revoke_user(longest_handle)
        await eventually(
            lambda: (state_of(bob_room).head, directory_of(bob).head) == (state_of(room).head, directory_of(ada).head)
        )
        assert state_of(bob_room).epoch.number == 2
        assert await context_of(bob).keyring.get_current_key(state_of(bob_room)) == await context_of(
            ada
        ).keyring.get_current_key(state_of(room))


async def test_large_record_is_not_inlined(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob")
    async with asyncio.timeout(TIMEOUT), endpoint.connect_as("ada") as ada, endpoint.connect_as("bob") as bob:
        connection = await context_of(bob).connections.acquire()
        subscription = await connection.nats.subscribe(events(bob.user_id))
        await connection.flush(CONNECT_TIMEOUT)
        await context_of(ada).writer.append_directory(lambda: LogNote(name="large", data="A" * 8192))
        assert not json.loads((await subscription.next_msg(TIMEOUT)).data).get("record")
        await connection.flush(CONNECT_TIMEOUT)
        await asyncio.gather(*context_of(bob).follower.tasks.values())
        assert directory_of(bob).head == directory_of(ada).head
