"""A whole server's pages say what has really happened to an invite link and to a source's test."""

import signal
from pathlib import Path

import pytest
from playwright.async_api import Locator, Page, expect

from tests.support.polling import eventually
from tests.support.server import Server
from tests.system.ui.pages import check_all_variants, check_variants, press, see, submit, visit
from tests.system.ui.test_first_run import receive_test_alert, set_up, start
from tests.system.ui.test_phone import PHONE, STORY_TIMEOUT, tap

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.timeout(2 * STORY_TIMEOUT)]


async def invite_with_link(page: Page, handle: str) -> tuple[str, Locator]:
    """Return the link, and its row in the list of invites."""
    await press(page, "Invite someone", "Continue")
    await page.get_by_label("Handle").fill(handle)
    await press(page, "Continue")
    link = await page.get_by_label("Link", exact=True).input_value()
    await submit(page, "Close")
    return link, page.get_by_role("row").filter(has_text=handle)


@pytest.mark.slow
async def test_a_link_is_open_until_someone_has_opened_it(tmp_path: Path) -> None:
    server = Server(tmp_path)
    async with start(server, "--domain", "home.localhost") as (setup_link, visitors):
        page = await visitors.open(setup_link)
        await set_up(page)
        await visit(page, "Invites")
        grans_link, gran = await invite_with_link(page, "gran")
        bobs_link, bob = await invite_with_link(page, "bob")
        await expect(gran).to_contain_text("Open")

        await tap(await visitors.open(grans_link, **PHONE), "Join")
        await expect(gran).to_contain_text("Used")
        await expect(bob).to_contain_text("Open")
        await check_all_variants(page, "invites-links", "Used")

        await press(bob, "Withdraw")
        await check_all_variants(page, "invites-withdraw", "The link stops working")
        await submit(page, "Withdraw")
        await expect(bob).to_contain_text("Withdrawn")
        new_link, _ = await invite_with_link(page, "bob")
        await expect(bob).to_contain_text("Open")
        await see(await visitors.open(bobs_link, **PHONE), "This link has been used, or has expired")
        bobs_phone = await visitors.open(new_link, **PHONE)
        await tap(bobs_phone, "Pair")
        await check_variants(bobs_phone, "invites-second-link", "Are you bob?")
        await tap(bobs_phone, "Yes, continue")
        await expect(bob).to_contain_text("Used")

        _, kid = await invite_with_link(page, "kid")
        await visit(page, "People")
        for handle in ("gran", "kid"):
            await press(page, f"Revoke {handle}")
            await page.get_by_label("to confirm").fill(handle)
            await press(page.get_by_role("dialog"), "Revoke")
            await submit(page, "Close")
        await eventually(lambda: len(list(tmp_path.rglob("U*.nk"))) == 1)  # only bob's key is still hosted
        await visit(page, "Invites")
        await expect(gran).to_contain_text("Used")
        await expect(kid).to_contain_text("Withdrawn")
        await check_variants(page, "invites-revoked", "Withdrawn")


@pytest.mark.slow
async def test_a_frozen_gateway_fails_a_sources_test_and_the_self_test(tmp_path: Path) -> None:
    server = Server(tmp_path)
    async with start(server) as (setup_link, visitors):
        page = await visitors.open(setup_link)
        await set_up(page)
        await receive_test_alert(page, server, visitors)
        await visit(page, "Status")
        await page.locator(".source-name a").first.click()
        await press(page, "Send a test")
        await see(page, "Test sent")

        server.signal("gateway", signal.SIGSTOP)
        try:
            await press(page, "Test sent")
            other_tab = await page.context.new_page()
            await other_tab.goto(f"{server.origin}/#/server")
            await see(other_tab, "The server is not accepting alerts")
            await see(page, "so no message of this source can arrive")
        finally:
            server.signal("gateway", signal.SIGCONT)
        await check_all_variants(page, "source-test-failed", "so no message of this source can arrive")


@pytest.mark.slow
async def test_an_archived_room_fails_the_self_test_until_its_source_is_revoked(tmp_path: Path) -> None:
    server = Server(tmp_path)
    async with start(server) as (setup_link, visitors):
        page = await visitors.open(setup_link)
        await set_up(page)
        await receive_test_alert(page, server, visitors)
        await visit(page, "alerts")
        await press(page, "Room details", "Archive the room")
        await submit(page, "Archive")
        await eventually(lambda: server.request("GET", "/healthz").status == 503)
        async with page.expect_response("**/api/server") as response:
            await visit(page, "Server")
        assert (await (await response.value).json())["Self-test"]["value"] == "Failing"
        await check_variants(page, "server-lost-room", "see Status and Needs attention")

        await visit(page, "Status")
        await page.locator(".source-name a").first.click()
        await press(page, "Revoke…")
        await submit(page, "Revoke")
        await eventually(lambda: server.request("GET", "/healthz").status == 200)
        await visit(page, "Server")
        await see(page, "Last backup")
        await see(page, "Self-test")
        await expect(page.get_by_text("Failing")).to_have_count(0)
