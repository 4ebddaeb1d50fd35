"""The web interface in Chromium: opening a large room, and typing while messages arrive.

The interface searches a room's last 20,000 messages for open questions and alerts when it first sees that room. The
first view waits for that search, so this row includes it.
"""

import asyncio
import json
import os
import sys
import time
from collections.abc import AsyncGenerator
from functools import partial
from itertools import count
from pathlib import Path

from playwright.async_api import Page
from tests.support.browser import launch_chromium

from bench.harness import MEGABYTE, Case, Metric, Sample, Variant, percentile
from bench.plan import Plan
from bench.support.processes import resident_bytes
from bench.testbed import Testbed
from unibus import Profile, Room
from unibus._util.tasks import cancel_tasks
from unibus.apps.ui.server import serve_ui
from unibus.apps.ui.session.account import Account
from unibus.client._config.identity_file import new_identity

RATE = 1000  # messages per second
BATCH = 10
_RECORD_KEY_TO_PAINT = """() => {
    window.delays = [];
    onkeydown = (e) => requestAnimationFrame(() => setTimeout(() => delays.push(performance.now() - e.timeStamp)));
}"""


async def cases(testbed: Testbed, plan: Plan) -> AsyncGenerator[Case]:
    room, large = await _fill(testbed, "ui-large", plan.ui_messages)
    _, small = await _fill(testbed, "ui-small", 50)
    async with launch_chromium() as browser:
        page = await browser.new_page()
        yield Case(
            (Metric(f"UI: connect and show a room of {plan.ui_messages:,}", "ms"),),
            (
                Variant("unibus", partial(_open, page, large)),
                Variant("a room of 50", partial(_open, page, small), ("<= 1.5",)),
            ),
        )
        options = f"--url={large.url}", f"--identity={large.identity}", "--json", "--no-browser"
        program = Path(sys.executable).with_name("unibus")
        env = os.environ | {"XDG_CONFIG_HOME": str(testbed.directory)}
        process = await asyncio.create_subprocess_exec(program, "ui", *options, env=env, stdout=asyncio.subprocess.PIPE)
        assert process.stdout is not None
        sender = asyncio.create_task(_send_steadily(room))
        try:
            await page.goto(json.loads(await process.stdout.readline())["url"])
            await page.get_by_role("button", name="Jump to latest").click()
            await page.get_by_text("live").first.wait_for()
            yield Case(
                (
                    Metric(f"UI at {RATE:,} messages/s: key to paint, p95", "ms", "< 100"),
                    Metric("UI: page heap", "MB"),
                    Metric("UI: process memory", "MB"),
                ),
                (Variant("unibus", partial(_type, page, process.pid)),),
            )
            assert not sender.done()
        finally:
            await cancel_tasks(sender)
            process.terminate()
            await process.communicate()


async def _fill(testbed: Testbed, name: str, messages: int) -> tuple[Room, Profile]:
    profile = Profile(name, testbed.url, testbed.directory / f"{name}.nk")
    await testbed.sender.admin.add_user(name, new_identity(profile.identity).card())
    room = await testbed.sender.create_room(name)
    await room.add(name)
    for number in range(messages):
        await room.wait_writable()
        room.send_nowait(f"stored **message** {number}", content_type="text/markdown")
    await room.flush()
    return room, profile


async def _open(page: Page, profile: Profile) -> Sample:
    started = time.perf_counter()
    async with serve_ui(Account(profile)) as link:
        await page.goto(link)
        await page.evaluate(
            "async () => { while (!document.querySelector('.message')) await new Promise(requestAnimationFrame); }"
        )
        return ((time.perf_counter() - started) * 1000,)


async def _send_steadily(room: Room) -> None:
    started = time.perf_counter()
    for number in count():
        if number % BATCH == 0:
            await asyncio.sleep(started + number / RATE - time.perf_counter())
            await room.wait_writable()
        room.send_nowait(f"live **message** {number}")


async def _type(page: Page, pid: int) -> Sample:
    newest = page.locator(".prose").last
    before = await newest.text_content()
    await page.evaluate(_RECORD_KEY_TO_PAINT)
    await page.get_by_label("Message", exact=True).press_sequentially("the quick brown fox jumps over it ", delay=50)
    assert await newest.text_content() != before, "the timeline stopped following"
    await page.request_gc()
    heap = await (await page.context.new_cdp_session(page)).send("Runtime.getHeapUsage")
    return percentile(await page.evaluate("delays"), 0.95), heap["usedSize"] / MEGABYTE, resident_bytes(pid) / MEGABYTE
