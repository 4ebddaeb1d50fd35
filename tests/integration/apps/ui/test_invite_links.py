"""What becomes of an invite link that nobody opens, and what Invites says of it."""

import time
from unittest import mock

import pytest

from tests.integration.apps.ui.test_server import Site, attempt, enter, site  # noqa: F401 - a fixture
from tests.support.phones import ORIGIN
from tests.support.polling import eventually
from tests.support.ui import call, wait_phase
from unibus.apps._invite_links import LINK_TTL
from unibus.apps.pager.phones.pairing import hosted_profile

pytestmark = pytest.mark.asyncio(loop_scope="module")


async def find_invite(home: Site, handle: str):
    (invite,) = (invite for invite in await call(home.owner, "invites") if invite["handle"] == handle)
    return invite


async def withdraw(home: Site, handle: str) -> None:
    await call(home.owner, f"invites/{(await find_invite(home, handle))['invite']}/withdraw", any=1)
    assert (await find_invite(home, handle))["state"] == "withdrawn"


async def invite_again(home: Site, handle: str, *rooms: str):
    return await attempt(home.owner, "invites/create_link", handle=handle, via=ORIGIN, rooms=rooms)


def code_of(response) -> str:
    status, body = response
    assert (status, body.get("problems")) == (200, [])
    return body["link"].partition("#code=")[2]


async def test_a_withdrawn_link_is_replaced_by_one_for_the_new_rooms(site: Site) -> None:  # noqa: F811 - a fixture
    family = await call(site.owner, "rooms", name="family")
    first = await site.invite(site.owner, "bob")
    assert "is still open" in (await invite_again(site, "bob"))[1]["message"]
    await withdraw(site, "bob")
    second = code_of(await invite_again(site, "bob", "alerts"))
    await withdraw(site, "bob")
    third = code_of(await invite_again(site, "bob", "family"))
    assert (await find_invite(site, "bob"))["state"] == "open"

    assert (await enter(site.ui, "join", first))[0] == 403
    assert (await enter(site.ui, "pair?confirm", second))[0] == 401
    bob = (await enter(site.ui, "pair?confirm", third))[2]
    rooms = (await wait_phase(bob, "ready"))["rooms"]
    assert [room["id"] for room in rooms] == [family], "a room that was left would show its cached messages"
    assert (await find_invite(site, "bob"))["state"] == "used"

    # Inviting the name again never hands over an account that someone has used, even once they are signed out.
    assert "already has an account" in (await invite_again(site, "bob"))[1]["message"]
    await call(site.owner, "hosted/reset", handle="bob")
    assert "already has an account" in (await invite_again(site, "bob"))[1]["message"]


async def test_an_expired_link_is_replaced(site: Site) -> None:  # noqa: F811 - a fixture
    await site.invite(site.owner, "aunt")
    later = time.time() + LINK_TTL + 60
    with mock.patch("unibus.apps.pager.phones.pairing.time", time=lambda: later):
        assert (await find_invite(site, "aunt"))["state"] == "expired"
        assert code_of(await invite_again(site, "aunt"))
        invite = await find_invite(site, "aunt")
    assert (invite["state"], invite["expires"]) == ("open", pytest.approx(later + LINK_TTL, abs=1))


async def test_an_invite_keeps_its_state_when_its_user_is_revoked(site: Site) -> None:  # noqa: F811 - a fixture
    await site.host(site.owner, "gran")
    await site.invite(site.owner, "kid")
    for handle, state in (("gran", "used"), ("kid", "withdrawn")):
        identity = hosted_profile(site.server.profile, (await find_invite(site, handle))["invite"]).identity
        await call(site.owner, "directory/revoke_user", handle=handle)
        await eventually(lambda identity=identity: not identity.exists())
        assert (await find_invite(site, handle))["state"] == state
