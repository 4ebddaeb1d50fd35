"""The main story in Firefox. Playwright cannot drive the system's Firefox, so this uses Marionette."""

import io
import os
from pathlib import Path

import pytest

from tests.support.bus import run_bus
from tests.support.firefox import Firefox, launch_firefox
from tests.support.polling import eventually
from tests.support.ui import account_of
from unibus.apps.ui.server import serve_ui, write_redirect

ENTER = "\ue007"  # https://w3c.github.io/webdriver/#keyboard-actions
COMPOSER = "textarea[aria-label=Message]"
RECORD = """
    window.errors = [];
    window.notified = [];
    addEventListener("error", (event) => window.errors.push(event.message));
    addEventListener("unhandledrejection", (event) => window.errors.push(`${event.reason}`));
    addEventListener("securitypolicyviolation", (event) => window.errors.push(event.violatedDirective));
    window.Notification = class extends Notification {
        constructor(...options) { window.notified.push(super(...options).title); }
    };
"""


async def see(firefox: Firefox, selector: str, text: str) -> None:
    elements = f"[...document.querySelectorAll({selector!r})]"
    await firefox.wait_for(f"{elements}.some((node) => node.checkVisibility() && node.textContent.includes({text!r}))")


@pytest.mark.timeout(200)
@pytest.mark.slow
async def test_main_story(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    profile, upload, download = tmp_path / "firefox", tmp_path / "notes.bin", tmp_path / "report.bin"
    content = os.urandom(1000)
    profile.mkdir()
    upload.write_bytes(content)
    preferences = {
        "browser.download.folderList": 2,
        "browser.download.dir": str(tmp_path),
        "browser.download.alwaysOpenPanel": False,
        "permissions.default.desktop-notification": 1,
        "alerts.useSystemBackend": False,
    }
    async with run_bus(tmp_path / "data", process=True) as node, launch_firefox(profile, preferences) as firefox:
        await node.bootstrap("bob")
        account = account_of("ada", node.url, tmp_path)
        async with node.connect_as("ada") as ada, node.connect_as("bob") as bob, serve_ui(account) as link:
            await (await ada.create_room("ops")).add("bob")
            room = await bob.room("ops")
            await room.send("sent earlier")

            await firefox.call("Navigate", url=write_redirect(link, tmp_path))
            await see(firefox, ".timeline .message", "sent earlier")
            await firefox.call("ExecuteScript", script=RECORD)

            await firefox.type(COMPOSER, "hello @b")
            await see(firefox, "[role=option]", "bob")
            await firefox.type(COMPOSER, ENTER)
            await firefox.type(COMPOSER, "from Firefox")
            await firefox.type(COMPOSER, ENTER)
            await see(firefox, ".message:not(.pending)", "hello @bob from Firefox")
            assert (await room.history(1))[0].text == "hello @bob from Firefox"

            nobody_is_there = property(lambda _: 0.0, lambda *_: None)
            monkeypatch.setattr("unibus.apps.pager.rooms.feed.RoomFeed.watched_until", nobody_is_there, raising=False)
            await room.send("disk full", headers={"priority": "5"})
            await see(firefox, ".timeline .message", "disk full")
            await firefox.wait_for("window.notified.includes('disk full')")

            await firefox.type(".composer input[type=file]", str(upload))
            await see(firefox, ".staged", "notes.bin")
            await firefox.click("[aria-label=Send]")
            await see(firefox, ".message:not(.pending) .attachment", "notes.bin")
            (message,) = await room.history(1)
            assert message.attachment is not None
            assert (message.attachment.name, message.attachment.size) == ("notes.bin", len(content))

            await room.send("", attachment=await room.put_blob(io.BytesIO(content), download.name))
            await firefox.click(f"[aria-label='Download {download.name}']")
            await eventually(lambda: download.exists() and download.read_bytes() == content)

            await firefox.click("[aria-label=Search]")
            await firefox.type("[aria-label='Search for']", f"earlier{ENTER}")
            await see(firefox, ".result", "sent earlier")
            await firefox.click(".result > button")
            await see(firefox, ".timeline .revealed", "sent earlier")
            assert await firefox.call("ExecuteScript", script="return window.errors") == []
