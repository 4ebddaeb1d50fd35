"""Hosts users on a stock host, as docs/how-to/server.md says. A phone has to join only once."""

import asyncio
import os
import shlex
import shutil
from pathlib import Path

import pytest
from playwright.async_api import expect

from tests.support.browser import launch_chromium
from tests.support.paths import ROOT
from tests.support.polling import wait_until
from tests.system.deploy.server import DOMAIN, Server
from tests.system.deploy.test_services import (
    BACKUPS,
    GUIDE,
    RELEASES,
    VERSION,
    build_wheel,
    install_package,
    running_releases,
)
from tests.system.ui.pages import composer
from tests.system.ui.test_phone import PHONE, tap

pytestmark = [pytest.mark.deploy, pytest.mark.timeout(2400)]

TEXT = (ROOT / "docs/how-to/server.md").read_text()
RESET = "unibus --profile host ui hosted reset gran"
ACCEPT = "unibus rollback accept"
TIMEOUT = 180  # seconds; a restored node refuses requests for a minute


def put_chromium_on_network(server: Server, directory: Path) -> str:
    """Return a PATH whose Chromium runs on the hosts' network. Playwright reaches it through pipes."""
    command = shlex.join(server.hosts._in_namespace([str(shutil.which("chromium"))]))  # noqa: SLF001
    (script := directory / "chromium").write_text(f'#!/bin/sh\nexec {command} "$@"\n')
    script.chmod(0o755)
    return f"{directory}:{os.environ['PATH']}"


def set_up(server: Server) -> str:
    """Return the link. The added options answer the questions that a terminal would ask."""
    install_package(server)
    join, recovery, install, invite = GUIDE["Serve phones"]
    for command in (*GUIDE["Install the services"][:2], join, f"{recovery} --file code", f"{install} --on-bus-host"):
        server.as_alice(command)
    server.as_alice("unibus room create family && unibus send family before")
    return server.as_alice(f"{invite} --yes").strip()


def reboot(server: Server) -> None:
    server.hosts.reboot("vps")
    urls = f"https://{DOMAIN}/healthz", "https://chat.example.org/"
    wait_until(lambda: set(map(server.status, urls)) == {"200"}, "the services, without a login", TIMEOUT)


def upgrade(server: Server) -> None:
    before = running_releases(server)
    server.as_alice(f"pipx install --force --python python3.15 {build_wheel(server, 'second', VERSION.format(98))}")
    server.as_alice("unibus service upgrade")
    assert running_releases(server).isdisjoint(before)


def restore(server: Server) -> None:
    server.as_alice(" && ".join([f"cd {RELEASES}", *BACKUPS["Restore a node"]]))
    assert ACCEPT in TEXT
    wait_until(lambda: "room family" in server.as_alice(f"{ACCEPT} --yes || true"), "the node", TIMEOUT)
    assert "nothing was rolled back" in server.as_alice("unibus --profile host rollback accept")


async def test_reboot_upgrade_and_restore_need_nothing_from_a_hosted_user(
    server: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    link = await asyncio.to_thread(set_up, server)
    monkeypatch.setenv("PATH", put_chromium_on_network(server, tmp_path))
    async with launch_chromium("--ignore-certificate-errors", "--no-proxy-server") as browser:
        page = await browser.new_page(**PHONE)
        page.set_default_timeout(TIMEOUT * 1000)

        async def see(text: str) -> None:
            await page.get_by_text(text).first.wait_for()

        async def chat(word: str) -> None:
            await asyncio.to_thread(server.as_alice, f"unibus send family to-gran-{word}")
            await see(f"to-gran-{word}")
            await composer(page).fill(f"from-gran-{word}")
            await tap(page, "Send")
            read = "unibus tail family --since start --no-follow 2>&1"
            await asyncio.to_thread(wait_until, lambda: f"from-gran-{word}" in server.as_alice(read), word, TIMEOUT)

        await page.goto(link)
        await tap(page, "Join")
        await tap(page, "Room details")
        await see("So can this server, chat.example.org")
        await tap(page, "Close")
        await see("before")
        await chat("joined")
        cookies = await page.context.cookies()
        await asyncio.to_thread(server.as_alice, f"unibus backup {RELEASES}/bus.backup && unibus room topic family a")
        await see("alice set the topic")  # so the restore is a rollback for the hosted user
        for event in (reboot, upgrade, restore):
            await asyncio.to_thread(event, server)
            await chat(event.__name__)
        await expect(page.get_by_text("rolled back")).to_have_count(0)
        assert await page.context.cookies() == cookies

        assert "gran" in await asyncio.to_thread(server.as_alice, "unibus --profile host ui hosted list")
        assert RESET in TEXT
        await asyncio.to_thread(server.as_alice, RESET)
        await see("Pair this browser")
