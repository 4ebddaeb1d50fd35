"""The composer, the outbox and scrolling in Firefox and WebKit, which Playwright cannot drive here."""

import asyncio
import io
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from tests.support.bus import run_bus
from tests.support.firefox import Firefox, launch_firefox
from tests.support.ui import account_of
from tests.support.webkit import WebKit, launch_webkit
from unibus import Room
from unibus.apps.ui.server import serve_ui

type Engine = Firefox | WebKit

pytestmark = pytest.mark.timeout(200)
# https://w3c.github.io/webdriver/#keyboard-actions
ENTER = "\ue007"
SHIFT_ENTER = "\ue008\ue007\ue000"
UP = "\ue013"
COMPOSER = "textarea[aria-label=Message]"
DRAFT = f"document.querySelector('{COMPOSER}')?.value"
TIMELINE = "document.querySelector('.timeline')"
AT_BOTTOM = f"{TIMELINE}.scrollHeight - {TIMELINE}.scrollTop - {TIMELINE}.clientHeight < 2"
TWO_FRAMES = "await new Promise(requestAnimationFrame).then(() => new Promise(requestAnimationFrame))"
IS_HANDED_OVER = "!Object.keys(localStorage).some((key) => key.startsWith('encrypted draft'))"
# Uploads fail until the next reload, of which the page does not warn.
BREAK_UPLOADS = """(() => {
    const send = window.fetch;
    window.fetch = (url, options) => (url.includes("/files?") ? Promise.reject() : send.call(window, url, options));
    BeforeUnloadEvent.prototype.preventDefault = () => {};
    return true;
})()"""


def find_body(text: str) -> str:
    return f"[...document.querySelectorAll('.timeline .prose')].find((body) => body.innerText.trim() === {text!r})"


def top_of(text: str) -> str:
    return f"{find_body(text)}?.getBoundingClientRect().top"


@asynccontextmanager
async def open_chat(engine: Engine, directory: Path) -> AsyncIterator[Room]:
    """Show ada a room with two pages of her own messages, and yield it as bob has it."""
    async with run_bus(directory / "data", process=True) as node:
        await node.bootstrap("bob")
        account = account_of("ada", node.url, directory)
        async with node.connect_as("ada") as ada, node.connect_as("bob") as bob:
            room = await ada.create_room("ops")
            await room.add("bob")
            await asyncio.gather(*(room.send_nowait(f"old {number}") for number in range(100)))
            async with serve_ui(account, is_port_fixed=True) as link:
                await engine.visit(link)
                await engine.wait_for(f"Boolean({find_body('old 99')})")
                yield await bob.room("ops")


async def check_scrolling(engine: Engine, room: Room) -> None:
    await room.send("followed")
    await engine.wait_for(f"{find_body('followed')} && {AT_BOTTOM}")

    # Neither an older page above the view nor a new message below it moves what the user is reading.
    top = await engine.wait_for(f"({TIMELINE}.scrollTop = 0, {top_of('old 50')})")
    await engine.wait_for(f"Boolean({find_body('old 0')})")
    await room.send("not followed")
    await engine.wait_for(f"({TWO_FRAMES}, document.querySelector('.sidebar .count') !== null)")
    assert await engine.wait_for(top_of("old 50")) == pytest.approx(top, abs=2)

    await engine.click(".jump")
    await engine.wait_for(f"{find_body('not followed')} && {AT_BOTTOM}")


async def check_composer(engine: Engine, room: Room) -> None:
    height = f"document.querySelector('{COMPOSER}').offsetHeight"
    one_line = await engine.wait_for(height)
    await engine.type(COMPOSER, UP)
    await engine.type(COMPOSER, "hello @b")
    await engine.wait_for("document.querySelector('[role=option]') !== null")
    await engine.type(COMPOSER, ENTER)
    await engine.type(COMPOSER, SHIFT_ENTER)
    await engine.type(COMPOSER, "second line")
    await engine.wait_for(f"{height} > {one_line} && {AT_BOTTOM}")
    await engine.type(COMPOSER, ENTER)
    await engine.wait_for(f"{DRAFT} === '' && document.querySelector('.message:not(.pending) .quote') && {AT_BOTTOM}")
    parent, reply = await room.history(2)
    assert (reply.text, reply.reply_to) == ("hello @bob \nsecond line", parent.id)


async def check_reload(engine: Engine, room: Room, upload: Path) -> None:
    await asyncio.to_thread(upload.write_bytes, b"notes")
    await engine.wait_for(BREAK_UPLOADS)
    await engine.type(".composer input[type=file]", str(upload))
    await engine.click("[aria-label=Send]:enabled")
    await engine.wait_for("document.querySelector('.pending small')?.textContent === 'Sending…'")
    await engine.wait_for("(setTimeout(() => location.reload()), true)")
    await engine.wait_for("document.querySelector('.message:not(.pending) .attachment') !== null")
    (message,) = await room.history(1)
    assert message.attachment is not None
    download = io.BytesIO()
    await room.get_blob(message.attachment, download)
    assert download.getvalue() == b"notes"


async def check_draft(engine: Engine, room: Room, upload: Path) -> None:
    await asyncio.to_thread(upload.write_bytes, b"plan")
    await engine.type(".composer input[type=file]", str(upload))
    await engine.type(COMPOSER, "a caption")
    await engine.wait_for(IS_HANDED_OVER)
    await engine.wait_for("(window.isOld = true, setTimeout(() => location.reload()), true)")
    await engine.wait_for(f"!window.isOld && {DRAFT} === 'a caption'")
    await engine.click("[aria-label=Send]:enabled")
    await engine.wait_for(f"{find_body('a caption')} && {DRAFT} === ''")
    (message,) = await room.history(1)
    download = io.BytesIO()
    await room.get_blob(message.attachment, download)
    assert download.getvalue() == b"plan"


async def check_chat(engine: Engine, directory: Path) -> None:
    async with open_chat(engine, directory) as room:
        await check_scrolling(engine, room)
        await check_composer(engine, room)
        await check_reload(engine, room, directory / "notes.txt")
        await check_draft(engine, room, directory / "plan.txt")


async def test_firefox(tmp_path: Path) -> None:
    async with launch_firefox(tmp_path, {}) as firefox:
        await check_chat(firefox, tmp_path)


@pytest.mark.slow
async def test_webkit(tmp_path: Path) -> None:
    async with launch_webkit(tmp_path) as webkit:
        await check_chat(webkit, tmp_path)
