"""Whatever a thief or someone with a link token does first, the owner ends up with only their own devices."""

import asyncio
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import pytest
from yarl import URL

from tests.support.bus import RunningBus, run_bus
from tests.support.clients import TIMEOUT, join_bus
from tests.support.devices import Theft, before_each_append, race_recovery, random_identity, stage_theft
from tests.support.internals import context_of, directory_of
from tests.support.removals import race_removal
from unibus import Client, connect
from unibus._errors import InviteRevokedError, InviteUsedError, RecoveryCodeRequiredError, http_status
from unibus.admin import InviteToken, new_recovery_code
from unibus.client._http.api import JSON_HEADERS
from unibus.client._membership.devices import recover
from unibus.client.setup.join import redeem_token
from unibus.crypto.devices import create_device_card
from unibus.crypto.encoding import b64u
from unibus.crypto.identity import IdentityKeys
from unibus.crypto.invites import read_token
from unibus.crypto.recovery import recovery_identity
from unibus.crypto.sealing import SEALED_BYTES
from unibus.errors import (
    ConstraintError,
    ForbiddenError,
    InvalidInputError,
    LimitReachedError,
    RateLimitedError,
    UnknownUserError,
    VerificationError,
)
from unibus.model.bodies import MAX_DEVICES, LogNote, UserRevoke
from unibus.server.http.limits import HttpLimits

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.changes_bus]


def device_names(client: Client) -> list[str]:
    return [device.name for device in directory_of(client).active_devices(client.user_id)]


async def create_recovery_key(client: Client) -> IdentityKeys:
    code = new_recovery_code()
    await client.devices.set_recovery_code(code)
    return recovery_identity(code, client.id)


async def request_link(token: InviteToken, identity: IdentityKeys) -> tuple[str, asyncio.Task[object]]:
    """Use a token, and return the digits and the task that waits for approval."""
    digits: asyncio.Queue[str] = asyncio.Queue()
    task = asyncio.create_task(redeem_token(token, identity, None, on_digits=digits.put_nowait))
    return await asyncio.wait_for(digits.get(), TIMEOUT), task


async def test_substituted_request_is_not_approved(theft: Theft) -> None:
    owner, phone = theft.owner, random_identity()
    token = await owner.devices.invite("phone")
    _, attacker = await request_link(token, random_identity())
    with pytest.raises(InviteUsedError, match="do not approve it"):
        await redeem_token(token, phone, None, on_digits=pytest.fail)
    with pytest.raises(InvalidInputError, match="someone else has the token"):
        await owner.devices.approve(token, "phone", create_device_card(phone, owner.id, owner.user_id).digits)
    await owner.admin.withdraw_invite(token)
    with pytest.raises(InviteRevokedError):
        await attacker
    assert device_names(owner) == ["first", "second"]


async def test_token_cannot_be_used_as_the_other_kind(admin: Client, theft: Theft) -> None:
    token, invite, new = (
        await theft.owner.devices.invite("phone"),
        await admin.admin.invite_user(),
        random_identity(),
    )
    with pytest.raises(InvalidInputError, match="a link token, not an invite"):
        await join_bus(token, new, None)
    with pytest.raises(InvalidInputError, match="not a link token"):
        await redeem_token(invite, new, None, on_digits=pytest.fail)
    # Encoded again as the other kind, they are well-formed, and the log refuses them.
    with pytest.raises(ForbiddenError):
        await join_bus(replace(read_token(token.text), user=None), new, "carol")
    with pytest.raises(ForbiddenError):
        await redeem_token(
            replace(read_token(invite.text), user=admin.user_id, handle="ada"), new, None, on_digits=pytest.fail
        )


async def test_token_that_claims_another_handle_is_detected(theft: Theft) -> None:
    token = await theft.owner.devices.invite("phone")
    digits, joining = await request_link(replace(read_token(token.text), handle="carol"), random_identity())
    await theft.owner.devices.approve(token, "phone", digits)
    with pytest.raises(VerificationError, match=f"claims to be from carol, but is from {theft.handle}"):
        await joining


async def test_used_token_gives_nothing(bus: RunningBus, theft: Theft) -> None:
    token = await theft.owner.devices.invite("phone")
    digits, joining = await request_link(token, random_identity())
    await theft.owner.devices.approve(token, "phone", digits)
    await joining
    with pytest.raises(InviteUsedError):
        await redeem_token(token, random_identity(), None, on_digits=pytest.fail)
    with pytest.raises(UnknownUserError):
        async with connect(bus.url, IdentityKeys.from_secret(read_token(token.text).key.seed)):
            pass


async def test_spares_from_before_and_during_a_revocation_do_not_survive(
    bus: RunningBus, theft: Theft, monkeypatch: pytest.MonkeyPatch
) -> None:
    spare, names = random_identity(), ["during"]
    await theft.thief.devices.add("tablet", random_identity())
    await theft.thief.devices.add("spare", spare)
    async with connect(bus.url, spare) as second_hand:
        await second_hand.devices.add("spare-of-spare", random_identity())
    await theft.thief.devices.revoke("spare", keep=["spare-of-spare"])  # to hide the chain

    async def add_spare() -> None:
        if names:
            await theft.thief.devices.add(names.pop(), random_identity())

    before_each_append(theft.owner, add_spare, monkeypatch)
    revocation = await theft.owner.devices.revoke("first", keep="tablet")
    assert revocation.devices == ("first", "spare", "spare-of-spare", "during")
    assert device_names(theft.owner) == ["second", "tablet"]


async def test_recovery_after_the_thief_has_used_up_every_limit(bus: RunningBus, theft: Theft) -> None:
    thief, key = theft.thief, await create_recovery_key(theft.owner)
    await thief.devices.revoke("second")
    for number in range(MAX_DEVICES - 1):
        await thief.devices.add(f"spare-{number}", random_identity())
    with pytest.raises(ConstraintError, match="at most 10 devices"):
        await thief.devices.add("one-more", random_identity())
    await thief.devices.revoke(device_names(thief)[-1])  # the largest record: nine devices and the recovery key
    with suppress(LimitReachedError):
        for _ in range(30):
            await context_of(thief).writer.append_directory(lambda: LogNote(name="filler", data="A" * 8192))
    with pytest.raises(LimitReachedError):
        await thief.devices.add("one-more", random_identity())
    writer = context_of(thief).writer  # skips the client's own check
    change = writer.signer().sign_directory_record(directory_of(thief), UserRevoke(user=thief.user_id))
    with pytest.raises(RecoveryCodeRequiredError):
        await context_of(thief).api.append(change.log, change.record, {})

    async with connect(bus.url, key) as recovery:
        await recover(context_of(recovery), "new", random_identity())
        assert device_names(recovery) == ["new"]


async def test_thief_who_keeps_appending_cannot_starve_a_recovery(
    bus: RunningBus, theft: Theft, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with connect(bus.url, await create_recovery_key(theft.owner)) as recovery:
        assert await race_recovery(recovery, context_of(theft.thief).identity, [bus.url], monkeypatch) == [bus.url]
        assert device_names(recovery) == ["recovered"]


@pytest.mark.parametrize("action", ["remove", "demote", "revoke", "lock"])
async def test_member_who_keeps_appending_cannot_starve_their_removal(
    bus: RunningBus, admin: Client, theft: Theft, action: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    room, handle = theft.admin_room, theft.handle
    await room.set_role(handle, "member")
    await create_recovery_key(theft.owner)
    remove, log = {
        "remove": (lambda: room.remove(handle), room.id),
        "demote": (lambda: room.set_role(handle, "reader"), room.id),
        "revoke": (lambda: admin.admin.revoke_user(handle), None),
        "lock": (lambda: admin.devices.lock(handle), None),
    }[action]
    assert await race_removal(admin, remove, theft.thief, log, [bus.url], monkeypatch) == [bus.url]


async def test_recovery_from_an_unreadable_user_key_keeps_the_history(
    bus: RunningBus, admin: Client, theft: Theft
) -> None:
    key, context, new = await create_recovery_key(theft.owner), context_of(theft.thief), random_identity()
    await theft.admin_room.send("before")
    await theft.thief.users()
    honest = context.keyring.user_keys.revoke_others(context.directory, (), bytes(32))
    assert honest is not None
    garbage = {"sealed": dict.fromkeys(honest.sealed, b64u(bytes(SEALED_BYTES))), "previous": ""}
    await context.writer.append_directory(lambda: honest.model_copy(update=garbage))
    await admin.users()
    await theft.admin_room.send("under the thief's key")

    async with connect(bus.url, key) as recovery:
        (outcome,) = (await recover(context_of(recovery), "new", new)).rooms
    assert outcome.status == "failed", "a rotation now could not link to the history"
    assert "wait until another member sends a message" in str(outcome.error)
    await admin.users()
    await theft.admin_room.send("after")
    async with connect(bus.url, new) as owner:
        messages = await (await owner.room(theft.admin_room.id)).history()
    assert [message.text for message in messages] == ["before", "under the thief's key", "after"]


async def test_recovery_code_that_became_an_ordinary_device_is_an_error(
    theft: Theft, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The server can show a thief the card in a record that it has not appended yet."""
    code = new_recovery_code()
    key = recovery_identity(code, theft.thief.id)
    before_each_append(theft.owner, lambda: theft.thief.devices.add("revocable", key), monkeypatch)
    with pytest.raises(ConstraintError, match="already on the bus"):
        await theft.owner.devices.set_recovery_code(code)


async def test_thief_cannot_use_up_the_owners_rate_limit(tmp_path: Path) -> None:
    async with run_bus(tmp_path, limits=HttpLimits(appends_per_user=1, append_burst=5)) as endpoint:
        endpoint.single_device = True
        await endpoint.bootstrap()
        async with endpoint.connect_as("ada") as ada, stage_theft(ada, endpoint.url, endpoint.url, first=True) as theft:

            async def append(client: Client) -> int:
                with pytest.raises((RateLimitedError, InvalidInputError)) as error:
                    async with context_of(client).api.stream("POST", URL("/v1/directory/records"), b"{}", JSON_HEADERS):
                        pass
                return http_status(error.value)

            async with asyncio.timeout(TIMEOUT):
                while await append(theft.thief) != http_status(RateLimitedError):
                    continue
            assert await append(theft.owner) == http_status(InvalidInputError)
