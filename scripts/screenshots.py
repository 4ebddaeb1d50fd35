"""Takes all pictures in docs/images/. It needs Chromium, and what scripts/tutorial.py needs.

Activate .venv, and run `python -m scripts.screenshots`.

Those of the first pages are taken while following these pages in a real browser. The others come from browser tests.
"""

import base64
import io
import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from PIL import Image
from playwright.sync_api import Browser, Locator, Page, ViewportSize, expect, sync_playwright

from scripts.tutorial import (
    INVITE,
    ROOT,
    START_PAGES,
    TIMEOUT,
    TOKEN,
    TRUSTED_NAME,
    VARIABLE,
    Actions,
    Reader,
    open_reader,
)

IMAGES = ROOT / "docs" / "images"
FROM_TESTS = {
    "test_browser.py::test_every_screen": ["chat", "room-details-dark"],
    "test_browser.py::test_cluster_view_shows_a_killed_node": ["cluster"],
    "test_devices.py::test_link_and_revoke[one node]": ["devices"],
    "test_jobs.py::test_jobs_view": ["jobs"],
    "test_latest.py::test_demo_opens_its_fleet_on_the_latest_view": ["latest"],
}
COMPUTER: ViewportSize = {"width": 1000, "height": 760}
PHONE: ViewportSize = {"width": 390, "height": 580}
SETTLE_MS = 2000  # for the timeline to scroll, and for unread marks to go
APPROVAL = """<style>
    main {{ display: inline-grid; grid: auto auto / 470px 300px; gap: 20px 36px; padding: 28px; background: #eef1f6 }}
    h2 {{ font: 600 18px sans-serif; margin: 0 0 10px; color: #1c2433 }}
    pre {{ font: 15px/1.5 monospace; white-space: pre-wrap; margin: 0; padding: 20px; border-radius: 10px;
        color: #d8dde6; background: #1c2433 }}
    b {{ color: #7ee2a8 }}
    img {{ width: 284px; border: 8px solid #1c2433; border-radius: 26px }}
</style><main>
    <div><h2>1. A script asks, and waits</h2><pre>$ {command}</pre></div>
    <div style="grid-row: span 2"><h2>2. You answer by phone</h2><img src="data:image/png;base64,{phone}"></div>
    <div style="align-self: end"><h2>3. It continues</h2><pre>$ {command}\n<b>{output}</b></pre></div>
</main>"""


def save(path: Path, png: bytes) -> None:
    """Save a picture with 256 colours, which makes it a third of the size."""
    picture = Image.open(io.BytesIO(png)).convert("RGB")
    picture = picture.quantize(method=Image.Quantize.MAXCOVERAGE, kmeans=1000, dither=Image.Dither.NONE)
    picture.save(path, optimize=True)


class ChromiumActions(Actions):
    """Does what the pages ask for by pressing what they name, and takes each picture where its page shows it."""

    _computer: Page
    _phone: Page
    _invited_phone: Page

    def __init__(self, reader: Reader, browser: Browser, directory: Path) -> None:
        """Save the pictures in `directory`."""
        super().__init__(reader)
        self._browser = browser
        self._directory = directory
        self._questions: dict[str, bytes] = {}  # the phone's screen, by room

    def _open(self, url: str, *, is_phone: bool = False) -> Page:
        page = self._browser.new_page(
            viewport=PHONE if is_phone else COMPUTER,
            is_mobile=is_phone,
            has_touch=is_phone,
            proxy={"server": self.reader.tunnel.url, "bypass": "127.0.0.1"},
        )
        page.set_default_timeout(TIMEOUT * 1000)
        page.goto(url)
        return page

    def take_picture(self, name: str) -> None:
        """Save the picture that a page shows at this point."""
        match name:
            case "get-started":
                png = _capture(self._computer)
            case "phone-alert":
                self._find_choice("alerts", "Acknowledge")
                png = _capture(self._phone)
            case "phone-join":
                png = _capture(self._invited_phone)
            case "approval":
                png = self._compose_approval()
            case _:
                raise ValueError(f"no way to take the picture {name}")
        save(self._directory / f"{name}.png", png)

    def _compose_approval(self) -> bytes:
        command = next(command for command in self.reader.terminals if " ask " in command)
        _readers, waiting, output = self.reader.terminals[command].read().strip().split("\n", 2)
        phone = base64.b64encode(self._questions["deploys"]).decode()
        command = command.replace(' "', ' \\\n    "', 1).replace(" --from", " \\\n    --from")
        with self._open("about:blank") as page:
            page.set_content(APPROVAL.format(command=f"{command}\n{waiting}", output=output, phone=phone))
            return page.locator("main").screenshot()

    def set_up_server(self) -> None:
        page = self._computer = self._open(self.reader.recall(r"https://\S+#setup=\S+"))
        page.get_by_label("Your name").fill("alice")
        _press(page, "Continue")
        code = page.locator(".groups").inner_text()
        _press(page, "I have kept it")
        page.get_by_label("Recovery code").fill(" ".join(code.split()))
        _press(page, "Finish")
        self._copy_token(page.get_by_label("Command").input_value())

    def _copy_token(self, command: str) -> None:
        self.reader.replacements[TOKEN] = re.findall(r"tk_[\w-]+", command)[0]

    def pair_browser(self) -> None:
        page = self._computer = self._open(f"https://{TRUSTED_NAME}")
        page.get_by_label("Pairing code").fill(self.reader.recall(VARIABLE["pairing code"]))
        _press(page, "Pair")

    def add_phone(self) -> None:
        page = self._computer
        if "#/start" not in page.url:
            _press(page, "Settings")
        _press(page, "Add a phone")
        page.get_by_role("textbox", name="Name").fill("pixel")
        _press(page, "Show the code")
        code = "-".join(page.locator(".groups").inner_text().split())
        self._phone = self._open(f"{page.url.partition('#')[0]}#code={code}", is_phone=True)
        _press(self._phone, "Pair")
        self._phone.get_by_role("button", name="Turn on notifications").wait_for()
        _press(self._phone, "Not now")  # Chromium can subscribe only with Google's service
        page.get_by_text("Waiting for the phone").wait_for(state="detached")
        page.keyboard.press("Escape")  # closes the settings

    def send_test_alert(self) -> None:
        _press(self._computer, "Send a test alert")
        self._computer.get_by_text("Sent. It is").wait_for()

    def create_room(self, name: str) -> None:
        page = self._computer
        _press(page, "New room")
        page.get_by_role("textbox", name="Name").fill(name)
        _press(page, "Create room")
        page.locator(".bar h1", has_text=name).wait_for()

    def create_source(self, name: str) -> None:
        page = self._computer
        _visit(page, "Status")
        _press(page, "New source")
        page.get_by_role("textbox", name="Name").fill(name)
        _press(page, "Create")
        self._copy_token(page.locator(".setting code").inner_text())
        page.keyboard.press("Escape")
        self._confirm_on_phone()

    def _confirm_on_phone(self) -> None:
        """Dismiss the phone's notice of what the computer has done."""
        _press(self._phone, "Review")
        self._phone.get_by_role("main").get_by_role("button", name="That was me").tap()
        expect(self._phone.locator(".journal-offer")).to_have_count(0, timeout=TIMEOUT * 1000)
        self._phone.go_back()

    def _fill_invite(self, kind: str, handle: str, room: str) -> None:
        page = self._computer
        _visit(page, "People")
        _press(page, "Invite someone")
        page.get_by_label(kind).check()
        _press(page, "Continue")
        page.get_by_role("textbox", name="Handle").fill(handle)
        page.get_by_role("checkbox", name=room).check()

    def _copy(self, label: str) -> str:
        """Return the text in a dialog's field, and close the dialog."""
        text = self._computer.get_by_role("dialog").get_by_label(label, exact=True).input_value()
        self._computer.keyboard.press("Escape")
        return text

    def invite(self, handle: str, room: str) -> None:
        self._fill_invite("With their own key", handle, room)
        _press(self._computer, "Create invite")
        last_line = self._copy("Invite").splitlines()[-1]
        self.reader.replacements[INVITE] = last_line.removeprefix("unibus join ")

    def connect_agent(self) -> None:
        _press(self._computer, "Connect an agent")
        _press(self._computer, "Create command")
        start = "unibus hook install claude --room agents --from alice --invite "
        self.reader.replacements[INVITE] = self._copy("Command").removeprefix(start)

    def invite_phone(self, handle: str, room: str) -> None:
        self._fill_invite("With a phone or a browser", handle, room)
        _press(self._computer, "Continue")
        self._invited_phone = self._open(self._copy("Link"), is_phone=True)
        self._invited_phone.get_by_text("alice invites you").wait_for()

    def join_on_phone(self, room: str) -> None:
        with self._invited_phone as page:
            _press(page, "Join")
            page.get_by_text(f"Welcome to {room}").wait_for()

    def join_on_computer(self, room: str) -> None:
        with self._open(self.reader.recall(r"http://\S+#token=\S+")) as page:
            page.get_by_label("Invite").fill(f"unibus join {self.reader.replacements[INVITE]}")
            _press(page, "Join")
            _say(page, room, "Hello from bob")
            self.see(room, "Hello from bob")

    def _find_choice(self, room: str, label: str) -> Locator:
        """Open a room on the phone, and wait until a card's button can be tapped."""
        page = self._phone
        page.get_by_role("link", name="Menu").tap()
        _visit(page, room)
        button = page.get_by_role("button", name=label, exact=True)
        button.wait_for()
        page.wait_for_timeout(SETTLE_MS)
        page.get_by_role("log").get_by_role("article").last.evaluate("card => card.scrollIntoView()")  # to see it all
        page.wait_for_timeout(SETTLE_MS)  # a button that has just moved ignores a tap, even before it looks disabled
        expect(button).to_be_enabled(timeout=TIMEOUT * 1000)
        return button

    def acknowledge(self) -> None:
        self._find_choice("alerts", "Acknowledge").tap()
        self._phone.get_by_text("alice has it").wait_for()

    def approve(self, room: str) -> None:
        self._confirm_on_phone()
        button = self._find_choice(room, "approve")
        self._questions[room] = _capture(self._phone)
        button.tap()

    def see(self, room: str, text: str) -> None:
        _visit(self._computer, room)
        self._computer.get_by_role("log").get_by_text(text).first.wait_for()

    def see_member(self, handle: str, room: str) -> None:
        self.see(room, f"added {handle}")

    def see_nothing_open(self) -> None:
        _visit(self._computer, "Needs attention")
        expect(self._computer.get_by_role("main").get_by_text("Disk full")).to_have_count(0, timeout=TIMEOUT * 1000)


def _press(page: Page, label: str) -> None:
    page.get_by_role("button", name=label, exact=True).last.click()


def _visit(page: Page, name: str) -> None:
    page.get_by_role("navigation").get_by_role("link", name=name).click()
    page.locator(".bar h1", has_text=name).wait_for()


def _say(page: Page, room: str, text: str) -> None:
    _visit(page, room)
    page.get_by_label("Message", exact=True).fill(text)
    with page.expect_response("**/messages"):
        page.keyboard.press("Enter")


def _capture(page: Page) -> bytes:
    page.mouse.move(0, 0)  # or a message shows its toolbar
    page.evaluate("document.fonts.ready")
    return page.screenshot(animations="disabled")


def take_from_pages(directory: Path) -> None:
    """Follow the first pages, and save their pictures in `directory`."""
    flags = ["--ignore-certificate-errors"]  # unlike the page's option, this also covers the service worker
    with (
        open_reader() as reader,
        sync_playwright() as playwright,
        playwright.chromium.launch(executable_path=shutil.which("chromium"), args=flags) as browser,
    ):
        actions = ChromiumActions(reader, browser, directory)
        reader.actions = actions
        reader.on_picture = actions.take_picture
        for page in START_PAGES:
            reader.follow(page)


def take_from_tests(directory: Path) -> None:
    """Run the tests that set up the guides' scenes, and save those pictures in `directory`."""
    command = [sys.executable, "-m", "pytest", *(f"tests/system/ui/{test}" for test in FROM_TESTS)]
    with tempfile.TemporaryDirectory() as scratch:
        subprocess.run(command, cwd=ROOT, env=os.environ | {"UI_SCREENSHOTS": scratch}, check=True)
        for names in FROM_TESTS.values():
            for name in names:
                save(directory / f"{name}.png", Path(scratch, f"{name}.png").read_bytes())


if __name__ == "__main__":
    take_from_pages(IMAGES)
    take_from_tests(IMAGES)
