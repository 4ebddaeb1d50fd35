"""What pages say while the bus is down or the browser is offline, and once that has ended."""

import re
from pathlib import Path

import pytest
from playwright.async_api import expect

from tests.support.bus import RunningBus
from tests.support.ui import account_of
from tests.system.ui.pages import Chat, OpenPage, check_variants, press, see, visit
from unibus.deploy.ports import free_ports

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.timeout(200)]
# Only a reconnection can then refresh a page.
STOP_POLLING = """() => {
    const start = window.setTimeout;
    window.setTimeout = (callback, ms) => (ms >= 5000 ? 0 : start(callback, ms));
}"""


async def test_jobs_and_latest_blame_the_bus(chat: Chat, node: RunningBus) -> None:
    page, room = chat
    await room.queue("mail").enqueue("a job")
    await press(page, "Jobs")
    await see(page, "a job")
    latest = await page.context.new_page()
    await latest.goto(page.url)
    await press(latest, "Latest")
    await see(latest, "silent for over")
    await node.kill()
    for name, tab in (("jobs", page), ("latest", latest)):
        await check_variants(tab, f"{name}-bus-down", "The bus is down")
        await expect(tab.get_by_text("This browser cannot reach")).to_have_count(0)


async def test_needs_attention_is_refreshed_on_reconnection(chat: Chat) -> None:
    page, room = chat
    await page.evaluate(STOP_POLLING)
    await visit(page, "Needs attention")
    await room.send_question("Restart db-1?", ["ada"], timeout=10)
    await see(page, "Restart db-1?")
    await page.context.set_offline(True)
    await expect(page.get_by_role("link", name="Needs attention").locator(".count")).to_have_count(0)
    await see(page, "This page has lost its connection")
    await page.context.set_offline(False)
    await see(page, "Nothing needs you")


async def test_the_first_screen_names_the_nodes_that_are_down(open_page: OpenPage, tmp_path: Path) -> None:
    urls = sorted(f"http://127.0.0.1:{port}" for port in free_ports(2))
    page = await open_page(account_of("ada", ",".join(urls), tmp_path))
    await expect(page.locator(".notice")).to_have_text([re.compile(f"^{url} does not answer") for url in urls])
