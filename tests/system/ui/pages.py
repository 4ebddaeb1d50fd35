"""What a user does on the page. Set UI_SCREENSHOTS to a directory to save a picture of every checked screen."""

import os
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import NamedTuple

from axe_playwright_python.async_playwright import Axe  # type: ignore[import-untyped]
from playwright.async_api import Locator, Page, expect

from tests.support.polling import eventually
from unibus import Room
from unibus.apps.ui.session.account import Account

OpenPage = Callable[[Account | str], Awaitable[Page]]
"""Opens a tab, for an account that it serves or for the link of a running interface."""
# A screen scrolls inside the window, so the document's width alone shows nothing. Only a message may scroll sideways.
FIND_OVERFLOW = """() => [...document.querySelectorAll("html, .bar, .page, .page .card, .timeline, dialog > article")]
    .filter((element) => element.scrollWidth > element.clientWidth)
    .map((element) => `${element.localName}.${element.className}: ${element.scrollWidth} > ${element.clientWidth}`)"""

# The encrypted values and files that the page has stored, as text with a character for each byte.
READ_STORAGE = """async () => {
    const values = Object.keys(localStorage).filter((key) => key.startsWith("encrypted "));
    const texts = values.map((key) => atob(localStorage[key]));
    if (!(await indexedDB.databases()).length) return texts;
    const finish = (request) => new Promise((resolve) => request.onsuccess = () => resolve(request.result));
    const database = await finish(indexedDB.open("unibus"));
    const files = await finish(database.transaction("files").objectStore("files").getAll());
    database.close();
    return [...texts, ...files.map((bytes) => String.fromCharCode(...bytes))];
}"""


class Chat(NamedTuple):
    """One room, open in ada's page and in the client of bob, its owner."""

    page: Page
    room: Room


def composer(page: Page) -> Locator:
    return page.get_by_label("Message", exact=True)


def bodies(page: Page) -> Locator:
    return page.locator(".timeline .prose")


async def say(page: Page, text: str) -> None:
    await composer(page).fill(text)
    await composer(page).press("Enter")


async def attach(page: Page, name: str, content: bytes) -> None:
    await page.locator("[type=file]").set_input_files({"name": name, "mimeType": "text/plain", "buffer": content})


async def press(page: Page | Locator, *buttons: str) -> None:
    for name in buttons:
        button = page.get_by_role("button", name=name, exact=True)
        await expect(button).to_be_enabled()  # unlike a click, a key press does not wait for this
        await button.press("Enter")


async def submit(page: Page, button: str) -> None:
    await press(page.get_by_role("dialog"), button)
    await expect(page.get_by_role("dialog")).to_have_count(0)


async def visit(page: Page, link: str) -> None:
    await page.get_by_role("navigation").get_by_role("link", name=link).click()
    await expect(page.locator(".bar h1")).to_have_text(link)


async def see(page: Page, text: str) -> None:
    await expect(page.get_by_text(text).first).to_be_visible()


async def wait_until_stored(page: Page, count: int) -> str:
    """Wait until the browser has stored `count` drafts, outboxes and files, and return what is on its disk."""
    await eventually(lambda: page.evaluate(f"({READ_STORAGE})().then((stored) => stored.length === {count})"))
    return "".join(await page.evaluate(READ_STORAGE))


async def open_security_details(page: Page) -> None:
    await page.get_by_text("Security details").click()


async def check_screen(page: Page, name: str, text: str, *, part: str | None = None) -> None:
    """Wait for `text`, and require that axe-core finds nothing serious and that the page fits the window.

    The picture shows the whole window, or only the element with the selector `part`.
    """
    await see(page, text)
    if directory := os.environ.get("UI_SCREENSHOTS"):
        subject = page.locator(part) if part else page
        await subject.screenshot(path=Path(directory, f"{name}.png"), caret="initial")
    if not await page.evaluate("'axe' in window"):
        await page.evaluate(Axe().axe_script)
    findings = await page.evaluate(
        """async () => (await axe.run({preload: false, resultTypes: ["violations"]})).violations
            .filter((rule) => ["serious", "critical"].includes(rule.impact))
            .map((rule) => `${rule.id}: ${rule.nodes[0].html} ${rule.nodes[0].failureSummary}`)"""
    )
    assert not findings, f"{name}: {findings}"
    assert await page.evaluate(FIND_OVERFLOW) == [], name


async def check_variants(page: Page, name: str, text: str) -> None:
    """Check a screen in the light theme, and in the dark one on a phone."""
    await check_screen(page, name, text)
    size = page.viewport_size
    assert size is not None
    await page.emulate_media(color_scheme="dark")
    await page.set_viewport_size({"width": 390, "height": 800})
    await check_screen(page, f"{name}-narrow-dark", text)
    await page.emulate_media(color_scheme="light")
    await page.set_viewport_size(size)


async def check_all_variants(page: Page, name: str, text: str) -> None:
    """Check a screen on a phone and on a computer, in both themes."""
    for width, height in ((390, 800), (1280, 860)):
        await page.set_viewport_size({"width": width, "height": height})
        await page.emulate_media(color_scheme="dark")
        await check_screen(page, f"{name}-{width}-dark", text)
        await page.emulate_media(color_scheme="light")
        await check_screen(page, f"{name}-{width}-light", text)
