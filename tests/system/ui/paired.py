"""A paired browser on http://localhost, which needs no proxy."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from playwright.async_api import Browser, Page

from tests.support.ui import session_for, wait_phase
from tests.system.ui.pages import press, see
from unibus.apps.pager.phones.pairing import Pairings
from unibus.apps.ui.public.access import PublicOptions
from unibus.apps.ui.server import serve_ui
from unibus.apps.ui.session.account import Account
from unibus.deploy.ports import free_ports

TIMEOUT_MS = 45_000


@asynccontextmanager
async def open_paired(browser: Browser, account: Account) -> AsyncIterator[Page]:
    """Serve the interface, and yield a tab of a browser that is paired with it."""
    (port,) = free_ports(1)
    public = PublicOptions(f"http://localhost:{port}", port)
    async with serve_ui(account, public=public) as link, await browser.new_context() as context:
        async with session_for(link) as http:
            await wait_phase(http, "ready")
        context.set_default_timeout(TIMEOUT_MS)
        _, pairing_link = Pairings(account.profile).add("phone")
        page = await context.new_page()
        await page.goto(pairing_link)
        await press(page, "Pair")
        await see(page, "Connected")
        yield page
