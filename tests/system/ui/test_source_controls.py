"""The controls on a source's page."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
from playwright.async_api import expect

from tests.support.bus import RunningBus
from tests.system.ui.pages import Chat, check_all_variants, check_variants, press, see, submit, visit
from unibus.apps._sources.management import LocalGateway
from unibus.apps.gateway.server import GatewayOptions, listen

pytestmark = pytest.mark.asyncio(loop_scope="module")


async def create_source(chat: Chat, node: RunningBus) -> LocalGateway:
    """Create the source nas, which has a check, and open its page."""
    page, room = chat
    await room.set_role("ada", "owner")
    await press(page, "Room details")
    await see(page, "Add a member")  # "New source" lists the rooms that the page knows she owns when it opens
    await visit(page, "Status")
    await press(page, "New source")
    await page.get_by_label("Name").fill("nas")
    await page.get_by_label("Kind").select_option("cron")
    await press(page, "Create")
    await see(page, "Copy it now")
    await submit(page, "Close")
    await page.get_by_role("link", name="nas", exact=True).click()
    async with node.connect_as("ada") as ada:
        gateway = LocalGateway.find(ada.id)
    assert gateway is not None
    return gateway


@asynccontextmanager
async def run_gateway(gateway: LocalGateway) -> AsyncIterator[None]:
    async with listen(GatewayOptions(gateway.connect, gateway.tokens, gateway.status, gateway.checks, 60, 1, 0, None)):
        yield


async def test_a_check_with_a_grace_time_is_deleted_in_one_step(chat: Chat, node: RunningBus) -> None:
    page = chat.page
    gateway = await create_source(chat, node)
    await check_all_variants(page, "source-controls", "with 2 hours of grace")
    await press(page, "Delete the check…")
    await submit(page, "Delete the check")
    await expect(page.get_by_role("button", name="Delete the check…")).to_have_count(0)
    assert gateway.tokens.get("nas").heartbeat is None
    async with run_gateway(gateway):
        await page.reload()
        await expect(page.locator(".status-summary h2")).to_have_text("No check")
        await check_variants(page, "source-no-check", "A new schedule gives it a new ping URL")


async def test_archiving_a_room_names_its_sources_which_can_then_be_ended(chat: Chat, node: RunningBus) -> None:
    page = chat.page
    gateway = await create_source(chat, node)
    await visit(page, "ops")
    await press(page, "Room details", "Remove gateway")
    await expect(page.get_by_role("dialog")).to_contain_text("Alerts from nas will be refused")
    await submit(page, "Cancel")
    await press(page, "Archive the room")
    await check_variants(page, "archive-with-source", "will be refused")
    await submit(page, "Archive")

    await visit(page, "Status")
    await page.get_by_role("link", name="nas", exact=True).click()
    await check_variants(page, "source-archived", "An archived room takes no alerts")
    await expect(page.locator(".source-actions button")).to_have_text(["Delete the check…", "Revoke…"])
    await press(page, "Delete the check…")
    await submit(page, "Delete the check")
    assert gateway.tokens.get("nas").heartbeat is None
    await press(page, "Revoke…")
    await see(page, "its open alerts are closed")
    await submit(page, "Revoke")
    await see(page, "No sources in your rooms")


async def test_a_new_source_is_explained_in_the_pages_words(chat: Chat, node: RunningBus) -> None:
    page = chat.page
    await create_source(chat, node)
    await visit(page, "Status")
    await press(page, "New source")
    for name, error in ((" ", "Enter a name for the source"), ("nas", "A source called 'nas' exists")):
        await page.get_by_label("Name").fill(name)
        await press(page, "Create")
        await expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text(error)
    await page.get_by_label("Name").fill("script")
    await press(page, "Create")
    await check_variants(page, "source-connect", 'To make an alert urgent, add -H "Priority: urgent"')
