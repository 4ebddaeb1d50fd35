"""A room's Latest view shows which machine is silent."""

import asyncio
import json
import re
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
from playwright.async_api import Locator, Page, Route, expect

from tests.support import device_reports
from tests.support.builders import identity
from tests.support.bus import RunningBus
from tests.support.cli import CliUser
from tests.support.ui import account_of
from tests.system.ui.pages import (
    Chat,
    OpenPage,
    bodies,
    check_all_variants,
    check_screen,
    check_variants,
    press,
    see,
    visit,
)
from unibus import connect

pytestmark = pytest.mark.asyncio(loop_scope="module")
MACHINES = ("db", "web-2", "web-10")
HOSTILE = {"cpu": "<img src=x onerror=alert(1)>\u202e", "__proto__": 1, "Name": "x" * 5000, "disk": -1.7e308}
FIND_CUT_READINGS = """() => [...document.querySelectorAll("th.key bdi:last-child, .reading")]
    .filter((element) => element.scrollWidth > element.clientWidth)
    .map((element) => element.textContent)"""
READ_VISIBLE_NUMBERS = """() => [...document.querySelectorAll(".reading")].map((reading) => {
    const isWrapped = reading.firstChild.getBoundingClientRect().top >= reading.getBoundingClientRect().bottom - 1;
    return isWrapped ? reading.dataset.short : reading.textContent;
})"""


def names(page: Page) -> Locator:
    return page.get_by_role("rowheader")


def row(page: Page, handle: str) -> Locator:
    return page.get_by_role("row").filter(has=page.get_by_title(handle, exact=True))


@pytest.mark.timeout(300)
async def test_latest_view(node: RunningBus, open_page: OpenPage, tmp_path: Path) -> None:
    await node.bootstrap("watcher", *MACHINES)
    async with AsyncExitStack() as stack:
        ada = await stack.enter_async_context(node.connect_as("ada"))
        room = await ada.create_room("fleet")
        await room.add("watcher", role="reader")
        for name in MACHINES:
            await room.add(name)
        clients = [await stack.enter_async_context(node.connect_as(name)) for name in MACHINES]
        db, web2, web10 = [await client.room(room.id) for client in clients]
        await db.send({"cpu": 9, "disk": 0.1 + 0.2})
        await web2.send('{"cpu": 10, "disk": 7}')  # as a line from `unibus send`, without a content type

        page = await open_page(account_of("ada", node.url, tmp_path))
        await expect(bodies(page)).to_have_count(2)
        await press(page, "Latest")
        await expect(page.get_by_role("button", name="Latest", exact=True)).to_be_focused()
        await expect(page.get_by_role("columnheader")).to_have_text(["Name", "Last message", "cpu", "disk"])
        await expect(names(page)).to_have_text(["web-10", "ada you", "db", "web-2"])
        await expect(row(page, "db").get_by_role("cell")).to_have_text([re.compile("now|ago"), "9", "0.3"])
        await expect(row(page, "web-10")).to_contain_text("Silent No message")
        await expect(row(page, "ada")).not_to_contain_text("Silent")
        await see(page, "1 of 3 silent for over 90 s")

        # Sorting and filtering work by keyboard, and rows do not move under the pointer.
        await press(page, "cpu")
        await expect(names(page)).to_have_text(["web-2", "db", "ada you", "web-10"])
        await row(page, "db").hover()
        await see(page, "Rows stay in place")
        await db.send({"cpu": 99, "disk": 1})
        await expect(row(page, "db")).to_contain_text("99")
        await expect(names(page)).to_have_text(["web-2", "db", "ada you", "web-10"])
        await page.mouse.move(0, 0)
        await expect(names(page)).to_have_text(["db", "web-2", "ada you", "web-10"])
        await page.get_by_label("Filter by name").fill("WEB")
        await expect(names(page)).to_have_text(["web-2", "web-10"])
        await page.get_by_label("Filter by name").fill("")

        # A deleted message leaves the row and its sparklines.
        await expect(row(page, "db").locator("polyline")).to_have_count(2)
        await (await db.history(1))[0].delete()
        await expect(row(page, "db").get_by_role("cell").nth(1)).to_have_text("Deleted")
        await db.send({"cpu": 9, "disk": 1})
        await expect(row(page, "db").locator("polyline").first).to_have_attribute("points", "0.0,8.0 72.0,8.0")

        # One member can neither add columns nor insert markup.
        await web10.send(HOSTILE)
        await expect(row(page, "web-10")).to_contain_text("<img src=x onerror=alert(1)>⟨U+202E⟩")
        await expect(page.get_by_role("columnheader")).to_have_text(["Name", "Last message", "cpu", "disk", "Other"])
        await room.send("Replacing the disk of db today")

        spare = identity("spare")
        await clients[0].devices.add("spare", spare)
        async with connect(node.url, spare) as thief:
            await (await thief.room(room.id)).send({"cpu": 0, "disk": 0})
        await clients[0].devices.revoke("spare")
        await expect(row(page, "db")).to_contain_text("from spare, since revoked")
        await check_variants(page, "latest-hostile", "Replacing the disk")
        assert await page.locator(".latest-table").evaluate("table => table.scrollWidth <= table.clientWidth")
        await ada.admin.revoke_user("web-10")
        await expect(row(page, "web-10")).to_have_count(0)

        # A link to a message opens the chat, but the browser remembers the choice.
        [message] = await room.history(1)
        await page.evaluate("(route) => { location.hash = route; }", f"/{room.id}/{message.position}/{message.id}")
        await expect(page.locator(".revealed")).to_be_visible()
        await page.wait_for_url(re.compile(f"#/{room.id}$"))
        await page.reload()
        await expect(names(page)).to_have_count(3)

    # Without a connection the ages stand still, whatever the browser's clock says.
    await node.kill()
    await check_variants(page, "latest-offline", "The bus is down")
    ages = await page.locator("td.age").all_text_contents()  # a moved row has no inner text until it is drawn
    await page.evaluate("() => { const now = Date.now; Date.now = () => now() + 3_600_000; }")
    await press(page, "Last message", "Last message", "Last message")
    assert sorted(await page.locator("td.age").all_text_contents()) == sorted(ages)
    await node.launch()
    await see(page, "of 2 silent")


async def test_silent_machines_come_first_and_the_others_stand_still(
    node: RunningBus, open_page: OpenPage, tmp_path: Path
) -> None:
    async def add_seconds(route: Route) -> None:
        """Let time pass on the interface's clock, with other ages for each member."""
        update = await (await route.fetch()).json()
        for report in update["reports"] if update else []:
            report["at"] -= ages[report["handle"]]
        await route.fulfill(body=json.dumps(update))

    ages = {"ada": 4000, "db": 15, "web-2": 600, "web-10": 70}
    await node.bootstrap(*MACHINES)
    async with node.connect_as("ada") as ada:
        room = await ada.create_room("fleet")
        await room.send("Rebooting web-2")
        for name in MACHINES:
            await room.add(name)
            async with node.connect_as(name) as machine:
                await (await machine.room(room.id)).send({"cpu": 9})
        page = await open_page(account_of("ada", node.url, tmp_path))
        await page.route("**/latest?*", add_seconds)
        await press(page, "Latest")
        await page.get_by_label("Silent after").select_option("5 min")
        await see(page, "1 of 3 silent for over 5 min")
        await expect(names(page)).to_have_text(["web-2", "ada you", "db", "web-10"])
        await expect(page.get_by_role("row").filter(has_text="Silent")).to_have_text([re.compile("^web-2")])

        await page.reload()
        await room.send({"cpu": 1})  # an owner who reports is a machine too
        await see(page, "2 of 4 silent for over 5 min")
        await expect(names(page)).to_have_text(["ada you", "web-2", "db", "web-10"])
        await page.get_by_label("Silent after").select_option("1 day")
        await see(page, "0 of 4 silent for over 1 day")
        await page.get_by_role("button", name="Notifications: every message").click()
        await see(page, "do not notify while over ten have arrived here in the last hour")
        await page.unroute_all(behavior="ignoreErrors")


async def test_real_devices_show_their_readings(node: RunningBus, open_page: OpenPage, tmp_path: Path) -> None:
    columns = {
        device_reports.tasmota: "Total Yesterday Today Period Power ApparentPower",
        device_reports.telegraf: "usage_guest usage_idle usage_iowait usage_softirq usage_system usage_user",
        device_reports.shelly: "apower voltage current total tC tF",
        device_reports.zigbee2mqtt: "battery humidity linkquality pressure temperature voltage",
    }
    await node.bootstrap(*MACHINES)
    async with AsyncExitStack() as stack:
        ada = await stack.enter_async_context(node.connect_as("ada"))
        room = await ada.create_room("fleet")
        for name in MACHINES:
            await room.add(name)
        clients = [await stack.enter_async_context(node.connect_as(name)) for name in MACHINES]
        db, web2, web10 = [await client.room(room.id) for client in clients]
        page = await open_page(account_of("ada", node.url, tmp_path))
        await page.set_viewport_size({"width": 1280, "height": 800})
        await press(page, "Latest")

        for build_report, expected in columns.items():
            for step, machine in enumerate((db, web2, web10), 1):
                await machine.send(build_report(step))
            await expect(page.locator("th.key bdi:last-child")).to_have_text(expected.split())
            # The page polls, so it would miss a report that the next one replaced too soon.
            await expect(page.locator(".number")).to_have_count(3 * 6)
            for step, machine in enumerate((db, web2, web10), 5):
                await machine.send(build_report(step))
            await expect(page.locator(".sparkline")).to_have_count(3 * 6)
            assert await page.evaluate(FIND_CUT_READINGS) == []
            await check_variants(page, f"latest-{build_report.__name__}", "0 of 3 silent")

        # A device of another kind has no columns, so its text starts with its readings.
        await db.send(device_reports.tasmota(0))
        await expect(row(page, "db").get_by_role("cell").nth(1)).to_have_text(re.compile(r"^Total: 412\.500 · "))

        # Only a fraction loses digits.
        numbers = "1234567.8912345 99.9999999999 0.000000123456 12345678901234567890 1.2345678e21 2.50"
        shown = "1234567.891 99.999 0.000000123 12345678901234567890 1.234e21 2.50"
        report = ", ".join(f'"n{index}": {number}' for index, number in enumerate(numbers.split()))
        for machine in (db, web2, web10):
            await machine.send(f"{{{report}}}")
        await expect(row(page, "db").locator(".number")).to_have_text(shown.split())
        await check_variants(page, "latest-digits", "0 of 3 silent")


async def test_nothing_is_shown_as_empty_before_it_is_loaded(
    node: RunningBus, open_page: OpenPage, tmp_path: Path
) -> None:
    await node.bootstrap()
    async with node.connect_as("ada") as ada:
        await (await ada.create_room("fleet")).send({"cpu": 9})
    page = await open_page(account_of("ada", node.url, tmp_path))
    await expect(bodies(page)).to_have_count(1)
    await page.route("**/latest?*", lambda route: route.fulfill(body="null"))  # as while the node is slow
    await press(page, "Latest")
    await see(page, "Loading the latest message of 1 member")

    await node.kill()
    await page.unroute("**/latest?*")
    await see(page, "Could not load the latest messages")
    await visit(page, "Needs attention")
    await see(page, "This list may be out of date")
    await visit(page, "Cluster")
    await see(page, "No node answers")
    await expect(page.locator(".stat strong")).to_have_text(["0 of 1 node", "Unknown", "Unknown"])


@pytest.mark.slow
@pytest.mark.timeout(300)
async def test_demo_opens_its_fleet_on_the_latest_view(open_page: OpenPage, tmp_path: Path) -> None:
    newcomer = CliUser(tmp_path / "newcomer")
    demo = newcomer.start("ui", "--demo", "--no-browser", "--json")
    assert demo.stdout is not None
    page = await open_page(json.loads(await asyncio.to_thread(demo.stdout.readline))["url"])
    await visit(page, "fleet")
    await page.mouse.move(0, 0)
    await page.set_viewport_size({"width": 1180, "height": 548})
    await expect(row(page, "web-3")).to_contain_text("1 min ago", timeout=120_000)
    long_line = re.compile(r"(\S+ ){17}")  # for the picture
    await expect(row(page, "db-1").locator("polyline").first).to_have_attribute("points", long_line, timeout=120_000)
    await expect(names(page).first).to_have_text("web-3")
    await expect(page.locator(".sparkline")).to_have_count(7 * 3)
    await check_screen(page, "latest", "1 of 8 silent for over 30 s", part="main")
    await page.emulate_media(color_scheme="dark")
    await check_screen(page, "latest-dark", "1 of 8 silent")
    await page.set_viewport_size({"width": 390, "height": 800})
    await check_screen(page, "latest-narrow-dark", "1 of 8 silent")
    await page.set_viewport_size({"width": 1180, "height": 548})
    await visit(page, "Needs attention")
    await see(page, "1 of 8 machines silent")
    demo.terminate()
    assert newcomer.finish(demo).status == 0


async def test_columns_sort_by_value_and_by_age(node: RunningBus, open_page: OpenPage, tmp_path: Path) -> None:
    await node.bootstrap(*MACHINES)
    async with node.connect_as("ada") as ada:
        room = await ada.create_room("fleet")
        for name, load, heat in (("web-10", "0.5", "-10 °C"), ("db", "0.25", "2.5 °C"), ("web-2", "1.25", "-3 °C")):
            await room.add(name)
            async with node.connect_as(name) as machine:
                await (await machine.room(room.id)).send({"load": load, "heat": heat})
    page = await open_page(account_of("ada", node.url, tmp_path))
    await press(page, "Latest", "load")
    await expect(names(page)).to_have_text(["web-2", "web-10", "db", "ada you"])
    await press(page, "heat")
    await expect(names(page)).to_have_text(["db", "web-2", "web-10", "ada you"])
    await press(page, "Last message")
    await expect(names(page)).to_have_text(["ada you", "web-10", "db", "web-2"])
    await press(page, "Last message")
    await expect(names(page)).to_have_text(["web-2", "db", "web-10", "ada you"])
    await check_all_variants(page, "latest-sorted", "of 3 silent")


async def test_a_machine_that_is_also_a_worker_is_not_silent(chat: Chat) -> None:
    page, room = chat
    await room.send({"cpu": 42})
    stop = asyncio.Event()
    await room.queue("q").work(lambda _: asyncio.sleep(0), since="now", stop=stop, on_ready=stop.set)
    await press(page, "Latest")
    await expect(row(page, "bob")).to_contain_text("42")
    await expect(row(page, "bob")).not_to_contain_text("No message")


async def test_a_number_that_does_not_fit_keeps_its_size(chat: Chat) -> None:
    page, room = chat
    await room.send({"a": 123456789012, "b": 1234567.891, "c": "98765432109876", "d": -1.2345e-300, "e": -7, "f": 0})
    await press(page, "Latest")
    await expect(row(page, "bob")).to_contain_text("123456789012")
    await page.set_viewport_size({"width": 1050, "height": 800})
    assert await page.evaluate(READ_VISIBLE_NUMBERS) == ["123B", "1.23M", "98.8T", "-1.2E-300", "-7", "0"]
    await check_variants(page, "latest-numbers", "Last message")
    await page.set_viewport_size({"width": 1920, "height": 800})
    exact = ["123456789012", "1234567.891", "98765432109876", "-1.234e-300", "-7", "0"]
    assert await page.evaluate(READ_VISIBLE_NUMBERS) == exact
