"""A closed client holds no room keys, even while the application still refers to it."""

import gc
import sys

from tests.support.clients import BusEndpoint
from tests.support.internals import context_of, state_of


async def test_closing_the_client_releases_its_room_keys(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap()
    async with endpoint.connect_as("ada") as ada:
        room = await ada.create_room("ops")
        await room.send("stored")
        await room.signal("ephemeral")
        assert [message.text async for message in room.messages("start", follow=False)] == ["stored"]
        key = await context_of(ada).keyring.get_current_key(state_of(room))
    gc.collect()
    unshared = bytes(bytearray(key))
    references, baseline = sys.getrefcount(key), sys.getrefcount(unshared)
    assert references == baseline
