"""The Storage page shows each room's real size and limits, and a limit that endangers jobs needs a confirmation."""

import re
from pathlib import Path

import pytest
from playwright.async_api import Locator, Page, expect

from tests.support.bus import RunningBus, run_bus
from tests.support.polling import eventually
from tests.support.ui import account_of
from tests.system.ui.pages import Chat, OpenPage, check_all_variants, check_variants, press, see, submit, visit

pytestmark = pytest.mark.asyncio(loop_scope="module")


def cell(page: Page, room: str, column: str) -> Locator:
    return page.get_by_role("row").filter(has_text=room).locator(f"[data-label='{column}']")


@pytest.mark.slow
async def test_sizes_after_a_restart_and_a_purge(node: RunningBus, open_page: OpenPage, tmp_path: Path) -> None:
    await node.bootstrap()
    async with node.connect_as("ada") as ada:
        photos = await ada.create_room("photos")
        chat = await ada.create_room("chat")
        await photos.set_retention(max_age=36 * 3600, max_bytes=None)
        for _ in range(120):
            await photos.send(bytes(100_000))
        await photos.send("short")
        for _ in range(300):
            await chat.send("short")
        await chat.send(bytes(100_000))
    await node.stop()
    await node.start()

    page = await open_page(account_of("ada", node.url, tmp_path))
    await see(page, "End-to-end encrypted")
    await visit(page, "Storage")
    await expect(cell(page, "photos", "Size of messages")).to_have_text("11.5 MiB")
    await expect(cell(page, "chat", "Size of messages")).to_have_text(re.compile(r"^1[5-9]\d(\.\d)? KiB$"))
    await expect(cell(page, "photos", "Age limit")).to_have_text("36 hours")
    await check_all_variants(page, "storage", "36 hours")

    async with node.connect_as("ada") as ada:
        room = await ada.room("photos")
        await room.set_retention(max_age=36 * 3600, max_bytes=10 * 2**20)

        async def is_purged() -> bool:
            return (await ada.admin.room_usage())[0].frames < 121

        await eventually(is_purged)
    await page.reload()
    await expect(cell(page, "photos", "Size of messages")).to_have_text(re.compile(r"^(9\.9|10) MiB$"))
    await visit(page, "photos")
    await press(page, "Room details")
    await see(page, "36 hours")


async def test_size_is_unknown_while_the_node_measures(
    open_page: OpenPage, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("unibus.server.broker.filestore.block_totals.REST_FACTOR", 1e9)
    async with run_bus(tmp_path / "data", users=["ada"]) as bus, bus.connect_as("ada") as ada:
        await (await ada.create_room("chat")).send("short")
        page = await open_page(account_of("ada", bus.url, tmp_path))
        await see(page, "End-to-end encrypted")
        await visit(page, "Storage")
        await expect(cell(page, "chat", "Size of messages")).to_have_text("Unknown")
        await check_all_variants(page, "storage-unknown", "still measuring")


async def test_a_first_visit_asks_again_soon(chat: Chat) -> None:
    page = chat.page
    await page.clock.install()
    await visit(page, "Storage")
    await see(page, "Size of files")
    async with page.expect_request("**/api/storage", timeout=20_000):  # the usual interval is longer
        await page.clock.fast_forward(2000)


async def test_rooms_of_one_name_can_be_told_apart(node: RunningBus, open_page: OpenPage, tmp_path: Path) -> None:
    name = "the room with a name that is too long for the sidebar"
    await node.bootstrap("bob")
    async with node.connect_as("ada") as ada, node.connect_as("bob") as bob:
        await ada.admin.set_role("bob", "admin")  # so that ada needs no invitation
        namesakes = [await ada.create_room(name), await bob.create_room(name)]
        await namesakes[1].add("ada")
        ended = await ada.direct("bob")
        await (await bob.direct("ada")).leave()
        await ada.direct("bob")
    page = await open_page(account_of("ada", node.url, tmp_path))
    sidebar = page.get_by_role("navigation")
    for room in namesakes:
        await expect(sidebar.get_by_text(room.id[:8])).to_be_in_viewport(ratio=1)
    await expect(sidebar.get_by_role("link", name="@bob").filter(has_text="ended")).to_contain_text(ended.id[:8])

    await visit(page, "Storage")
    for room in namesakes:
        await expect(page.get_by_role("row").filter(has_text=room.id[:8])).to_contain_text(name)
    await expect(page.get_by_role("row").filter(has_text=ended.id[:8])).to_contain_text("ended")
    await check_variants(page, "storage-namesakes", "All rooms")
    await page.evaluate("location.hash = '/menu'")
    await check_variants(page, "sidebar-namesakes", "Direct messages")


async def test_a_limit_that_endangers_a_job_is_confirmed(open_page: OpenPage, tmp_path: Path) -> None:
    async with run_bus(tmp_path / "data", users=["ada"]) as bus, bus.connect_as("ada") as ada:
        room = await ada.create_room("jobs")
        await room.queue("mail").enqueue("next week", delay=7 * 86_400)
        page = await open_page(account_of("ada", bus.url, tmp_path))
        await visit(page, "jobs")
        await press(page, "Room details")
        await press(page, "Change retention")
        await page.get_by_label("Maximum age").select_option(value="86400")
        await press(page, "Save")
        await see(page, "can delete unfinished jobs (1 in queue mail)")
        assert (await ada.room("jobs")).retention.max_age is None
        await submit(page, "Save anyway")
        assert (await ada.room("jobs")).retention.max_age == 86_400
