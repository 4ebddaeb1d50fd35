"""An invite link in a browser that is already signed in."""

from pathlib import Path

import pytest
from playwright.async_api import Browser, expect

from tests.support.bus import RunningBus
from tests.support.ui import account_of
from tests.system.ui.pages import check_variants, submit
from tests.system.ui.paired import open_paired
from unibus.crypto.recovery import new_recovery_code

pytestmark = pytest.mark.asyncio(loop_scope="module")


async def test_an_invite_link_is_explained(node: RunningBus, browser: Browser, tmp_path: Path) -> None:
    await node.bootstrap()
    async with node.connect_as("ada") as ada:
        await ada.devices.set_recovery_code(new_recovery_code())
        invite = await ada.admin.invite_user(handle="gran")
    async with open_paired(browser, account_of("ada", node.url, tmp_path)) as page:
        for token in (invite.text, "damaged"):
            await page.evaluate("(token) => { location.hash = `invite=${token}`; }", token)
            await check_variants(page, "invite-signed-in", "This browser is signed in as ada")
            await submit(page, "Close")
            assert "invite" not in page.url
        await expect(page.locator(".icon").first).to_have_css("mask-repeat", "no-repeat")  # or its edge has a speck
