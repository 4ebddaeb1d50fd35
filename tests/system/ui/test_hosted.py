"""A person with only a phone, from the link to their own computer, with `unibus ui --host-users` behind Caddy."""

import asyncio
import json
import re
import shutil
from contextlib import suppress
from pathlib import Path

import pytest
from playwright.async_api import Browser, Page, expect
from playwright.async_api import TimeoutError as BrowserTimeoutError

from tests.support.browser import launch_chromium
from tests.support.bus import RunningBus
from tests.support.cli import CliUser
from tests.support.firefox import launch_firefox
from tests.support.polling import eventually
from tests.support.push_service import Subscriber
from tests.support.webkit import launch_webkit
from tests.system.ui.conftest import TIMEOUT_MS
from tests.system.ui.pages import check_screen, composer, see
from tests.system.ui.test_phone import FAKE_PUSH, PHONE, STORY_TIMEOUT, Story, story, tap  # noqa: F401 - a fixture

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.timeout(STORY_TIMEOUT), pytest.mark.slow]
HOSTING = ("--host-users", "2")
JARGON = re.compile(r"unibus [a-z]+ [a-z]+|unibus ui|\bkeys?\b|epoch|fingerprint|\.nk\b", re.IGNORECASE)


async def check_plain(page: Page, name: str, text: str) -> None:
    await check_screen(page, f"hosted-{name}", text)
    assert not JARGON.findall(await page.locator("body").inner_text()), name


async def invite(story: Story, node: RunningBus) -> str:  # noqa: F811
    async with node.connect_as("ada") as ada:
        return f"{story.origin}/#invite={(await ada.admin.invite_user(handle='gran', host=story.origin)).text}"


async def tap_until(page: Page, button: str, text: str) -> None:
    """A card ignores a tap if it has just moved."""
    async with asyncio.timeout(TIMEOUT_MS / 1000):
        while not await page.get_by_text(text).count():
            with suppress(BrowserTimeoutError):
                if await (jump := page.get_by_role("button", name="Jump to latest")).count():  # a retry has scrolled
                    await jump.tap(timeout=2000)
                await asyncio.sleep(1)  # a tap may scroll, so the card would never stand still between attempts
                await page.get_by_role("button", name=button, exact=True, disabled=False).tap(timeout=2000)


async def send(page: Page, text: str) -> None:
    await composer(page).fill(text)
    await tap(page, "Send")


async def test_story_in_chromium(story: Story, node: RunningBus, tmp_path: Path) -> None:  # noqa: F811
    subscribers: list[Subscriber] = []
    errors: list[str | None] = []

    def subscribe(key: str) -> object:
        subscribers.append(story.service.subscribe(key))
        return subscribers[-1].to_json()

    async def open_phone(browser: Browser, link: str) -> Page:
        phone = await browser.new_context(**PHONE)
        phone.set_default_timeout(TIMEOUT_MS)
        phone.on("weberror", lambda event: errors.append(event.error.stack))
        await phone.expose_function("subscribe", subscribe)
        await phone.add_init_script(FAKE_PUSH)
        await (page := await phone.new_page()).goto(link)
        return page

    async def operate(*arguments: str) -> str:
        return await asyncio.to_thread(story.ada.run_ok, *arguments)

    async with launch_chromium("--ignore-certificate-errors") as browser:
        async with story.running(*HOSTING):
            link = await invite(story, node)
            page = await open_phone(browser, f"{link}.")  # as at the end of a sentence
            await check_plain(page, "join", "ada invites you")
            await tap(page, "Join")
            await check_plain(page, "joined", "Welcome, gran")
            await page.context.grant_permissions(["notifications"])
            await tap(page, "Turn on notifications")
            await tap(page, "Get a code")
            await check_plain(page, "code", "Never give it to anyone")
            tablet = await open_phone(browser, link)
            await check_plain(tablet, "spent", "This link has been used")
            await tablet.get_by_role("link", name="Type a code").tap()
            await tablet.get_by_label("Pairing code").fill(await page.locator(".groups").inner_text())
            await check_plain(tablet, "pair", "Get one under Settings")
            await tap(tablet, "Pair")
            await check_plain(tablet, "confirm", "Are you gran?")
            await tap(tablet, "Yes, continue")
            await see(tablet, "Welcome, gran")
            await tap(page, "Close")

            await (room := await story.bob.create_room("family")).add("gran")
            await page.goto(f"{story.origin}/#/{room.id}")
            await tap(page, "Accept")
            await send(page, "hello all")
            await page.locator("input[type=file]").set_input_files(story.photo)
            await tap(page, "Send")
            await expect(page.get_by_alt_text("Preview of photo.png")).to_be_visible()
            await room.rotate()
            await room.send("the cellar is wet", headers={"priority": "5"})
            await tap_until(page, "Acknowledge", "Closed by gran")
            approval = asyncio.create_task(room.ask("Dinner at six?", ["gran"], timeout=STORY_TIMEOUT))
            await tap_until(page, "approve", "gran decided")
            assert await approval
            await check_plain(page, "chat", "gran decided: approve")
            await tap(page, "Search")
            await check_plain(page, "search", "which sees your words")
            await tap(page, "Close")
            await tap(page, "Room details")
            await check_plain(page, "details", "Leave the room")
            await tap(page, "Close")
            await page.get_by_role("link", name="Menu").tap()
            await tap(page, "Settings")
            await check_plain(page, "settings", "Browser 2")
            await tap(page, "Close")

        async with story.running(*HOSTING):  # a restart needs nothing from them
            async with page.expect_response("**/is_own") as is_own:
                await page.goto(link)
            assert await (await is_own.value).json()  # so that no dialog greets them
            await (await story.bob.direct("gran")).send("are you there?")
            while (await subscribers[0].receive())["title"] != "bob wants to message you":
                pass
            await page.goto(f"{story.origin}/#/{room.id}")
            await node.stop()
            await asyncio.to_thread(shutil.copytree, node.data_dir, tmp_path / "old")
            await check_plain(page, "outage", "Reconnecting")
            await node.start()
            await send(page, "back again")
            await anext(item async for item in room.messages("start") if item.data == b"back again")
            await room.set_topic("this will be lost")
            await see(page, "bob set the topic")
            await node.stop()
            await asyncio.to_thread(shutil.rmtree, node.data_dir)
            await asyncio.to_thread((tmp_path / "old").rename, node.data_dir)
            await node.start()
            await check_plain(page, "rollback", "The server has rolled back")
            assert "room family" in await operate("rollback", "accept", "--yes")
            await expect(page.get_by_text("The server has rolled back")).to_have_count(0)
            await send(page, "after the restore")
            await check_plain(page, "restored", "after the restore")

            assert re.search(r"gran +2 ", await operate("ui", "hosted", "list"))
            new = await open_phone(browser, json.loads(await operate("--json", "ui", "hosted", "reset", "gran"))["url"])
            for old in (page, tablet):
                await see(old, "Pair this browser")
            await tap(new, "Pair")
            await tap(new, "Yes, continue")
            await new.locator(".workspace").wait_for()
            await new.goto(f"{story.origin}/#/{room.id}")
            await see(new, "hello all")

            laptop = CliUser(tmp_path / "laptop")
            await asyncio.to_thread(move_out, story.ada, laptop)
            await see(new, "Pair this browser")
            await eventually(lambda: not any(story.ada.home.glob("*.hosted/*")))  # after it has signed the browsers out
            assert await operate("--json", "ui", "hosted", "list") == ""
            await asyncio.to_thread(laptop.run_ok, "send", "family", "from my laptop")
            assert "hello all" in (await asyncio.to_thread(laptop.run, "tail", "family", "--no-follow", "-n", "50")).out
            assert list(story.ada.home.glob("*.hosted/*")) == []
    assert errors == []


def move_out(operator: CliUser, laptop: CliUser) -> None:
    failing = operator.start("--json", "ui", "hosted", "release", "gran")
    assert failing.stdout
    token = json.loads(failing.stdout.readline())["token"]
    refused = laptop.start("device", "link", "--created-by-me", token)
    # The advice `unibus device add` would link the laptop to the operator's own user.
    assert "run unibus ui hosted release gran again" in operator.finish(failing, b"wrong digits\n").err
    assert laptop.finish(refused).status != 0

    release = operator.start("--json", "ui", "hosted", "release", "gran")
    assert release.stdout
    linking = laptop.start(
        "--json", "device", "link", "--created-by-me", json.loads(release.stdout.readline())["token"]
    )
    assert linking.stdout
    digits = json.loads(linking.stdout.readline())["digits"]
    assert "unibus device revoke first" in operator.finish(release, f"{digits}\n".encode()).err
    assert laptop.finish(linking).status == 0
    laptop.run_ok("device", "revoke", "first", "--yes")


async def test_joining_in_firefox(story: Story, node: RunningBus, tmp_path: Path) -> None:  # noqa: F811
    async with launch_firefox(tmp_path / "push", {}) as firefox, story.running(*HOSTING):
        await firefox.call("Navigate", url=await invite(story, node))
        await firefox.click(".pair button")
        await firefox.wait_for("document.querySelector('.workspace')?.textContent.includes('Welcome, gran')")


async def test_joining_in_webkit(story: Story, node: RunningBus, tmp_path: Path) -> None:  # noqa: F811
    async with launch_webkit(tmp_path) as webkit, story.running(*HOSTING):
        await webkit.call("url", url=await invite(story, node))
        await webkit.click(".pair button")
        await webkit.find(".workspace")
