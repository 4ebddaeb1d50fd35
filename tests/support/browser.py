"""Drive the system's Chromium with Playwright."""

import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from playwright.async_api import Browser, async_playwright

HEADLESS_SHELL = "chromium-headless-shell"
"""The same engine for a third less CPU time, but without notifications."""


@asynccontextmanager
async def launch_chromium(*extra_flags: str, program: str = "chromium") -> AsyncIterator[Browser]:
    path = shutil.which(program)
    assert path, f"{program} is not on the path"
    flags = ["--disable-gpu", "--disable-quic", "--disable-software-rasterizer", *extra_flags]
    # The toolbar is itself a web page, which costs CPU in every window.
    flags.append("--disable-features=InitialWebUI,PreloadTopChromeWebUI,WebUIOmniboxPopup,WebUIOmniboxAimPopup")
    async with (
        async_playwright() as playwright,
        await playwright.chromium.launch(executable_path=path, args=flags) as browser,
    ):
        yield browser
