"""Drafts and unsent messages outlast `unibus ui`, a reload, and what another tab does."""

import io
from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path
from typing import NamedTuple

import pytest
import pytest_asyncio
from playwright.async_api import Browser, Page, expect

from tests.support.bus import RunningBus
from tests.support.polling import eventually
from tests.support.ui import account_of, call, session_for
from tests.system.ui.pages import (
    Chat,
    OpenPage,
    attach,
    bodies,
    check_variants,
    composer,
    press,
    say,
    see,
    wait_until_stored,
)
from tests.system.ui.paired import open_paired
from unibus import Message, Room
from unibus.apps.ui.instance import Instance
from unibus.apps.ui.session.account import Account
from unibus.crypto.recovery import new_recovery_code
from unibus.deploy.ports import free_ports

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.timeout(200)]
THROW_ONCE = """() => {
    const { transaction } = IDBDatabase.prototype;
    IDBDatabase.prototype.transaction = () => {
        IDBDatabase.prototype.transaction = transaction;
        throw new DOMException("The database connection is closing", "InvalidStateError"); // as Safari does
    };
}"""
# The browser's storage as 0.10 wrote it.
LEAVE_IN_BROWSER = """async (room) => {
    const { writeFile, writeValue } = await import("/static/common/storage.js");
    await writeFile("second", new Blob(["old notes"]));
    await writeValue("outbox closed-tab", [
        { id: "first", room, text: "old text", markdown: false },
        { id: "second", room, text: "old caption", name: "old.txt" },
    ]);
    await writeValue(`draft ${room}`, { text: "old draft" });
}"""


class Member(NamedTuple):
    """ada's account, and her only room as its other member has it."""

    account: Account
    room: Room


@pytest_asyncio.fixture(loop_scope="module")
async def member(node: RunningBus, tmp_path: Path) -> AsyncIterator[Member]:
    await node.bootstrap("bob")
    async with node.connect_as("ada") as ada, node.connect_as("bob") as bob:
        await ada.devices.set_recovery_code(new_recovery_code())  # which a paired browser needs
        await (await ada.create_room("ops")).add("bob")
        yield Member(account_of("ada", node.url, tmp_path), await bob.room("ops"))


async def read_attachment(room: Room, message: Message) -> tuple[str, bytes]:
    content = io.BytesIO()
    await room.get_blob(message.attachment, content)
    return message.attachment.name, content.getvalue()


async def open_second_tab(page: Page) -> Page:
    tab = await page.context.new_page()
    await tab.goto(page.url)
    await see(tab, "Welcome to ops")
    return tab


async def test_a_restart_keeps_messages_and_drafts(
    member: Member, node: RunningBus, open_page: OpenPage, tmp_path: Path
) -> None:
    account, room = member
    launch = partial(Instance(tmp_path).serve, account, None, lambda: None)
    async with launch() as link:
        page = await open_page(link)
        await see(page, "Welcome to ops")
        await node.kill()
        await see(page, "Your drafts are safe")
        await attach(page, "notes.txt", b"secret notes")
        await say(page, "with a file")
        await say(page, "behind it")
        await expect(page.locator(".pending small")).to_have_text(["Waiting for the connection"] * 2)
        await wait_until_stored(page, 0)
        await page.route("**/messages", lambda route: route.abort())
        await say(page, "too late")
        await attach(page, "plan.txt", b"secret plan")
        await composer(page).fill("half written")
        await eventually(lambda: has_draft(link, "half written"))
    statuses = ["Will be sent when unibus ui runs again"] * 2 + ["Not sent: this tab cannot reconnect"]
    await expect(page.locator(".pending small")).to_have_text(statuses)
    await composer(page).press("Enter")
    await expect(composer(page)).to_have_value("half written")
    await check_variants(page, "cut-off", "unibus ui has stopped, and this tab cannot reconnect")
    await page.close()

    async with launch() as link:
        page = await open_page(link)
        await check_variants(page, "waiting-for-the-bus", "2 messages will be sent once the bus is back")
        await page.close()
        await node.start()
        await eventually(lambda: has_messages(room, 2))
    async with launch() as link:
        page = await open_page(link)
        await expect(composer(page)).to_have_value("half written")
        await press(page, "Send")
        await expect(bodies(page)).to_have_text(["with a file", "behind it", "half written"])
    first, _, last = await room.history(5)
    assert await read_attachment(room, first) == ("notes.txt", b"secret notes")
    assert await read_attachment(room, last) == ("plan.txt", b"secret plan")


async def has_draft(link: str, text: str) -> bool:
    async with session_for(link) as http:
        return [draft["text"] for draft in await call(http, "drafts")] == [text]


async def has_messages(room: Room, count: int) -> bool:
    return len(await room.history(5)) == count


async def test_what_is_left_in_the_browser_is_sent(member: Member, open_page: OpenPage, tmp_path: Path) -> None:
    account, room = member
    launch = partial(Instance(tmp_path).serve, account, *free_ports(1), lambda: None)
    async with launch() as link:
        page = await open_page(link)
        await see(page, "Welcome to ops")
        await page.evaluate(LEAVE_IN_BROWSER, room.id)
        await page.close()
    async with launch() as link:
        page = await open_page(link)
        await expect(bodies(page)).to_have_text(["old text", "old caption"])
        await expect(composer(page)).to_have_value("old draft")
        await wait_until_stored(page, 0)
        await page.reload()
        await expect(composer(page)).to_have_value("old draft")
    assert await read_attachment(room, (await room.history(1))[0]) == ("old.txt", b"old notes")


async def check_reload_and_tabs(page: Page, room: Room, stored: int) -> None:
    """`stored` is how many items the browser keeps of a draft with a file."""
    await see(page, "Welcome to ops")
    other = await open_second_tab(page)
    await attach(page, "notes.txt", b"notes")
    await composer(page).fill("a caption")
    await say(other, "from the other tab")
    await expect(bodies(page)).to_have_text(["from the other tab"])
    await wait_until_stored(page, stored)
    await page.reload()
    await expect(composer(page)).to_have_value("a caption")
    await expect(page.locator(".staged")).to_contain_text("notes.txt")

    await other.reload()  # now both tabs show that draft
    await expect(composer(other)).to_have_value("a caption")
    await press(other, "Send")
    await expect(bodies(page)).to_have_text(["from the other tab", "a caption"])
    await expect(composer(page)).to_have_value("")
    await expect(page.locator(".staged")).to_have_count(0)
    assert await read_attachment(room, (await room.history(1))[0]) == ("notes.txt", b"notes")
    await wait_until_stored(page, 0)


async def test_a_draft_outlasts_a_reload_and_another_tabs_message(chat: Chat) -> None:
    await check_reload_and_tabs(*chat, stored=0)


async def test_so_does_a_paired_browsers_draft(member: Member, browser: Browser) -> None:
    async with open_paired(browser, member.account) as page:
        await check_reload_and_tabs(page, member.room, stored=2)


async def test_a_paired_browser_keeps_its_outbox(member: Member, node: RunningBus, browser: Browser) -> None:
    async with open_paired(browser, member.account) as page:
        await see(page, "Welcome to ops")
        await node.kill()
        await see(page, "Reconnecting")
        await page.evaluate(THROW_ONCE)  # which must not keep the browser from storing the next file
        await attach(page, "notes.txt", b"secret notes")
        await say(page, "with a file")
        await expect(page.locator(".pending small")).to_have_text(["Waiting for the connection"])
        assert "secret" not in await wait_until_stored(page, 2)
        successor = await page.context.new_page()
        await page.close()  # without `beforeunload`, as a phone does
        await successor.goto(page.url)
        await expect(successor.locator(".pending small")).to_have_text(["Waiting for the connection"])
        await node.start()
        await expect(bodies(successor)).to_have_text(["with a file"])
        await wait_until_stored(successor, 0)
    assert await read_attachment(member.room, (await member.room.history(1))[0]) == ("notes.txt", b"secret notes")


async def test_sending_works_when_nothing_can_be_kept(chat: Chat, monkeypatch: pytest.MonkeyPatch) -> None:
    page, room = chat
    monkeypatch.setattr("unibus.apps.ui.session.unsent.MAX_FILES", 0)
    await page.evaluate(THROW_ONCE)
    await attach(page, "lost.txt", b"lost")
    await composer(page).fill("a caption")
    await see(page, "A draft will be lost when unibus ui stops")
    await wait_until_stored(page, 1)
    await page.reload()
    await check_variants(page, "draft-not-kept", "could not be kept. Remove it, and attach it again")
    await expect(page.get_by_role("button", name="Send")).to_be_disabled()

    await press(page, "Remove lost.txt")
    await attach(page, "notes.txt", b"notes")
    await press(page, "Send")
    await say(page, "behind it")
    await expect(bodies(page)).to_have_text(["a caption", "behind it"])
    assert await read_attachment(room, (await room.history(2))[0]) == ("notes.txt", b"notes")
    await expect(page.locator(".banner")).to_have_count(0)
