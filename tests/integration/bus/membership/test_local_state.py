"""What a program can learn from the client's verified logs without a request."""

import pytest

from tests.support.builders import identity
from tests.support.clients import BusEndpoint
from unibus.admin import new_recovery_code


async def test_room_access(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob")
    async with endpoint.connect_as("ada") as ada, endpoint.connect_as("bob") as bob:
        room, user = await ada.create_room("ops", "since-join"), bob.user.id
        assert (room.role, room.writable, room.history_policy, room.epoch) == ("owner", True, "since-join", 1)
        await room.send("before")
        assert (room.may_read(user), room.may_write(user)) == (False, False)

        await room.add("bob", "reader")
        await room.send("after")
        assert [room.history_allows(user, message) for message in await room.history()] == [False, True]
        assert (room.may_read(user), room.may_write(user), room.epoch) == (True, False, 2)
        theirs = await bob.room("ops")
        assert (theirs.role, theirs.writable) == ("reader", False)

        await ada.admin.revoke_user("bob")
        assert (room.may_read(user), list(room.revoked_members)) == (False, ["bob"])
        await room.archive()
        assert (room.role, room.writable) == ("owner", False)
        assert room.change_count == (await room.changes())[-1].sequence


async def test_directory_snapshot_is_frozen_and_follows_changes(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob")
    async with endpoint.connect_as("ada") as ada:
        async with endpoint.connect_as("bob") as bob:
            user, phone = bob.user, await bob.devices.add("phone", identity("bob's phone"))
            await bob.devices.set_recovery_code(new_recovery_code())
            key, kept = bob.devices.recovery_key, bob.devices.current.name
        invite, token = await ada.admin.invite_user(), await ada.devices.invite("laptop")
        before = ada.admin.directory
        assert ada.admin.directory is before
        assert before.users[user.id] == user
        assert before.admins == {ada.user_id}
        assert (list(before.invites), before.device_invites) == ([invite.id], {token.id: "ada"})
        assert (ada.devices.recovery_key, list(before.devices.values())[-1]) == (None, key)
        with pytest.raises(TypeError):
            del before.users[user.id]  # type: ignore[attr-defined]

        await ada.devices.lock("bob", keep=kept)
        assert ada.devices.is_locked(user.id)
        await ada.admin.revoke_user("bob")
        after = ada.admin.directory
        assert not ada.devices.is_locked(user.id)
        assert after.revoked_users == {user.id}
        assert after.revoked_devices - before.revoked_devices == {phone.id}
        assert not before.revoked_users
        assert before.devices[phone.id].revoked_at is None
