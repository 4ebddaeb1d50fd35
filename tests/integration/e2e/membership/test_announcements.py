"""Log changes are pushed to connected clients over NATS."""

import asyncio

import pytest

from tests.support.builders import identity
from tests.support.internals import context_of
from tests.support.people import WAIT, Place
from unibus import Client
from unibus.crypto import jws
from unibus.errors import InvalidInputError
from unibus.model.bodies import UserRename
from unibus.model.records import DIRECTORY, TYP
from unibus.model.subjects import events


async def test_who_is_connected_follows_changes_without_the_control_plane(place: Place) -> None:
    await place.found("bob")
    async with asyncio.timeout(WAIT), place.enter("ada") as ada, place.enter("bob") as bob:
        room = await ada.create_room("ops")
        await room.add("bob")
        his = await bob.room("ops")
        await his.send("here")
        await asyncio.gather(*context_of(bob).following.tasks.values())
        await context_of(bob).api.close()
        longest = "c" * 32
        await ada.add_user(longest, identity("cyd").card())
        await room.add(longest)
        await room.remove(longest)
        await ada.revoke_user(longest)
        await room.rename("🔒" * 64)
        while (his.state.head, bob.directory.head) != (room.state.head, ada.directory.head):  # noqa: ASYNC110 - no event
            await asyncio.sleep(0.01)
        assert (his.name, his.state.epoch.number) == ("🔒" * 64, 2)
        assert await context_of(bob).keyring.current(his.state) == await context_of(ada).keyring.current(room.state)


async def append_padded(bus: Client) -> None:
    """Append a rename record padded with 1,000 spaces."""
    change = context_of(bus).writer.signer().in_directory(bus.directory, UserRename(user=bus.user, handle="wide"))
    payload = jws.verify_compact(change.record, TYP).payload + b" " * 1000
    await context_of(bus).api.append(DIRECTORY, jws.sign(bus.identity.signing, TYP, payload), {})


async def test_a_padded_record_is_refused_of_a_member_and_not_sent_along_of_an_admin(place: Place) -> None:
    await place.found("bob")
    async with asyncio.timeout(WAIT), place.enter("ada") as ada, place.enter("bob") as bob:
        with pytest.raises(InvalidInputError, match="record is padded"):
            await append_padded(bob)
        connection = await context_of(bob).link.connection()
        heard = await connection.nats.subscribe(events(bob.user))
        await connection.subscribed()
        await append_padded(ada)
        assert len((await heard.next_msg(WAIT)).data) < 200
        await connection.subscribed()
        await asyncio.gather(*context_of(bob).following.tasks.values())
        assert bob.directory.handle_of(ada.user) == "wide"
