"""Alerts as cards, and the page "Needs attention"."""

import asyncio
import json
import re
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from playwright.async_api import Browser, Locator, Page, expect

from tests.support.bus import RunningBus
from tests.support.polling import eventually
from tests.support.ui import account_of
from tests.system.ui.pages import Chat, OpenPage, check_variants, composer, press, see, visit
from unibus import Alert
from unibus.apps.gateway.formats.ntfy import to_message
from unibus.apps.ui.instance import Instance
from unibus.client._attention import loading
from unibus.deploy.ports import free_ports
from unibus.model.headers import TextWithMembers

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.timeout(200)]
LEAVE_AND_RETURN = """async () => {
    for (const value of [true, false]) {
        Object.defineProperty(document, "hidden", { value, configurable: true });
        document.dispatchEvent(new Event("visibilitychange", { bubbles: true }));
        for (const _ of [1, 2, 3]) await new Promise(requestAnimationFrame);
    }
    return location.hash;
}"""
MOVE_AND_CLICK = """(button) => {
    button.closest(".page").style.translate = "0 -50px";
    button.click();
    button.closest(".page").style.translate = "";
}"""
# A button that has just moved ignores a click, but looks enabled until its timer fires (MEASURE_MS in question.js).
WAIT_FOR_MEASUREMENT = "new Promise((resolve) => setTimeout(resolve, 100))"


def card(page: Page, text: str) -> Locator:
    return page.locator(":is(.timeline > div, .attention) > .compact", has_text=text)


def firing(name: str, text: str, priority: int = 5) -> Alert:
    return Alert(text, title=name, priority=priority, sequence_id=name, status="firing", tags=["fire", "prod"])


async def answer(page: Page, text: str, label: str) -> None:
    button = card(page, text).get_by_role("button", name=label, exact=True)
    await page.evaluate(WAIT_FOR_MEASUREMENT)
    await expect(button).to_be_enabled()
    await button.click()


async def test_an_alert_needs_someone_again_when_its_taker_is_revoked(chat: Chat, node: RunningBus) -> None:
    page, room = chat
    alert = await room.send(firing("Disk", "it is full"))
    await room.send("ack", reply_to=alert)
    await visit(page, "Needs attention")
    await expect(page.get_by_role("heading", name="Acknowledged")).to_be_visible()
    async with node.connect_as("ada") as ada:
        await ada.admin.revoke_user("bob")
    await expect(page.get_by_role("link", name="Needs attention").locator(".count")).to_have_text("1 waiting")
    await check_variants(page, "taker-revoked", "it is full")
    await answer(page, "it is full", "Acknowledge")
    await expect(card(page, "it is full")).to_contain_text(re.compile("ada.* has it"))


async def test_a_delayed_resolution_leaves_the_card_open(chat: Chat) -> None:
    page, room = chat
    earlier = datetime.now(UTC) - timedelta(minutes=1)
    await room.send(firing("Job", "it failed"))
    await room.send(Alert("it worked", sequence_id="Job", status="resolved"), started_at=earlier)
    await expect(card(page, "it worked")).to_contain_text("Still open")
    await page.get_by_role("button", name="Show the latest update").click()
    await page.locator(".earlier").get_by_role("button", name="Resolve", exact=True).click()
    await expect(card(page, "it worked")).to_contain_text("Closed by ada")


@pytest.mark.slow
async def test_series_in_the_timeline(chat: Chat) -> None:
    page, room = chat
    first = await room.send(firing("Disk", "91%"), source="nas")
    await room.send(firing("Disk", "95%"), source="nas")
    await room.send(firing("Disk", "of another source", 3), source="pi")
    await expect(card(page, "95%")).to_contain_text("Urgent · <1 min")
    await expect(card(page, "95%").locator(".headline")).to_contain_text("🔥 Disk1 earlier")
    await expect(page.get_by_text("91%")).to_have_count(0)
    await expect(card(page, "another source")).to_contain_text("Firing")  # its arrival moves the buttons above it
    await answer(page, "95%", "Acknowledge")
    await expect(card(page, "95%")).to_contain_text("ada has it")
    await room.send(Alert("40%", title="Disk", priority=5, sequence_id="Disk", status="resolved"), source="nas")
    await expect(card(page, "40%")).to_contain_text("Resolved · <1 min")
    await expect(page.locator(".timeline .bad")).to_have_count(0)
    await answer(page, "another source", "Resolve")
    await expect(card(page, "another source")).to_contain_text("Closed by ada")
    await page.evaluate(f"location.hash = '/{room.id}/{first.sequence}.{first.offset}/{first.id}'")
    await expect(page.locator(".revealed")).to_contain_text("40%")
    await expect(page.locator(".earlier .prose")).to_have_text(["ack", "95%", "91%"])

    actions = [
        {"action": "view", "label": "Camera", "url": "https://example.com/camera"},
        {"action": "view", "label": "Script", "url": "javascript:alert(1)"},
        {"action": "http", "label": "Unlock", "url": "https://example.com/unlock"},
    ]
    text, headers = to_message(Alert("**Someone** rang", priority=4, actions=json.dumps(actions)))
    bell = await room.send(text, headers=headers, content_type="text/markdown")
    await room.send("Who?", reply_to=bell)
    await expect(page.locator(".quote .grow").last).to_have_text("Someone rang")
    await expect(card(page, "rang").locator(".prose")).to_have_text("Someone rang")
    offered = ["Camera example.com", "Script (unavailable)", "Unlock (unavailable)"]
    await expect(card(page, "rang").locator(".extras > *")).to_have_text(offered)

    asked = await room.send_question("Open the \x1b[8mdoor?", ["ada"])
    await see(page, "Open the ⟨U+001B⟩[8mdoor?")
    await expect(page.get_by_role("button", name="approve")).to_be_enabled()
    await press(page, "approve")
    decision = await room.wait_for_decision(asked.id)
    assert decision.reply
    await decision.reply.delete()
    await see(page, "The asker reports an answer, which was deleted")
    await asyncio.gather(room.send_nowait("total 8"), room.send_nowait("\x1b[1;34mbin\x1b[0m   4096"))
    await expect(page.locator(".output .prose")).to_have_text(["total 8", "bin 4096"])
    await check_variants(page, "alerts", "total 8")

    await page.locator("[type=file]").set_input_files({"name": "a.txt", "mimeType": "text/plain", "buffer": b"a"})
    await page.get_by_role("link", name="Needs attention").click()
    await see(page, "Nothing needs you")
    await page.get_by_role("link", name="ops").click()
    await expect(page.locator(".staged")).to_contain_text("a.txt")


@pytest.mark.slow
async def test_replies_and_pings_fold_into_their_cards(chat: Chat) -> None:
    page, room = chat
    entries = page.locator(".timeline > div > .message")
    asked = await room.send_question("Deploy?", ["ada"])
    await expect(page.get_by_role("button", name="approve")).to_be_enabled()
    await press(page, "approve")
    assert await room.wait_for_decision(asked.id)
    await see(page, "2 replies")
    await expect(entries).to_have_count(1)
    await expect(page.get_by_role("link", name="ops")).to_have_text("ops")  # what is folded has been read

    for _ in range(3):
        await room.send(firing("Link", "down"))
        await room.send(Alert("up", sequence_id="Link", status="resolved"))
    flap = await room.send(firing("Link", "down"))
    await answer(page, "Flapping", "Acknowledge")
    await expect(card(page, "Flapping")).to_contain_text("ada has it")
    await room.send("ack, and I called the provider", reply_to=flap)
    await see(page, "I called the provider")

    ping = Alert("finished", sequence_id="backup", status="resolved", expect=3600)
    await room.send(ping)
    await room.send(ping)
    await expect(card(page, "finished")).to_contain_text("Heartbeat")
    await room.send(ping, expect=1)
    await expect(card(page, "backup is overdue")).to_contain_text("Overdue · <1 min")
    await room.send(Alert("alive", sequence_id="router", status="resolved", expect=3600))
    await expect(entries).to_have_count(5)
    await check_variants(page, "alerts-folded", "alive")
    await page.get_by_role("link", name="Needs attention").click()
    await expect(card(page, "Link")).to_contain_text("Flapping")
    await check_variants(page, "needs-attention-overdue", "backup is overdue")
    await answer(page, "backup is overdue", "Resolve")
    await expect(card(page, "backup is overdue")).to_have_count(0)
    await visit(page, "ops")
    await expect(card(page, "backup is overdue")).to_contain_text("Retired by ada")
    await press(page, "2 replies")
    await expect(page.locator(".earlier .prose")).to_have_text(["Approved by ada.", "approve"])


@pytest.mark.slow
async def test_pings_bury_nothing(chat: Chat) -> None:
    page, room = chat
    ping = Alert("alive", sequence_id="watchdog", status="resolved", expect=3600)
    await room.send("before the pings")
    for batch in range(6):
        await asyncio.gather(*(room.send(ping) for _ in range(50)))
        await room.send(f"batch {batch}")
        await see(page, f"batch {batch}")
    await see(page, "before the pings")
    await page.reload()
    await see(page, "before the pings")
    await room.send("resolved", reply_to=await room.send(ping))
    await expect(page.locator(".timeline > div > .message").last).to_contain_text("resolved")  # it retires the check


async def test_a_refusal_that_raced_the_closing_is_the_outcome(chat: Chat, node: RunningBus) -> None:
    page, room = chat
    asked = await room.send_question("Deploy?", ["ada"])
    async with node.connect_as("ada") as ada:
        own = await ada.room(room.id)
        approval = await own.send("approve", reply_to=asked)
        await own.send("deny", reply_to=asked)
    closing = {"status": "answered", "answer": approval.id}
    await room.send(TextWithMembers("Approved by ada.", closing=closing), reply_to=asked)
    assert not await room.wait_for_decision(asked.id)
    await see(page, "ada decided: deny")


@pytest.mark.slow
async def test_a_typed_command_without_effect_is_explained(chat: Chat) -> None:
    page, room = chat
    await room.send(firing("Disk", "95%"))
    await composer(page).fill("Ack.")
    await see(page, "This is not a reply to an alert")
    await card(page, "95%").hover()
    await card(page, "95%").get_by_role("button", name="Reply").click()
    await room.send(firing("Disk", "95%"))
    await see(page, "1 earlier")
    await expect(page.locator(".composer .notice")).to_have_count(0)  # a repeat does not supersede it
    await room.send(firing("Disk", "99%"))
    await see(page, "This alert has changed")
    await composer(page).press("Enter")
    await expect(page.get_by_role("dialog")).to_contain_text("This will not change any alert")
    await room.send(Alert("40%", sequence_id="Disk", status="resolved"))
    await see(page, "This alert is not open")


async def test_needs_attention(
    node: RunningBus, open_page: OpenPage, browser: Browser, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    await node.bootstrap("bob")
    launch = partial(Instance(tmp_path).serve, account_of("bob", node.url, tmp_path), *free_ports(1), lambda: None)

    def saved() -> Any:
        return next((json.loads(path.read_text()) for path in tmp_path.glob("bob*.ui")), {})

    async with node.connect_as("ada") as ada, node.connect_as("bob") as bob:
        room, home = await ada.create_room("ops"), await bob.create_room("home")
        await room.add("bob")
        await room.send(firing("Router", "was down"))
        await asyncio.gather(*(room.send_nowait(f"routine {number}") for number in range(400)))
        await room.send(Alert("is up", sequence_id="Router", status="resolved"))
        backup = await room.send(firing("Backup", "overdue", 3))
        await room.send(firing("Leak", "in the cellar"))
        await asyncio.gather(*(room.send_nowait(f"routine {number}") for number in range(120)))
        await home.send(firing("Freezer", "too warm", 4))
        async with launch():
            await eventually(lambda: backup.id in str(saved()))
        assert not any(word in str(saved()) for word in ("Backup", "overdue", "Leak", "cellar"))

        monkeypatch.setattr(loading, "LOOK_BACK", timedelta(0))  # all of them are now too old to be found again
        async with launch() as link, await browser.new_context(has_touch=True, is_mobile=True) as touch:
            await room.send_question("Restart db-1?", ["bob"])
            page = await open_page(link)
            await visit(page, "ops")
            await expect(card(page, "was down")).to_contain_text("Sent as urgent")  # its end is too far away
            await expect(page.get_by_role("link", name="Cluster")).to_have_count(0)
            await visit(page, "home")
            await press(page, "Room details")
            await see(page, "Change retention")
            await expect(page.get_by_text("Key epoch")).to_be_hidden()
            await expect(page.get_by_text("Rotate the key")).to_have_count(0)

            await (await ada.direct("bob")).send("hello")
            await expect(page.get_by_role("link", name="ada").locator(".important")).to_contain_text("1")

            phone = await touch.new_page()
            await phone.set_viewport_size({"width": 390, "height": 800})
            await phone.goto(link)
            await expect(phone.locator(".attention .prose")).to_have_text(
                ["Restart db-1?", "in the cellar", "too warm", "overdue"]
            )
            await expect(phone.get_by_role("link", name="Menu")).to_contain_text("4")
            await card(phone, "Leak").get_by_role("button", name="Resolve").evaluate(MOVE_AND_CLICK)
            await answer(phone, "Leak", "Acknowledge")
            await expect(phone.locator(".attention h3 + .compact")).to_contain_text("bob has it")
            await expect(phone.get_by_role("link", name="Menu")).to_contain_text("3")
            await check_variants(phone, "needs-attention", "Acknowledged")

            await card(phone, "Backup").locator(".headline").click()
            await expect(phone.locator(".revealed")).to_contain_text("overdue")
            # Those that were only listed do not count as opened.
            await eventually(lambda: saved()["opened"] == {room.id: [[backup.sequence, backup.offset]]})
            await composer(phone).fill("I am")
            assert await phone.evaluate(LEAVE_AND_RETURN) == f"#/{room.id}"
            await composer(phone).fill("")
            await composer(phone).blur()
            await phone.evaluate(LEAVE_AND_RETURN)

            await phone.route("**/messages", lambda route: route.fulfill(status=403, json={"message": "refused"}))
            await answer(phone, "Leak", "Resolve")
            await see(phone, "Not sent: refused")
            await phone.unroute("**/messages")
            await press(phone, "Retry")
            await expect(card(phone, "Leak")).to_have_count(0)
