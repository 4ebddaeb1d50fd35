"""Follows the README, the installation page and the pages in docs/start/."""

import asyncio
import os
import re
import subprocess
from pathlib import Path
from typing import Any

import pytest
from scripts import tutorial

from tests.support.cli import UNIBUS
from tests.support.paths import ROOT
from tests.support.push_service import PushService, Subscriber, run_push_service
from unibus.apps._sources.kinds import KINDS

START_PAGES = sorted((ROOT / "docs/start").glob("*.md"))


@pytest.fixture(autouse=True)
def path(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(UNIBUS.parent), prepend=os.pathsep)


class ActionsWithPushes(tutorial.Actions):
    """Also turns on the phone's notifications, and checks them."""

    _subscriber: Subscriber

    def __init__(self, reader: tutorial.Reader, service: PushService, loop: asyncio.AbstractEventLoop) -> None:
        super().__init__(reader)
        self._service = service
        self._loop = loop
        reader.variables["UNIBUS_UI_FLAGS"] = f"--push-service={service.url}"
        with reader.tunnel.certificate.open("a") as trusted:
            trusted.write(service.ca.read_text())

    def _receive(self, text: str) -> Any:
        while True:
            push = asyncio.run_coroutine_threadsafe(self._subscriber.receive(), self._loop).result()
            if text in f"{push['title']} {push['body']}":
                return push

    def add_phone(self) -> None:
        super().add_phone()
        self._subscriber = self._service.subscribe(self.phone.call("session")["push_key"])
        self.phone.call("subscribe", self._subscriber.to_json())
        self._receive("Notifications are on.")

    def see_notification(self, room: str, text: str) -> None:
        assert f"in {room}" in str(self._receive(text)).lower()

    def acknowledge(self) -> None:
        push = self._receive("Disk full")
        lines = "<br>\n> ".join([push["title"], *push["body"].splitlines()])
        assert f"> {lines}\n" in (ROOT / "docs/start/alerts.md").read_text()
        super().acknowledge()

    def approve(self, room: str) -> None:
        self._receive(f"in {room}")
        super().approve(room)


@pytest.mark.timeout(0)  # each step has its own
async def test_pages_work_in_order(tmp_path: Path) -> None:
    assert set(START_PAGES) == set(tutorial.START_PAGES)
    loop = asyncio.get_running_loop()

    def follow() -> None:
        with tutorial.open_reader() as reader:
            reader.actions = ActionsWithPushes(reader, service, loop)
            for page in tutorial.PAGES:
                reader.follow(page)

    async with run_push_service(tmp_path) as service:
        await asyncio.to_thread(follow)


@pytest.mark.slow
@pytest.mark.timeout(0)
def test_pages_work_in_chromium(tmp_path: Path) -> None:
    from scripts import screenshots

    screenshots.take_from_pages(tmp_path)
    shown = {name for page in START_PAGES for name in re.findall(r"images/([\w.-]+)", page.read_text())}
    assert {picture.name for picture in tmp_path.glob("*.png")} == shown


@pytest.mark.parametrize(("target", "program"), [("demo", "unibus ui --demo"), ("run", "unibus-membershipd")])
def test_make_runs_the_program_that_the_reader_substitutes(target: str, program: str) -> None:
    command = ["make", "--dry-run", target]
    recipe = subprocess.check_output(command, cwd=ROOT, text=True)
    assert f"exec .venv/bin/{program}" in recipe.splitlines()


def test_bold_words_are_labels_of_the_interface() -> None:
    scripts = (ROOT / "src/unibus/apps/ui/static").rglob("*.js")
    texts = [script.read_text() for script in scripts if "vendor" not in script.parts]
    interface = "\n".join([*texts, *(f'"{kind.title}"' for kind in KINDS.values())])
    labels = {label for page in START_PAGES for label in re.findall(r"\*\*(.+?)\*\*", page.read_text())}
    assert "Add a phone" in labels
    labels -= {"Approve", "Deny"}  # the asker names these buttons, and the style sheet capitalizes them
    assert {label for label in labels if not re.search(rf'[">]{re.escape(label)}["<]', interface)} == set()


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("```console\n$ echo 'sent 1.0 at 09:00:00'\nsent 1.0\n```", "It printed:\nsent 1.0 at"),
        ("```console\n$ echo one; echo two\n…\none\n```", "It printed:\none\ntwo"),
        ("```console\n$ echo careful; echo done\n…\ndone\n```", "It printed:\ncareful"),
        ("```console\n$ echo surprise\n```", "It printed:\nsurprise"),
        ("```sh\nfalse | true\n```", "exited with status 1"),
        ("<!-- test: keeps running -->\n```console\n$ exit 4\nready\n```", "exited with status 4"),
        ("<!-- test: not run, why -->\n```sh\nexit 2\n```\n```sh\nexit 3\n```", r"page.md:5: `exit 3`"),
        ("<!-- test: shows examples/echo.py -->\n```python\npass\n```", "differs from examples/echo.py"),
        ("<!-- test: skip -->", "unknown instruction"),
        ("```bash\ntrue\n```", "would not be tested"),
    ],
)
def test_wrong_page_fails(tmp_path: Path, text: str, error: str) -> None:
    (page := tmp_path / "page.md").write_text(text)
    with pytest.raises(SystemExit, match=error):
        tutorial.main([page])
