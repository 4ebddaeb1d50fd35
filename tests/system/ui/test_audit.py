"""The Audit log page shows every node's entries, in words."""

from pathlib import Path
from unittest import mock

import pytest
from playwright.async_api import Locator, Page, expect

from tests.support.bus import RunningBus
from tests.support.cluster import open_cluster
from tests.support.devices import random_identity
from tests.support.polling import eventually
from tests.support.ui import account_of
from tests.system.ui.pages import OpenPage, check_all_variants, check_variants, press, see, visit
from unibus.client.setup.join import redeem_token
from unibus.crypto.invites import read_token

pytestmark = pytest.mark.asyncio(loop_scope="module")


async def search(page: Page, text: str) -> Locator:
    await page.get_by_label("Contains").fill(text)
    await page.get_by_label("Contains").press("Enter")
    return page.locator("tbody td.wide")


async def test_entries_name_people_roles_and_rooms(node: RunningBus, open_page: OpenPage, tmp_path: Path) -> None:
    await node.bootstrap("bob")
    async with node.connect_as("ada") as ada, node.connect_as("bob") as bob:
        await ada.create_room("ops")
        await ada.admin.invite_user("admin", handle="dave")
        await ada.admin.set_role("bob", "admin")
        queue = (await bob.create_room("orders")).queue("q")
        await queue.cancel(await queue.job(await queue.enqueue("tea")))
    page = await open_page(account_of("ada", node.url, tmp_path))
    await see(page, "Welcome to ops")
    await visit(page, "Audit log")
    await check_all_variants(page, "audit", "Showing the newest")
    await expect(await search(page, "dave")).to_contain_text(["Create an invite for dave as admin"])
    await expect(await search(page, "user's role")).to_contain_text(["role: admin"])
    await expect(await search(page, "orders")).to_contain_text(
        ["Delete a message in orders", "Create a room in orders"]
    )


async def test_older_pages_say_what_was_done(node: RunningBus, open_page: OpenPage, tmp_path: Path) -> None:
    await node.bootstrap()
    async with node.connect_as("ada") as ada:
        token = await ada.admin.invite_user()
        await redeem_token(read_token(token.text), random_identity(), "zoe")
        room = await ada.create_room("ops")
        await room.set_retention(max_age=7 * 86400, max_bytes=None)
        await room.set_retention(max_age=None, max_bytes=10 * 2**20)
    page = await open_page(account_of("ada", node.url, tmp_path))
    await see(page, "Welcome to ops")
    actions = page.locator("tbody td.wide")
    with mock.patch("unibus.apps.ui.routes.audit.PAGE_SIZE", 3):
        await visit(page, "Audit log")
        await expect(actions).to_contain_text(
            ["maximum age: none, maximum size: 10 MiB", "maximum age: 7d, maximum size: none", "Create a room"]
        )
        await check_variants(page, "audit-pages", "Entries 1 to 3 of")
        await press(page, "Next")
        await expect(actions).to_contain_text(["Join the bus", "Create an invite for anyone"])
        await check_variants(page, "audit-last-page", "Entries 4 to 6 of")
        await expect(await search(page, "retention")).to_have_count(2)  # a new search starts on its first page


@pytest.mark.timeout(300)
async def test_entries_of_all_nodes_outlast_a_node(open_page: OpenPage, tmp_path: Path) -> None:
    async with open_cluster(tmp_path / "cluster") as cluster:
        await cluster.start()
        await cluster.bootstrap("bob", at="n1")
        async with cluster.connect_as("ada", "n2", only=True) as ada:
            await ada.create_room("ops")
            await ada.admin.revoke_user("bob")
        page = await open_page(account_of("ada", cluster.urls("n1"), tmp_path, cluster.ca))
        await see(page, "Welcome to ops")
        await visit(page, "Audit log")
        revocation = page.get_by_role("row").filter(has_text="Revoke a user bob")
        await expect(revocation).to_contain_text("via n2")

        async def refresh() -> bool:
            async with page.expect_response("**/api/audit*") as response:
                await press(page, "Refresh")
            return (await response.value).ok

        await cluster["n1"].stop()
        await eventually(refresh)  # the other nodes may have to elect a leader
        await expect(revocation).to_contain_text("via n2")
        await expect(page.get_by_role("row").filter(has_text="Create the bus")).to_contain_text("via n1")
        await check_all_variants(page, "audit-cluster", "via n1")
