"""Attaching and viewing files, and using the composer and the timeline with the keyboard."""

import io

import pytest
import segno
from playwright.async_api import Page, expect

from tests.system.ui.pages import Chat, bodies, check_variants, composer, press
from unibus._util.text import MARKDOWN

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.timeout(200)]


async def paste_screenshot(page: Page) -> None:
    await page.context.grant_permissions(["clipboard-read", "clipboard-write"])
    await page.evaluate(
        """async () => {
            const canvas = new OffscreenCanvas(1600, 900);
            const context = canvas.getContext("2d");
            context.fillStyle = "teal";
            context.fillRect(0, 0, 1600, 900);
            context.clearRect(400, 300, 800, 300);
            await navigator.clipboard.write([new ClipboardItem({"image/png": await canvas.convertToBlob()})]);
        }"""
    )
    await composer(page).press("Control+v")
    await expect(page.get_by_label("Files to send").locator("img")).to_have_js_property("naturalWidth", 1600)


@pytest.mark.slow
async def test_paste_caption_cancel_and_view(chat: Chat) -> None:
    page, room = chat
    await paste_screenshot(page)
    await composer(page).press("Escape")
    await expect(page.get_by_label("Files to send")).to_have_count(0)
    await paste_screenshot(page)
    await page.locator("[type=file]").set_input_files({"name": "wrong.txt", "mimeType": "text/plain", "buffer": b"a"})
    await composer(page).fill("The graph")
    await check_variants(page, "staged-files", "wrong.txt")
    await press(page, "Remove wrong.txt")
    await expect(composer(page)).to_be_focused()
    await page.keyboard.press("Enter")
    await expect(bodies(page)).to_have_text(["The graph"])
    [message] = await room.history(5)
    assert message.attachment is not None
    assert [blob.id for blob in await room.blobs()] == [message.attachment.id]

    await page.get_by_role("button", name="Open image.png").click()
    image = page.get_by_role("dialog").get_by_alt_text("image.png")
    await expect(image).to_be_in_viewport(ratio=0.99)
    await check_variants(page, "image", "Actual size")
    await page.get_by_label("Actual size").check()
    await expect(image).to_have_js_property("width", 1600)
    await page.keyboard.press("Escape")
    await expect(page.get_by_role("button", name="Open image.png")).to_be_focused()


async def test_a_small_file_with_a_huge_image_is_not_drawn(chat: Chat) -> None:
    page, room = chat
    image = io.BytesIO()
    segno.make_qr("a").save(image, kind="png", scale=200)  # 5,800 pixels square
    blob = await room.put_blob(io.BytesIO(image.getvalue()), "huge.png")
    await room.send("look", attachment=blob)
    await check_variants(page, "huge-image", "This image is too large to preview")
    await expect(page.locator(".timeline img")).to_have_count(0)


@pytest.mark.slow
async def test_enter_inside_a_code_fence(chat: Chat) -> None:
    page, room = chat
    code = "````sh\nrm *a*\n```\n\n````"
    await composer(page).press_sequentially(f"{code}\n")
    await expect(bodies(page).locator("code")).to_have_text("rm *a* ```")
    await composer(page).press_sequentially("```a```\n```\nopen")
    await composer(page).press("Control+Enter")
    await expect(bodies(page)).to_have_count(3)
    assert [message.text for message in await room.history(5)] == [code, "```a```", "```\nopen"]


async def test_the_timeline_is_one_tab_stop(chat: Chat) -> None:
    page, room = chat
    first = await room.send("first")
    await room.send("https://example.com", content_type=MARKDOWN, reply_to=first)
    await room.send("last")
    await expect(bodies(page)).to_have_count(3)
    messages = page.get_by_role("article")
    before, after = page.get_by_role("button", name="Jobs", exact=True), page.get_by_label("Attach files")
    await before.focus()
    for key, focused in [
        ("Tab", page.get_by_role("log")),
        ("Tab", after),
        ("Shift+Tab", page.get_by_role("log")),
        ("ArrowUp", messages.last),
        ("Home", messages.first),
        ("ArrowDown", messages.nth(1)),
        ("ArrowRight", page.locator(".quote")),
        ("ArrowRight", messages.get_by_role("link")),
        ("Shift+Tab", before),
        ("Tab", page.get_by_role("log")),
        ("End", messages.last),
        ("Tab", after),
        ("Shift+Tab", page.get_by_role("log")),
        ("ArrowUp", messages.last),
        ("ArrowRight", messages.last.get_by_label("Reply")),
    ]:
        await page.keyboard.press(key)
        await expect(focused).to_be_focused()
    await check_variants(page, "keyboard", "last")
    await page.keyboard.press("Enter")
    await expect(page.locator(".replying")).to_contain_text("last")
