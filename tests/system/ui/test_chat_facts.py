"""A room's chat and its search show what is true now, and explain a failure in plain words."""

import pytest
from playwright.async_api import expect

from tests.support.builders import identity
from tests.support.bus import RunningBus
from tests.system.ui.pages import Chat, bodies, check_variants, composer, press, say, see, submit, visit

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.timeout(200)]


async def test_a_message_that_was_deleted_during_an_absence_is_gone(chat: Chat) -> None:
    page, room = chat
    await room.send("kept")
    await room.send("secret")
    await expect(bodies(page)).to_have_text(["kept", "secret"])
    await room.remove("ada")
    await see(page, "You are no longer a member")
    await (await room.history(1))[0].delete()
    await room.add("ada")
    await expect(composer(page)).to_be_visible()
    await expect(bodies(page)).to_have_text(["kept"])
    await page.reload()
    await expect(bodies(page)).to_have_text(["kept"])


async def test_a_former_members_deleted_message_is_gone(chat: Chat, node: RunningBus) -> None:
    page, room = chat
    await room.set_role("ada", "owner")
    await room.send("kept")
    await room.send("secret")
    await room.leave()
    await see(page, "bob left")
    await expect(bodies(page)).to_have_text(["kept", "secret"])
    async with node.connect_as("ada") as ada:
        await (await (await ada.room("ops")).history(1))[0].delete()
    await expect(bodies(page)).to_have_text(["kept"])


async def test_writing_to_someone_who_has_left_is_refused(chat: Chat, node: RunningBus) -> None:
    page, _ = chat
    async with node.connect_as("bob") as bob:
        await press(page, "New direct message")
        await expect(page.get_by_label("Person")).to_have_value("bob")
        await submit(page, "Open")
        await see(page, "Welcome to @bob")
        await say(page, "hello")
        await expect(bodies(page)).to_have_text(["hello"])

        await page.route("**/messages", lambda route: route.abort())
        await say(page, "on its way")
        await (await bob.direct("ada")).leave()
        await page.unroute("**/messages")
        await see(page, "Not sent: bob is no longer in this conversation")
        await check_variants(page, "abandoned", "would not get your messages")
        await expect(composer(page)).to_have_count(0)

        await press(page, "Discard", "Start a new one")
        await say(page, "again")
        await expect(bodies(page)).to_have_text(["again"])
        assert [message.text for message in await (await bob.direct("ada")).history(5)] == ["again"]


async def test_no_new_conversation_is_offered_with_a_revoked_user(chat: Chat, node: RunningBus) -> None:
    page, _ = chat
    async with node.connect_as("ada") as ada:
        await ada.admin.add_user("eve", identity("eve").card())
        await ada.direct("eve")
        await visit(page, "@eve")
        await ada.admin.revoke_user("eve")
    await check_variants(page, "direct-revoked", "An admin has revoked eve")
    await expect(page.get_by_role("button", name="Start a new one")).to_have_count(0)


async def test_enter_searches_again(chat: Chat) -> None:
    page, room = chat
    await press(page, "Search")
    await page.get_by_label("Search for").press_sequentially("needle\n")
    await see(page, "0 results")
    await room.send("a needle")
    await page.get_by_label("Search for").press("Enter")
    await see(page, "1 result")
    await expect(page.locator(".result")).to_contain_text("a needle")


async def test_errors_are_in_plain_words(chat: Chat) -> None:
    page, _ = chat
    rejection = page.locator(".pending [role=alert] span")
    for size in (1_010_000, 1_100_000):  # more than a message, and more than a request
        await say(page, "long text " * (size // 10))
        await expect(rejection).to_have_text("Not sent: this is too long: send it in parts, or as a file")
        await press(page, "Discard")

    await page.route("**/messages", lambda route: route.fulfill(status=413, body="<h1>nginx</h1>"), times=1)
    await say(page, "through a proxy")
    await expect(rejection).to_have_text("Not sent: this is larger than the server accepts")

    await page.route("**/api/users", lambda route: route.fulfill(body="<h1>Log in to this network</h1>"))
    await visit(page, "People")
    await see(page, "This page has lost its connection")
