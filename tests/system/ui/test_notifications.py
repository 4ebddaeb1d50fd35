"""Desktop notifications, mentions and direct messages."""

import asyncio
import time
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
import pytest_asyncio
from playwright.async_api import Page, expect

from tests.support.builders import identity
from tests.support.bus import RunningBus
from tests.support.devices import random_identity
from tests.support.ui import account_of
from tests.system.ui.pages import (
    OpenPage,
    bodies,
    check_screen,
    check_variants,
    composer,
    press,
    say,
    see,
    submit,
    visit,
)
from unibus import Client, Room, connect
from unibus.apps.ui.server import serve_ui
from unibus.apps.ui.session.account import Account

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.timeout(200)]
SHOWS_NOTIFICATIONS = True
URGENT = {"priority": "5"}
# Keeps the notifications that a desktop would be showing.
RECORD_NOTIFICATIONS = """
    window.desktop = new Map();
    window.Notification = class extends Notification {
        constructor(...options) { desktop.set(super(...options).tag, this); }
        close() { desktop.delete(this.tag); }
    };
"""
FIND = "(title) => [...desktop.values()].find((notification) => notification.title === title)"


@dataclass
class Team:
    """Ada, who uses the page, and bob, who writes to her in `ops`. The page opens on `general`."""

    ada: Account
    bob: Client
    general: Room
    ops: Room


@pytest_asyncio.fixture(loop_scope="module")
async def team(node: RunningBus, tmp_path: Path) -> AsyncIterator[Team]:
    await node.bootstrap("bob", "bea", "ben")
    async with node.connect_as("ada") as ada, node.connect_as("bob") as bob:
        rooms = [await ada.create_room(name) for name in ("general", "ops")]
        for room in rooms:
            await room.add("bob")
        await rooms[0].add("bea")
        yield Team(account_of("ada", node.url, tmp_path), bob, *[await bob.room(room.id) for room in rooms])


async def record_notifications(page: Page) -> Page:
    await page.context.add_init_script(RECORD_NOTIFICATIONS)
    await page.reload()
    await see(page, "Welcome to")
    return page


async def wait_notification(page: Page, title: str) -> Any:
    async with asyncio.timeout(45):  # the page's Content Security Policy rules out wait_for_function
        while not await page.evaluate(f"(title) => Boolean(({FIND})(title))", title):
            await page.wait_for_timeout(50)
    notification = await page.evaluate_handle(FIND, title)
    return await notification.evaluate("({body, silent, requireInteraction}) => ({body, silent, requireInteraction})")


async def click_notification(page: Page, title: str) -> None:
    await wait_notification(page, title)
    await (await page.evaluate_handle(FIND, title)).evaluate("(shown) => shown.dispatchEvent(new Event('click'))")


async def list_titles(page: Page) -> set[str]:
    return set(await page.evaluate("[...desktop.values()].map((notification) => notification.title)"))


async def set_level(page: Page, level: str) -> None:
    await visit(page, "ops")
    await page.get_by_role("button", name="Notifications:").click()
    await page.get_by_label("Notify me of").select_option(label=level)
    await check_variants(page, "notification-level", "Desktop notifications are on")
    await submit(page, "Save")
    await visit(page, "general")


async def test_notifications_lead_to_their_message(team: Team, open_page: OpenPage) -> None:
    page = await record_notifications(await open_page(team.ada))
    await asyncio.gather(*(team.ops.send(f"line {number}") for number in range(60)))
    await team.ops.send("disk full", headers=URGENT | {"click": "http://127.0.0.1:8/graph"})
    await team.ops.send("backup done", headers={"priority": "2"})
    await team.ops.send("lunch?")
    chat = await wait_notification(page, "61 messages in ops")
    assert (chat["silent"], chat["requireInteraction"]) == (False, False)
    urgent = await wait_notification(page, "disk full")
    assert (urgent["silent"], urgent["requireInteraction"]) == (False, True)
    low = await wait_notification(page, "backup done")
    assert low == {"body": "From bob in ops", "silent": True, "requireInteraction": False}

    await click_notification(page, "disk full")
    await expect(page.locator(".message.revealed")).to_contain_text("disk full")
    await expect(page.get_by_role("link", name="ops").locator(".important")).to_have_count(0)
    await expect(page.get_by_role("link", name="Open 127.0.0.1:8")).to_be_in_viewport()
    assert await page.locator(".message:not(.continued)", has_text="backup done").count() == 1
    await check_variants(page, "alert-link", "Open 127.0.0.1:8")
    await press(page, "Mark as read")
    await expect(page).to_have_title("unibus")
    await team.general.send("later", headers=URGENT)
    await wait_notification(page, "later")
    assert await list_titles(page) == {"later"}


@pytest.mark.slow
async def test_a_mention_is_read_only_if_someone_is_there(
    team: Team, open_page: OpenPage, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("unibus.apps.ui.routes.rooms.WATCH_SECONDS", 3600)
    page = await open_page(team.ada)
    async with page.expect_response(lambda response: response.request.post_data == '{"watching":true}'):
        await record_notifications(page)
    flag = page.get_by_role("link", name="general").locator(".important")
    await team.general.send("chat")
    await team.general.send("@ada, are you there?")
    await expect(flag).to_be_visible()
    await team.ops.send("elsewhere")
    await wait_notification(page, "bob in ops")
    await expect(page).to_have_title("(2) unibus")  # the chat before the mention is read
    assert await list_titles(page) == {"bob in ops"}

    monkeypatch.setattr("unibus.apps.ui.routes.rooms.WATCH_SECONDS", 0)
    await page.clock.set_system_time(time.time() + 10)
    async with page.expect_response("**/visit"):
        await page.mouse.move(600, 300)
    await expect(flag).to_have_count(0)
    await page.clock.set_system_time(time.time() + 45)  # the user has left
    await team.general.send("anyone?")
    await team.general.send("fire", headers=URGENT)
    await wait_notification(page, "fire")
    await expect(page).to_have_title("(3) unibus")
    await expect(flag).to_be_visible()


@pytest.mark.slow
async def test_own_alerts_notify_and_own_chat_does_not(team: Team, node: RunningBus, open_page: OpenPage) -> None:
    page = await record_notifications(await open_page(team.ada))
    async with node.connect_as("ada") as script, connect(node.url, identity("ada"), bot=True) as agent:
        await script.devices.add("phone", phone := random_identity())
        async with connect(node.url, phone) as other_device:
            ops = await other_device.room("ops")
            await ops.send("typed, as a note to @ada")
            await ops.send("3 GiB", headers={"title": "Backup done", "priority": "4"})
        await (await agent.room("ops")).send("may I deploy?")
        await (await script.room("ops")).send("disk full", headers=URGENT)
    await expect(page).to_have_title("(3) unibus")
    shown = [(await wait_notification(page, title))["body"] for title in ("disk full", "Backup done", "ada in ops")]
    assert shown == ["Urgent, from ada in ops", "From ada in ops\n3 GiB", "may I deploy?"]
    await see(page, "1 important")

    await visit(page, "ops")
    await expect(page.locator(".divider.new + .message")).to_contain_text("Backup done")
    await expect(page).to_have_title("unibus")


@pytest.mark.slow
async def test_levels_apply_and_persist(team: Team, open_page: OpenPage, monkeypatch: pytest.MonkeyPatch) -> None:
    # Otherwise an alert in the open room is held for 35 of the 45 seconds that this test waits for it.
    monkeypatch.setattr("unibus.apps.ui.routes.rooms.WATCH_SECONDS", 0)
    async with serve_ui(team.ada) as link:
        page = await record_notifications(await open_page(link))
        await set_level(page, "Nothing")
        await team.ops.send("@ada muted", headers=URGENT)
        await expect(page.get_by_role("link", name="ops")).to_contain_text("1 important")
        await expect(page).to_have_title("unibus")
        await team.general.send("later", headers=URGENT)
        await wait_notification(page, "later")
        assert await list_titles(page) == {"later"}
        # The return to general must arrive before the stop, or the next page opens on ops and reads its alert.
        async with page.expect_response(
            lambda sent: sent.url.endswith(f"{team.general.id}/visit") and "watching" not in str(sent.request.post_data)
        ):
            await set_level(page, "Mentions and urgent alerts")
        await expect(page.locator(".rooms .count")).to_have_count(0)
    await page.close()

    await team.ops.send("while it was stopped", headers=URGENT)
    page = await open_page(team.ada)
    assert (await wait_notification(page, "while it was stopped"))["body"] == "Urgent, from bob in ops"
    for text in ("chat", "@adam and me@ada.example", "over to you, @Ada."):
        await team.ops.send(text)
    assert (await wait_notification(page, "bob in ops"))["body"] == "over to you, @Ada."
    assert await list_titles(page) == {"while it was stopped", "bob in ops"}
    await check_screen(page, "mention-counts", "2 important")


async def test_backup_and_snoozes(team: Team, open_page: OpenPage) -> None:
    page = await open_page(team.ada)
    await see(page, "Welcome to general")
    for source in ("garage", "cellar"):
        await team.general.send("The sensor is wet", headers=URGENT | {"title": "Water leak"}, source=source)
    await page.get_by_role("article").filter(has_text="garage").hover()
    await press(page, "Snooze bob · garage")
    await check_screen(page, "snooze-dialog", "not even an urgent alert")
    await submit(page, "Snooze")
    await check_variants(page, "snoozed-source", "bob · garage is snoozed until")
    await expect(page.get_by_role("article").filter(has_text="Snoozed until")).to_contain_text(["garage"])

    await press(page, "Notifications: every message")
    await page.get_by_label("Notify me of").select_option("backup")
    await expect(page.get_by_label("After minutes")).to_have_value("10")
    await page.get_by_label("After minutes").fill("25")
    await page.get_by_label("Snooze the whole room").select_option(label="1 week")
    await check_variants(page, "backup-level", "only if nobody has acknowledged")
    await submit(page, "Save")
    await see(page, "This room is snoozed until")
    await page.get_by_role("button", name="as a standby").click()
    await expect(page.get_by_label("After minutes")).to_have_value("25")
    await press(page, "Cancel")

    await visit(page, "Needs attention")
    await expect(page.get_by_role("article").filter(has_text="Snoozed until")).to_have_count(2)
    await check_variants(page, "snoozed-attention", "Water leak")
    await press(page, "Settings")
    await check_screen(page, "snoozed-settings", "Keyboard")
    await page.get_by_role("dialog").get_by_role("button", name="End the snooze of general").click()
    await expect(page.get_by_role("article").filter(has_text="Snoozed until")).to_contain_text(["garage"])
    await expect(page.locator(".snooze")).to_have_count(2)  # of garage, here and in the dialog


@pytest.mark.slow
async def test_mentions_are_completed_and_highlighted(team: Team, open_page: OpenPage) -> None:
    page = await open_page(team.ada)
    await team.general.send("@ada, can you ask @bea or @nobody?")
    await team.general.send("thanks @bea")
    await expect(page.locator(".message mark")).to_have_text(["@ada", "@bea", "@bea"])
    await expect(page.locator(".message.mentioned")).to_contain_text(["can you ask"])
    await check_variants(page, "mentions", "thanks")

    await composer(page).press_sequentially("hi @b")
    await expect(page.get_by_role("option")).to_have_text(["bbea", "bbob"])  # with initials; ben is not a member
    await check_variants(page, "mention-completion", "thanks")
    await page.keyboard.press("ArrowDown")
    await expect(page.get_by_role("option", selected=True)).to_contain_text("bob")
    await page.keyboard.press("Enter")
    await expect(composer(page)).to_have_value("hi @bob ")
    await composer(page).press_sequentially("@")
    await page.get_by_role("option", name="bea").click()
    await page.keyboard.type("@bo")
    await expect(page.get_by_role("option")).to_have_count(1)
    await page.keyboard.press("Escape")
    await expect(page.get_by_role("option")).to_have_count(0)
    await page.keyboard.press("Enter")
    await expect(bodies(page).last).to_have_text("hi @bob @bea @bo")


@pytest.mark.slow
async def test_direct_messages(team: Team, open_page: OpenPage) -> None:
    page = await record_notifications(await open_page(team.ada))
    section = page.get_by_role("region", name="Direct messages")
    direct = await team.bob.direct("ada")
    await wait_notification(page, "bob wants to message you")
    await expect(page).to_have_title("(1) unibus")
    await section.get_by_role("link", name="Request").click()
    await check_variants(page, "message-request", "bob wants to message you")
    await press(page, "Accept")
    await expect(composer(page)).to_be_visible()
    await expect(section.get_by_role("link")).to_have_text(["@bob"])

    await press(page, "New direct message")
    await expect(page.get_by_label("Person")).to_be_focused()
    await page.get_by_label("Person").select_option("bea")
    await check_variants(page, "new-direct-message", "Nobody else can ever join")
    await submit(page, "Open")
    await expect(page.locator(".bar h1")).to_have_text("@bea")
    await say(page, "hello")
    await expect(bodies(page)).to_have_text(["hello"])
    await direct.send("got a minute?")
    assert (await wait_notification(page, "bob"))["body"] == "got a minute?"
    await expect(section.get_by_role("link")).to_contain_text(["@bea", "@bob"])
    await expect(page.get_by_role("region", name="Rooms").get_by_role("link")).to_have_text(["general", "ops"])
    await page.evaluate("location.hash = '/menu'")
    await check_variants(page, "direct-messages", "1 unread")
