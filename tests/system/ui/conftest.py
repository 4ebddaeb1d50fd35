from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path
from tempfile import mkdtemp

import pytest
import pytest_asyncio
from playwright.async_api import Browser, Page, expect

from tests.support.browser import HEADLESS_SHELL, launch_chromium
from tests.support.bus import RunningBus, run_bus
from tests.support.ui import account_of
from tests.system.ui.pages import Chat, OpenPage, see
from unibus.apps.ui.server import serve_ui, write_redirect
from unibus.apps.ui.session.account import Account

TIMEOUT_MS = 45_000
expect.set_options(timeout=TIMEOUT_MS)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def browser(request: pytest.FixtureRequest) -> AsyncIterator[Browser]:
    """A module that tests notifications sets `SHOWS_NOTIFICATIONS`."""
    program = "chromium" if getattr(request.module, "SHOWS_NOTIFICATIONS", False) else HEADLESS_SHELL
    async with launch_chromium(program=program) as instance:
        yield instance


@pytest_asyncio.fixture(loop_scope="module")
async def node(tmp_path: Path) -> AsyncIterator[RunningBus]:
    async with run_bus(tmp_path / "data", process=True) as instance:
        yield instance


@pytest_asyncio.fixture(loop_scope="module")
async def open_page(browser: Browser, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[OpenPage]:
    """Serve and open the interface. A script error, a CSP violation or an outside request fails the test."""
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    errors: list[str] = []
    console: list[str] = []
    requests: list[str] = []
    async with AsyncExitStack() as stack:
        context = await browser.new_context(viewport={"width": 1280, "height": 800}, permissions=["notifications"])
        context.set_default_timeout(TIMEOUT_MS)
        context.on("weberror", lambda event: errors.append(f"{event.error.stack}"))
        context.on("console", lambda message: console.append(message.text))
        context.on("request", lambda request: requests.append(request.url))

        async def open_as(target: Account | str) -> Page:
            page = await context.new_page()
            link = target if isinstance(target, str) else await stack.enter_async_context(serve_ui(target))
            await page.goto(write_redirect(link, Path(mkdtemp(dir=tmp_path))), wait_until="commit")
            await expect(page.get_by_role("main")).to_be_visible()
            assert "token" not in await page.evaluate("location.href")
            return page

        async with context:
            yield open_as
    assert errors == []
    assert [text for text in console if "Content Security Policy" in text] == []
    assert [url for url in requests if not url.startswith(("http://127.0.0.1:", "blob:", "file:"))] == []


@pytest_asyncio.fixture(loop_scope="module")
async def chat(node: RunningBus, open_page: OpenPage, tmp_path: Path) -> AsyncIterator[Chat]:
    await node.bootstrap("bob")
    async with node.connect_as("ada") as ada:
        await ada.admin.set_role("bob", "admin")  # so that ada needs no invitation
    async with node.connect_as("bob") as bob:
        room = await bob.create_room("ops")
        await room.add("ada")
        page = await open_page(account_of("ada", node.url, tmp_path))
        await see(page, "Welcome to ops")
        yield Chat(page, room)
