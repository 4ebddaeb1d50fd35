"""A user links a second machine, loses the first, and finally loses everything."""

import asyncio
from pathlib import Path

import pytest

import unibus
from tests.support.builders import first_identity
from tests.support.clients import BusEndpoint, join_bus, tail
from tests.support.internals import directory_of
from unibus._errors import RecoveryCodeRequiredError
from unibus.client.setup.join import redeem_token
from unibus.crypto.invites import read_token
from unibus.errors import InvalidInputError, UnknownUserError


async def texts(client: unibus.Client, room: str) -> list[str]:
    return [message.text for message in await (await client.room(room)).history()]


async def test_linked_device_reads_history_and_outlives_the_first(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob")
    phone = first_identity("phone of a test")
    async with endpoint.connect_as("ada") as laptop, endpoint.connect_as("bob") as bob:
        room = await laptop.create_room("plans", "since-join")
        await room.add("bob")
        await room.send("before")
        fingerprint = bob.find_user("ada").fingerprint

        token = read_token((await laptop.devices.invite("phone")).text)
        digits: asyncio.Queue[str] = asyncio.Queue()
        joining = asyncio.create_task(redeem_token(token, phone, None, on_digits=digits.put_nowait))
        shown = await digits.get()
        with pytest.raises(InvalidInputError, match="not the digits"):
            await laptop.devices.approve(token, "phone", "0" * 20)
        await laptop.devices.approve(token, "phone", shown)
        assert (await joining).user_of(phone.device) == laptop.user_id

        async with unibus.connect(endpoint.url, phone) as ada, tail(room) as stolen:
            assert (ada.user_id, await texts(ada, "plans")) == (laptop.user_id, ["before"])
            await stolen.wait_for(1)
            revocation = await ada.devices.revoke("first")
            assert (revocation.devices, revocation.complete) == (("first",), True)
            assert isinstance(await stolen.wait_error(), UnknownUserError)

            await (await bob.room("plans")).send("from bob")
            await (await ada.room("plans")).send("from the phone")
            assert await texts(ada, "plans") == await texts(bob, "plans") == ["before", "from bob", "from the phone"]
            assert bob.find_user("ada").fingerprint == fingerprint
            assert (await ada.devices.review("phone")).changes[0].text == "revoked first"


async def test_only_admin_recovers_from_a_thief(endpoint: BusEndpoint, tmp_path: Path) -> None:
    await endpoint.bootstrap("bob")
    old_code, code = unibus.admin.new_recovery_code(), unibus.admin.new_recovery_code()
    async with endpoint.connect_as("ada") as ada:
        await (await ada.create_room("plans")).send("before")
        await ada.devices.set_recovery_code(old_code)
        await ada.devices.set_recovery_code(code, current=old_code)
        await ada.devices.add("spare", first_identity("spare of a thief"))
    async with unibus.connect(endpoint.url, first_identity("spare of a thief")) as thief:
        await thief.devices.revoke("first")
        with pytest.raises(RecoveryCodeRequiredError):
            await thief.admin.set_role("bob", "admin")

    path = tmp_path / "new.nk"
    with pytest.raises(UnknownUserError, match="does not accept this recovery code"):
        await unibus.profiles.recover_profile(old_code, url=endpoint.url, identity=path)
    for name in ("recovered", "recovered-2"):
        result = await unibus.profiles.recover_profile(code.lower(), url=endpoint.url, identity=path)
        async with unibus.connect(profile=result.profile) as ada:
            assert [device.name for device in directory_of(ada).active_devices(ada.user_id)] == [name]
            assert await texts(ada, "plans") == ["before"]
    async with unibus.connect(endpoint.url, path) as ada:
        await ada.admin.set_role("bob", "admin", recovery_code=code)


async def test_kept_device_replaces_the_key_after_a_lock(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob")
    async with endpoint.connect_as("bob") as bob:
        await bob.devices.add("desktop", first_identity("desktop of a test"))
    async with endpoint.connect_as("ada") as ada:
        assert [device.name for device in await ada.devices.lock("bob", keep="desktop")] == ["first"]
        assert directory_of(ada).exposed == {bob.user_id}
    async with unibus.connect(endpoint.url, first_identity("desktop of a test")) as desktop:
        assert (directory_of(desktop).exposed, directory_of(desktop).rekeyed) == (set(), {bob.user_id})


async def test_spare_that_the_thief_has_revoked_is_still_reviewed(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap()
    laptop, spare = first_identity("laptop of a test"), first_identity("spare of a thief")
    async with endpoint.connect_as("ada") as ada:
        await ada.devices.add("laptop", laptop)
        async with unibus.connect(endpoint.url, laptop) as thief:
            await thief.devices.add("spare", spare)
            async with unibus.connect(endpoint.url, spare) as accomplice:
                await accomplice.admin.add_user("eve", first_identity("accomplice").card())
            await thief.devices.revoke("spare")
        revocation = await ada.devices.revoke("laptop")
        assert revocation.devices == ("laptop", "spare")
        assert [(change.by, change.text, change.undo) for change in (await ada.devices.review("laptop")).changes] == [
            ("ada/laptop", "revoked spare", ()),
            ("ada/spare", "added eve to the bus as member", ("unibus user revoke eve",)),
            ("ada/laptop", "added the device spare", ()),
        ]


async def test_user_who_joined_with_an_invite_of_the_recovery_code_is_reviewed(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap()
    code, laptop = unibus.admin.new_recovery_code(), first_identity("laptop of a test")
    async with endpoint.connect_as("ada") as ada:
        await ada.devices.set_recovery_code(code)
        await ada.devices.add("laptop", laptop)
        async with unibus.connect(endpoint.url, laptop) as on_laptop:
            await on_laptop.admin.add_user("bob", first_identity("bob").card(), "admin", recovery_code=code)
            token = await on_laptop.admin.invite_user(role="admin", recovery_code=code)
        await join_bus(token, first_identity("accomplice"), "eve")
        await ada.devices.revoke("laptop")
        assert [change.undo for change in (await ada.devices.review("laptop")).changes] == [("unibus user revoke eve",)]
