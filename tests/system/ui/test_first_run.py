"""A newcomer's first minutes, through `unibus serve`: from its link to a push, a phone, a room and a partner."""

import asyncio
import re
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
from playwright.async_api import Browser, Page, expect

from tests.support.browser import launch_chromium
from tests.support.builders import identity
from tests.support.directories import read_tree
from tests.support.polling import wait_until
from tests.support.push_service import PushService, Subscriber, run_push_service
from tests.support.server import Server
from tests.system.ui.conftest import TIMEOUT_MS
from tests.system.ui.pages import check_screen, check_variants, press, say, see, submit, visit
from tests.system.ui.test_phone import FAKE_PUSH, PHONE, PRESS_BUTTON, PUSH_TOGETHER, STORY_TIMEOUT, tap
from unibus._errors import BootstrapTokenError
from unibus.client.setup.bootstrap import create_bus
from unibus.crypto.invites import read_token

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.timeout(2 * STORY_TIMEOUT)]

LAN_NAME = "nas.example"  # over plain HTTP, browsers withhold locks and cryptography from such a name


class Visitors:
    """Opens pages in browsers that share nothing, and collects their push subscriptions and script errors."""

    def __init__(self, browser: Browser, service: PushService) -> None:
        self.subscribers: asyncio.Queue[Subscriber] = asyncio.Queue()
        self.errors: list[object] = []
        self._browser = browser
        self._service = service

    async def open(self, url: str, **options: Any) -> Page:
        context = await self._browser.new_context(**options)
        context.set_default_timeout(TIMEOUT_MS)
        context.on("weberror", lambda event: self.errors.append(event.error.stack))
        context.on("console", lambda item: self.errors.append(item.text) if "Security Policy" in item.text else None)
        await context.expose_function("subscribe", self._subscribe)
        await context.add_init_script(FAKE_PUSH)
        page = await context.new_page()
        await page.goto(url)
        return page

    def _subscribe(self, key: str) -> object:
        subscriber = self._service.subscribe(key)
        self.subscribers.put_nowait(subscriber)
        return subscriber.to_json()


@asynccontextmanager
async def start(server: Server, *arguments: str) -> AsyncIterator[tuple[str, Visitors]]:
    """Run the one command, and yield the link that it prints."""
    async with AsyncExitStack() as stack:
        service = await stack.enter_async_context(run_push_service(server.shell.home / "push"))
        variables = {"UNIBUS_UI_FLAGS": f"--push-service={service.url}", "SSL_CERT_FILE": str(service.ca)}
        stack.enter_context(server.running(*arguments, **variables))
        wait_until(lambda: "#setup=" in server.log, lambda: server.log)
        flags = ("--ignore-certificate-errors", "--no-proxy-server", f"--host-resolver-rules=MAP {LAN_NAME} 127.0.0.1")
        visitors = Visitors(await stack.enter_async_context(launch_chromium(*flags)), service)
        yield re.findall(r"\S+#setup=\S+", server.log)[0], visitors
        assert visitors.errors == []
        assert "internal error" not in server.log


async def copy_sheet(page):
    await page.context.grant_permissions(["clipboard-read", "clipboard-write"])
    await press(page, "Copy")
    await see(page, "Copied")
    sheet = await page.evaluate("navigator.clipboard.readText()")
    await page.context.clear_permissions()
    return sheet


async def set_up(page: Page) -> str:
    """Type a name, keep the sheet and prove it. Return the recovery code."""
    await check_variants(page, "first-run-name", "Who can read")
    await page.get_by_label("Your name").fill("Ada")
    await press(page, "Continue")
    await check_variants(page, "first-run-sheet", "Recovery code of ada")
    await page.emulate_media(media="print", color_scheme="dark")
    await expect(page.get_by_role("button")).to_have_count(0)
    await page.emulate_media(media="screen", color_scheme="light")
    await expect(page.get_by_role("button")).to_have_text(["Print", "Copy", "I have kept it"])
    await see(page, "With the code alone, anyone can become")
    sheet = await copy_sheet(page)
    assert page.url.partition("/#")[0] in sheet
    assert "unibus --profile default ui pair replacement --admin" in sheet
    code: str = re.findall(r"Recovery code: +(\S+)", sheet)[0]
    await press(page, "I have kept it")
    await page.get_by_label("Recovery code").fill(code[::-1])
    await press(page, "Finish")
    await check_screen(page, "first-run-proof", "mistyped")
    await page.get_by_label("Recovery code").fill(code)
    await press(page, "Finish")
    await check_variants(page, "first-run-start", "Your server is ready, ada")
    return code


async def receive_test_alert(page: Page, server: Server, visitors: Visitors) -> Subscriber:
    await page.context.grant_permissions(["notifications"])
    await press(page, "Turn on notifications")
    subscriber = await visitors.subscribers.get()
    assert (await subscriber.receive())["body"] == "Notifications are on."
    await press(page, "Send a test alert")
    assert "Test alert" in str(await subscriber.receive()), server.log
    return subscriber


@pytest.mark.slow
async def test_from_the_link_to_a_household(tmp_path: Path) -> None:
    server = Server(tmp_path)
    origin = f"https://home.localhost:{server.ports.https}"  # Caddy's own CA signs this
    async with start(server, "--domain", "home.localhost") as (link, visitors):
        page = await visitors.open(link)
        code = await set_up(page)
        subscriber = await receive_test_alert(page, server, visitors)
        command = await page.get_by_label("Command").input_value()
        curl = await asyncio.create_subprocess_shell(f"{command} --insecure --silent --fail --noproxy '*' -o /dev/null")
        assert await curl.wait() == 0
        assert "Hello" in str(await subscriber.receive())

        await press(page, "Add a phone")
        await page.get_by_label("Name").fill("pixel")
        await press(page, "Show the code")
        pairing_code = "-".join((await page.locator(".groups").inner_text()).split())
        phone = await visitors.open(link, **PHONE)
        await see(phone, "already set up")
        await phone.goto(f"{origin}/#code={pairing_code}")  # as in the QR code
        await tap(phone, "Pair")
        announcement = "pixel signed in as you, with a code from First browser"
        assert (await subscriber.receive())["title"] == announcement
        await expect(page.get_by_role("dialog")).to_have_count(0)
        await check_screen(page, "announcement", announcement)
        await press(page, "That was me")

        await press(page, "New room")
        await page.get_by_label("Name").fill("family")
        await submit(page, "Create room")
        await visit(page, "People")
        await press(page, "Invite someone")
        await check_screen(page, "invite-kinds", "With their own key")
        await press(page, "Continue")
        await page.get_by_label("Handle").fill("bob")
        await page.get_by_label("family").check()
        await press(page, "Continue")
        partner = await visitors.open(await page.get_by_label("Link", exact=True).input_value(), **PHONE)
        await submit(page, "Close")
        await tap(partner, "Join")
        await say(partner, "I am in")
        assert "I am in" in str(await subscriber.receive())

        await press(page, "Invite someone")
        await page.get_by_label("With their own key").check()
        await press(page, "Continue", "Create invite")
        invite = await page.get_by_label("Invite", exact=True).input_value()
        assert read_token(invite.split()[-1]).url == f"{origin}/bus"
        await submit(page, "Close")
        await check_variants(page, "administrator-people", "bob")
        await see(phone, "First browser invited someone")

        await press(page, "Settings")
        await check_variants(page, "administrator-settings", "by First browser")
        await press(page, "Sign out pixel", "Sign out")
        await see(page, "What it changed")  # the review cannot be finished before it has loaded
        await press(page, "Finish the review")
        await expect(page.get_by_role("dialog", name="pixel is signed out")).to_have_count(0)
        await check_screen(phone, "signed-out", "signed out by “First browser”")

        thief = await visitors.open(server.shell.run_json("ui", "pair", "lost", "--admin")[0]["url"])
        await press(thief, "Pair")
        await visit(thief, "People")
        await press(thief, "Reset bob", "Reset")
        await see(partner, "ada signed out all your browsers")
        await partner.goto(await thief.get_by_label("Link", exact=True).input_value())
        await tap(partner, "Pair")
        await tap(partner, "Yes, continue")
        await see(partner, "I am in")
        await press(page, "Sign out lost", "Sign out")
        await page.get_by_label("Sign out all browsers of bob").check()
        await check_screen(page, "stolen-review", "cannot be undone")
        await press(page, "Finish the review")
        await see(partner, "ada signed out all your browsers")
        await see(thief, "This browser was signed out")
    saved = b"".join(read_tree(tmp_path / ".config").values()) + server.log.encode()
    assert code.encode() not in saved


async def test_trying_it_on_localhost(tmp_path: Path) -> None:
    server = Server(tmp_path)
    async with start(server) as (link, visitors):
        await see(await visitors.open(server.origin.replace("localhost", LAN_NAME)), "This address needs HTTPS")
        page = await visitors.open(server.origin)
        await check_screen(page, "not-set-up", "not set up yet")
        with pytest.raises(BootstrapTokenError):  # nothing but the page can create the bus
            await create_bus(f"{server.origin}/bus", identity("eve"), link.partition("#setup=")[2], "eve")
        await page.goto(link)
        await set_up(page)
        await see(page, "Only this machine can reach this address")
        await receive_test_alert(page, server, visitors)
        await press(page, "Settings", "Sign out First browser", "Sign out")
        await see(page, "You signed out.")


async def test_localhost_has_no_cookie_and_its_notifications_have_working_buttons(tmp_path):
    server = Server(tmp_path)
    async with start(server) as (link, visitors):
        page = await visitors.open(link)
        await page.get_by_label("Your name").fill("Ada")
        await press(page, "Continue")
        await see(page, "Recovery code of ada")
        [code, *_] = re.findall(r"Recovery code: +(\S+)", await copy_sheet(page))
        await press(page, "I have kept it")
        await page.get_by_label("Recovery code").fill(code)
        await press(page, "Finish")
        await see(page, "Your server is ready, ada")
        subscriber = await receive_test_alert(page, server, visitors)
        assert await page.context.cookies() == []  # a cookie would go to every port of localhost

        command = await page.get_by_label("Command").input_value()
        await page.reload()
        await see(page, "Your server is ready, ada")
        await page.goto("about:blank")
        headers = "-H 'Title: Leak' -H 'Priority: urgent' -H 'Status: firing' -H 'Sequence-ID: leak'"
        curl = await asyncio.create_subprocess_shell(f"{command} {headers} --silent --fail --noproxy '*' -o /dev/null")
        assert await curl.wait() == 0
        push = await subscriber.receive_message()
        [worker] = page.context.service_workers
        await worker.evaluate(PUSH_TOGETHER, [push])
        await worker.evaluate(PRESS_BUTTON, push["notification"]["title"])
        *_, reply = await asyncio.to_thread(server.shell.run_json, "tail", "alerts", "--no-follow", "--since=start")
        assert reply["text"] == "ack"
