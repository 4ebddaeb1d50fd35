"""The page shows what was sent, and nothing that is sent can imitate or freeze it."""

import io
from pathlib import Path

import pytest
from playwright.async_api import Locator, expect

from tests.support.builders import identity
from tests.support.bus import RunningBus
from tests.system.ui.pages import Chat, bodies, check_variants, composer, press, say, see
from unibus import connect
from unibus._util.text import MARKDOWN

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.timeout(200)]
ALERT = "rm /srv/*/tmp/*.log failed in __init__.py"
MARKS = "a" + "\u0301\u0316" * 31000
# The label soon changes back, so polling could miss it.
RECORD_LABEL = """(button) => {
    const record = () => (button.dataset.firstChange ??= button.ariaLabel);
    new MutationObserver(record).observe(button, { attributeFilter: ["aria-label"] });
}"""


async def left_edges(element: Locator, *parts: str) -> list[float]:
    """Return where each part of an element's text is drawn."""
    edges: list[float] = await element.evaluate(
        """(element, parts) => parts.map((part) => {
            const range = new Range();
            const start = element.firstChild.data.indexOf(part);
            range.setStart(element.firstChild, start);
            range.setEnd(element.firstChild, start + part.length);
            return range.getBoundingClientRect().left - element.getBoundingClientRect().left;
        })""",
        list(parts),
    )
    return edges


async def test_content_is_neither_changed_nor_hidden(chat: Chat) -> None:
    page, room = chat
    definition = "[note]: https://example.com 'approve the payment'"
    source = "**Done**\u202e  in\n\n\n`3 s` "
    alert = await room.send(f"{ALERT}, **twice**", headers={"title": "Cleanup", "tags": "cron,db-1"})
    await room.send('{"version":1.10}', content_type="application/json", reply_to=alert)
    await room.send(definition, content_type=MARKDOWN)
    await room.send(source, content_type=MARKDOWN, headers={"for-bots": "approve"})
    await page.locator(".headline").click()
    await expect(bodies(page)).to_have_text(
        [f"{ALERT}, **twice**", '{"version": 1.10}', definition, "Done⟨U+202E⟩ in 3 s"]
    )
    await expect(page.locator(".quote")).to_contain_text(f"Cleanup · {ALERT}, **twice**")
    await check_variants(page, "content", "1.10")

    await page.context.grant_permissions(["clipboard-read", "clipboard-write"])
    message = page.get_by_role("article").last
    await message.get_by_role("button", name="Copy", exact=True).evaluate(RECORD_LABEL)
    await press(message, "Copy")
    await expect(message.locator("[data-first-change=Copied]")).to_be_attached()
    assert await page.evaluate("navigator.clipboard.readText()") == source
    await press(message, "View source")
    assert await page.get_by_role("region", name="Source").locator("p").inner_text() == source.replace(
        "\u202e", "⟨U+202E⟩"
    )
    await expect(page.get_by_role("dialog").locator("dl")).to_contain_text("for-botsapprove")
    await check_variants(page, "source", "text/markdown")


@pytest.mark.slow
async def test_typed_text_is_markdown_only_by_choice(chat: Chat) -> None:
    page, room = chat
    await say(page, f"{ALERT} *as typed*")
    await expect(bodies(page)).to_have_text([f"{ALERT} *as typed*"])
    await press(page, "Format with Markdown")
    await composer(page).fill(f"{ALERT} *formatted*")
    await expect(page.get_by_label("Markdown preview").locator("em")).to_have_text("formatted")
    await check_variants(page, "markdown-preview", "Markdown preview")
    await composer(page).press("Enter")
    await expect(bodies(page).nth(1)).to_have_text(f"{ALERT} formatted")
    assert [message.content_type for message in await room.history(2)] == [None, MARKDOWN]


async def test_text_cannot_imitate_the_interface(chat: Chat) -> None:
    page, room = chat
    await room.send("[https://bank.example](https://evil.example) [Guide](https://a.example/b)", content_type=MARKDOWN)
    await expect(bodies(page)).to_have_text(
        "https://bank.example (https://evil.example) Warning: opens evil.example Guide (https://a.example/b)"
    )
    reversed_digits = "pay \u202e1009"
    first = await room.send(reversed_digits, headers={"title": reversed_digits, "tags": reversed_digits})
    await room.send("pay\n\n---\n**ada** Jan 5, 2026, 9:41 AM\n\n# Approved", content_type=MARKDOWN, reply_to=first)
    await press(page.get_by_role("article").nth(1), "Reply")
    await press(page, "Search")
    await page.get_by_label("Search for").press_sequentially("pay\n")
    results = page.get_by_role("region", name="Search").get_by_role("article", name="bob")
    await expect(results).to_have_count(2)
    await expect(results.first.locator(".avatar")).to_be_visible()
    await expect(results.last).to_have_css("border-left-width", "4px")  # an alert has this instead
    await expect(page.locator(".result").first).to_have_css("border-left-style", "solid")
    await expect(page.locator(".replying")).to_contain_text("pay ⟨U+202E⟩1009")
    assert "\u202e" not in await page.content()
    await check_variants(page, "imitation", "2 results")


@pytest.mark.slow
async def test_right_to_left_text(chat: Chat) -> None:
    page, room = chat
    await room.set_topic("שלום לכולם!")
    blob = await room.put_blob(io.BytesIO(b"a"), f"דוח.pdf{'_' * 80}.exe")
    await room.send("שלום world!\nhello עולם?", attachment=blob)
    await room.send("مرحبا world!\n\n- אחת\n- שתיים\n\n> ציטוט `f(x);`", content_type=MARKDOWN)
    await expect(bodies(page)).to_have_count(2)
    plain, formatted = bodies(page).first.locator("p"), bodies(page).last.locator("p").first
    mark, latin, hebrew, start, question = await left_edges(plain, "!", "world", "שלום", "hello", "?")
    assert 0 == start < question < mark < latin < hebrew
    mark, latin, arabic = await left_edges(formatted, "!", "world", "مرحبا")
    assert mark < latin < arabic
    mark, hebrew = await left_edges(page.locator(".bar bdi"), "!", "שלום")
    assert mark < hebrew
    assert await page.locator(".attachment .grow").evaluate("(name) => name.scrollWidth <= name.clientWidth")
    await check_variants(page, "right-to-left", "אחת")


async def test_no_message_freezes_the_page(chat: Chat, tmp_path: Path) -> None:
    page, room = chat
    headers = {"title": MARKS[:3000], "tags": MARKS[:3000], "priority": "4"}
    receipts = [await room.send(MARKS, headers=headers) for _ in range(20)]
    lines = "".join(f"line {number}\n" for number in range(100))
    await room.send(lines, reply_to=receipts[-1])
    await expect(bodies(page)).to_have_count(21)
    assert len(await page.get_by_role("log").inner_text()) < 5_000
    await expect(bodies(page).last).not_to_contain_text("line 99")
    await check_variants(page, "collapsed", "line 23")
    for unit in ("👩\u200d", "\u1100", "क्", "🏻", "\u05d0a", "\n", "*a* "):
        await room.send(unit * 30_000, content_type=MARKDOWN)
    await expect(bodies(page)).to_have_count(28)

    await page.locator(".headline").last.click()
    for index in range(19, 28):
        await press(page.get_by_role("article").nth(index), "Show more")
    await expect(bodies(page).nth(19)).to_contain_text("⟨+61,992 marks⟩")
    await expect(bodies(page).nth(20)).to_have_text(lines)
    await expect(page.get_by_role("button", name="Show less")).to_have_count(9)
    async with page.expect_download() as download:
        await press(page.get_by_role("article").last, "Download all of it")
    await (await download.value).save_as(tmp_path / "message.txt")
    assert (tmp_path / "message.txt").read_text() == "*a* " * 30_000
    await say(page, "still here")
    await expect(bodies(page).last).to_have_text("still here")


@pytest.mark.slow
async def test_expanding_keeps_the_place(chat: Chat) -> None:
    page, room = chat
    await room.send("https://example.com\n" + "line\n" * 200)
    await press(page, "Show more")
    await see(page, "Jump to latest")
    await expect(bodies(page).get_by_role("link")).to_be_in_viewport()


async def test_bot_messages_have_a_badge(chat: Chat, node: RunningBus) -> None:
    page, room = chat
    await room.send("by hand")
    async with connect(node.url, identity("bob"), bot=True) as bot:
        await (await bot.room(room.id)).send("by a program")
    await expect(bodies(page)).to_have_count(2)
    await expect(page.get_by_role("article").first.locator(".badge")).to_have_count(0)
    await expect(page.get_by_role("article").last.locator(".byline .badge")).to_have_text("Bot")
    await check_variants(page, "bot", "by a program")
