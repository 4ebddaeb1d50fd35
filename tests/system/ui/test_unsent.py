"""What the user has written is kept through outages, reloads and closed tabs, and the page says what became of it."""

import asyncio
import io
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
import segno
from playwright.async_api import Locator, Page, expect

from tests.support.bus import RunningBus
from tests.system.ui.pages import (
    Chat,
    attach,
    bodies,
    check_variants,
    composer,
    press,
    say,
    see,
    visit,
    wait_until_stored,
)
from unibus import Alert

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.timeout(200)]
REFUSE_FILES = """() => {
    const { put } = IDBObjectStore.prototype;
    IDBObjectStore.prototype.put = function (...parameters) {
        const request = put.apply(this, parameters);
        this.transaction.abort(); // as when the disk is full
        return request;
    };
}"""


def sidebar_link(page: Page, name: str) -> Locator:
    return page.get_by_role("navigation").get_by_role("link", name=name)


@asynccontextmanager
async def outage(node: RunningBus, page: Page) -> AsyncIterator[None]:
    await node.kill()
    await see(page, "Reconnecting")
    yield
    await node.start()


@asynccontextmanager
async def losing_sends(page: Page) -> AsyncIterator[None]:
    """Only this browser's messages fail, so that other members can go on."""
    await page.route("**/messages", lambda route: route.abort())
    yield
    await page.unroute("**/messages")


async def test_a_file_and_its_followers_outlast_a_reload_and_the_tab(chat: Chat, node: RunningBus) -> None:
    page, room = chat
    page.on("dialog", lambda prompt: prompt.accept())
    waiting = ["Waiting for the connection"] * 2
    async with outage(node, page):
        await attach(page, "notes.txt", b"secret notes")
        await say(page, "with a file")
        await say(page, "behind it")
        await composer(page).fill("half written")
        await expect(page.locator(".pending small")).to_have_text(waiting)
        await expect(sidebar_link(page, "ops")).to_contain_text("Not sent")
        await check_variants(page, "unsent", "notes.txt")
        await wait_until_stored(page, 0)  # unibus ui has taken everything over

        await page.reload()
        await expect(page.locator(".pending small")).to_have_text(waiting)
        successor = await page.context.new_page()
        await page.close()  # without `beforeunload`, as a phone does
        await successor.goto(page.url)
        await expect(successor.locator(".pending small")).to_have_text(waiting)
        await expect(composer(successor)).to_have_value("half written")
        bystander = await successor.context.new_page()
        await bystander.goto(page.url)
        await see(bystander, "Reconnecting")

    for tab in (successor, bystander):
        await expect(bodies(tab)).to_have_text(["with a file", "behind it"])
        await expect(tab.locator(".pending, .unsent")).to_have_count(0)
    first, _ = await room.history(5)
    assert first.attachment is not None
    download = io.BytesIO()
    await room.get_blob(first.attachment, download)
    assert (first.attachment.name, download.getvalue()) == ("notes.txt", b"secret notes")
    await composer(successor).fill("")
    await wait_until_stored(successor, 0)


async def test_a_file_that_cannot_be_kept_is_announced_and_blocks_nothing(chat: Chat) -> None:
    page, _ = chat
    page.on("dialog", lambda prompt: prompt.accept())
    await page.evaluate(REFUSE_FILES)
    await page.route("**/files?*", lambda route: route.abort())
    await attach(page, "large.txt", bytes(20_000))
    await say(page, "with a file")
    await say(page, "behind it")
    await expect(page.locator(".pending small")).to_have_text(["Sending… · Keep this page open", "Sending…"])
    await page.reload()
    await expect(bodies(page)).to_have_text(["behind it"])
    await check_variants(page, "lost-file", "Attach the file again")
    await press(page, "Dismiss")
    await expect(page.locator(".pending, .unsent")).to_have_count(0)


async def test_write_an_answer_replies_even_after_leaving_the_room(chat: Chat) -> None:
    page, room = chat
    region = asyncio.create_task(room.ask_text("Which region?", ["ada"]))
    await visit(page, "Needs attention")
    await press(page, "Write an answer")
    await expect(page.locator(".revealed")).to_contain_text("Which region?")
    await expect(composer(page)).to_be_focused()
    await page.keyboard.type("eu-west")
    await check_variants(page, "write-an-answer", "Replying to bob: Which region?")

    await visit(page, "People")
    await page.route("**/items?*", lambda route: route.abort())  # the answer need not wait for the question's state
    await page.reload()
    await visit(page, "ops")
    await see(page, "Replying to bob: Which region?")
    await expect(composer(page)).to_have_value("eu-west")
    await composer(page).press("Enter")
    await expect(composer(page)).to_have_value("")
    assert await region == "eu-west"
    await expect(page.locator(".pending, .replying")).to_have_count(0)


async def test_answers_that_came_too_late_say_so(chat: Chat) -> None:
    page, room = chat
    await visit(page, "Needs attention")
    await room.send_question("Deploy on time?", ["ada"])
    await press(page, "approve")
    await see(page, "Nothing needs you")

    async with losing_sends(page):
        await room.send_question("Restart db-1?", ["ada"], timeout=10)
        await press(page, "approve")
        await expect(page.locator(".question")).to_have_count(0)  # the deadline has passed
        await expect(page.locator(".pending")).to_contain_text("Sending…")
    await check_variants(page, "late-answer", "This did not count: “Restart db-1?” had expired")
    await expect(page.get_by_text("Nothing needs you")).to_have_count(0)
    await expect(sidebar_link(page, "ops")).to_contain_text("Check reply")
    await page.reload()
    await visit(page, "ops")
    await see(page, "This did not count")
    await say(page, "not blocked")
    await expect(bodies(page).last).to_have_text("not blocked")
    await press(page, "Dismiss")

    await visit(page, "Needs attention")
    await room.send(Alert("91%", title="Disk", priority=3, sequence_id="disk", status="firing"))
    async with losing_sends(page):
        await press(page, "Acknowledge")
        await see(page, "Sending…")
        await room.send(Alert("99%", title="Disk", priority=5, sequence_id="disk", status="firing"))
    await see(page, "changed before your reply arrived, and is still open")


async def test_an_image_and_a_quote_load_after_an_outage(chat: Chat, node: RunningBus) -> None:
    page, room = chat
    await visit(page, "People")
    original = await room.send("the original")
    await asyncio.gather(*(room.send_nowait(f"routine {number}") for number in range(120)))
    image = io.BytesIO()
    segno.make_qr("photo").save(image, kind="png")
    blob = await room.put_blob(io.BytesIO(image.getvalue()), "photo.png")
    reply = await room.send("look", attachment=blob, reply_to=original)
    await expect(sidebar_link(page, "ops")).to_contain_text("99+")

    failing = re.compile(r"/(files|messages)/")
    await page.route(failing, lambda route: route.fulfill(status=502, body="<h1>Bad Gateway</h1>"))
    await page.evaluate(
        "(route) => { location.hash = route; }", f"/{room.id}/{reply.sequence}.{reply.offset}/{reply.id}"
    )
    await see(page, "The server is not responding")
    await see(page, "The original message cannot be loaded right now")
    async with outage(node, page):
        await page.unroute(failing)
    await expect(page.get_by_alt_text("Preview of photo.png")).to_be_visible()
    await expect(page.locator(".quote")).to_contain_text("the original")
