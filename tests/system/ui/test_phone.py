"""From pairing to unpairing, with `unibus ui --public-url` behind Caddy and a push service on loopback."""

import asyncio
import json
import os
import re
import shutil
import subprocess
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Literal

import pytest
import pytest_asyncio
import segno
from playwright.async_api import CDPSession, Page, expect

from tests.support.browser import launch_chromium
from tests.support.bus import RunningBus
from tests.support.cli import CliUser
from tests.support.clients import add_users
from tests.support.firefox import launch_firefox
from tests.support.pki import LocalCA
from tests.support.polling import eventually
from tests.support.push_service import PushService, Subscriber, run_push_service
from tests.support.ui import account_of, call, session_for, wait_phase
from tests.support.webkit import launch_webkit
from tests.system.ui.conftest import TIMEOUT_MS
from tests.system.ui.pages import Chat, bodies, check_screen, composer, press, see, submit, visit, wait_until_stored
from unibus import Alert, Client, Decision, Profile, Room
from unibus.apps.pager.phones.pairing import Pairings
from unibus.deploy.ports import free_ports
from unibus.ops.systemd.caddy import LIMITS, render_site
from unibus.ops.systemd.units import Service

STORY_TIMEOUT = 300  # seconds
pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.timeout(STORY_TIMEOUT)]
QUESTION = "May I restart db-1?"
PHONE: dict[str, Any] = {"viewport": {"width": 390, "height": 800}, "has_touch": True, "is_mobile": True}
# Chromium can subscribe only with Google's service, so the test takes the place of both.
FAKE_PUSH = """
    const current = () => JSON.parse(localStorage.getItem("subscription"));
    const wrap = (value) => value && { ...value, unsubscribe: () => localStorage.removeItem("subscription") };
    PushManager.prototype.getSubscription = async () => wrap(current());
    PushManager.prototype.subscribe = async ({ applicationServerKey }) => {
        localStorage.setItem("subscription", JSON.stringify(await subscribe(applicationServerKey)));
        return wrap(current());
    };
"""
# A script cannot make a real tap, without which no window may open.
TAP_NEXT_NOTIFICATION = """() => {
    const show = registration.showNotification.bind(registration);
    self.tapped = new Promise((resolve) => {
        registration.showNotification = async (...options) => {
            await show(...options);
            const [notification] = await registration.getNotifications();
            clients.openWindow = (url) => resolve([notification.title, notification.body, url]);
            dispatchEvent(Object.assign(new Event("notificationclick"), { notification, waitUntil() {} }));
        };
    });
}"""
# Chromium forgets a notification if it is asked to list them while it is still showing that one.
EXPECT_NOTIFICATION = """() => {
    self.shown = new Promise((resolve) => {
        registration.showNotification = async (...options) => {
            delete registration.showNotification;
            resolve(await registration.showNotification(...options));
        };
    });
}"""
PUSH_TOGETHER = """async (messages) => {
    let count = 0;
    const show = registration.showNotification.bind(registration);
    registration.showNotification = (...options) => show(...options).then(() => count++);
    await Promise.all(messages.map((message) => new Promise((waitUntil) => {
        dispatchEvent(Object.assign(new PushEvent("push", { data: JSON.stringify(message) }), { waitUntil }));
    })));
    delete registration.showNotification;
    return count;
}"""
PRESS_BUTTON = """async (title) => {
    const notification = (await registration.getNotifications()).find((item) => item.title === title);
    const event = Object.assign(new Event("notificationclick"), { notification });
    event.action = notification.actions[0].action;
    await new Promise((waitUntil) => dispatchEvent(Object.assign(event, { waitUntil })));
}"""
LIST_NOTIFICATIONS = """async () => Object.fromEntries((await registration.getNotifications()).map(
    ({ title, body, silent, actions }) => [title, { body, silent, buttons: actions.map((action) => action.title) }]
))"""
# WebKit's NotificationPayload::toNotificationData copies a declarative push's `navigate`, but not its `data`.
LIST_AS_WEBKIT = """(pushed) => {
    const list = ({ title, body, tag, navigate }) =>
        ({ title, body, tag, navigate, data: null, close: () => (window.closedLinks ??= []).push(navigate) });
    const unread = { ...pushed, navigate: pushed.navigate.replace(/\\/\\d+\\.0\\//, "/999999.0/") };
    ServiceWorkerRegistration.prototype.getNotifications = async () => [list(pushed), list(unread)];
}"""
FIREFOX = {
    "dom.push.connection.enabled": True,
    "dom.push.testing.allowInsecureServerURL": True,
    "permissions.default.desktop-notification": 1,
    "alerts.useSystemBackend": False,
}


@dataclass
class Story:
    """ada's always-on machine, and bob, who is the agent."""

    ada: CliUser
    bob: Client
    room: Room
    service: PushService
    origin: str
    port: int
    photo: Path

    @asynccontextmanager
    async def running(self, *options: str) -> AsyncIterator[str]:
        """Yield the local link. The end is a power cut."""
        flags = ("--public-url", self.origin, "--public-port", str(self.port), "--push-service", self.service.url)
        process = self.ada.start("--json", "ui", "--no-browser", "--on-bus-host", *flags, *options)
        assert process.stdout is not None
        try:
            link = json.loads(await asyncio.to_thread(process.stdout.readline))["url"]
            async with session_for(link) as local:
                await wait_phase(local, "ready")
            yield link
        finally:
            process.kill()
            assert "internal error" not in self.ada.finish(process).err

    @property
    def pairings(self) -> Pairings:
        return Pairings(Profile("ada", "", Path(self.ada.environment["UNIBUS_IDENTITY"])))

    def ask(self) -> asyncio.Task[Decision]:
        return asyncio.create_task(self.room.ask(QUESTION, ["ada"], timeout=STORY_TIMEOUT))

    async def received_photo(self) -> bool:
        return (
            await anext(message.handle async for message in self.room.messages("start") if message.attachment) == "ada"
        )


@pytest_asyncio.fixture(loop_scope="module")
async def story(node: RunningBus, tmp_path: Path) -> AsyncIterator[Story]:
    await node.bootstrap("bob")
    ada, (https, port) = CliUser(tmp_path / "ada", node.url), free_ports(2)
    account_of("ada", node.url, ada.home)
    chain, key = LocalCA(tmp_path / "site").server()
    options = "{\nadmin off\nauto_https off\nlog {\nlevel fatal\n}\n" + LIMITS + "}\n"
    site = render_site(Service("ui", "ui", domain="NAME")).partition("http://NAME")[0].replace(":8472", f":{port}")
    site = site.replace("NAME {", f"https://127.0.0.1:{https} {{\nbind 127.0.0.1\ntls {chain} {key}")
    (tmp_path / "Caddyfile").write_text(options + site)
    segno.make_qr("photo").save(str(photo := tmp_path / "photo.png"), scale=8)
    async with AsyncExitStack() as stack:
        environment = {"HOME": str(tmp_path), "PATH": os.environ["PATH"]}
        caddy = await asyncio.create_subprocess_exec(
            "caddy", "run", cwd=tmp_path, env=environment, stderr=subprocess.DEVNULL
        )
        stack.push_async_callback(caddy.wait)
        stack.callback(caddy.kill)
        service = await stack.enter_async_context(run_push_service(tmp_path / "push"))
        ada.environment |= {"UNIBUS_IDENTITY": str(ada.home / "ada.nk"), "SSL_CERT_FILE": str(service.ca)}
        ada.run_ok("room", "create", "ops")
        ada.run_ok("room", "add", "ops", "bob")
        assert ada.run("recovery", "new", "--file", "code").status == 0
        bob = await stack.enter_async_context(node.connect_as("bob"))
        while True:
            assert caddy.returncode is None
            with suppress(ConnectionRefusedError):
                (await asyncio.open_connection("127.0.0.1", https))[1].close()
                break
            await asyncio.sleep(0.05)
        yield Story(ada, bob, await bob.room("ops"), service, f"https://127.0.0.1:{https}", port, photo)


async def tap(page: Page, button: str) -> None:
    await page.get_by_role("button", name=button, exact=True).tap()


async def find_registration(cdp: CDPSession) -> str:
    registrations: asyncio.Queue[Any] = asyncio.Queue()
    cdp.on("ServiceWorker.workerRegistrationUpdated", registrations.put_nowait)
    await cdp.send("ServiceWorker.enable")
    while not (known := (await registrations.get())["registrations"]):
        pass
    return str(known[0]["registrationId"])


async def check_only_chat_is_offered(page: Page) -> None:
    await tap(page, "Room details")
    await see(page, "Maximum age")
    assert await page.locator(".panel-body button").evaluate_all("(all) => all.map((item) => item.textContent)") == [
        "Fingerprint of ada",
        "Fingerprint of bob",
    ]
    await tap(page, "Close")
    await page.get_by_role("link", name="Menu").tap()
    await see(page, "Direct messages")
    await expect(page.get_by_role("navigation").get_by_role("link")).to_contain_text(["Needs attention", "ops"])
    await tap(page, "Settings")
    await see(page, "This browser is paired as pixel")
    await tap(page, "Close")
    await page.evaluate("location.hash = '/devices'")
    await see(page, "Use your computer for this")


async def test_story_in_chromium(story: Story) -> None:
    subscribers, errors = [], []

    def subscribe(key: str) -> object:
        subscribers.append(story.service.subscribe(key))
        return subscribers[-1].to_json()

    async with launch_chromium("--ignore-certificate-errors") as browser:
        desktop, phone = await browser.new_context(), await browser.new_context(**PHONE)
        for context in (desktop, phone):
            context.set_default_timeout(TIMEOUT_MS)
            context.on("weberror", lambda event: errors.append(event.error.stack))
            context.on("console", lambda item: errors.append(item.text) if "Security Policy" in item.text else None)
        await phone.expose_function("subscribe", subscribe)
        await phone.add_init_script(FAKE_PUSH)
        local, page = await desktop.new_page(), await phone.new_page()

        async with story.running() as link:
            await local.goto(link)
            await visit(local, "Devices")
            await press(local, "Add a phone")
            await local.get_by_label("Name").fill("pixel")
            await see(local, "approve as you")
            await press(local, "Show the code")
            await check_screen(local, "phones-code", "Waiting for the phone")
            await page.goto(story.origin)
            await check_screen(page, "phone-pair", "from unibus ui pair NAME")
            await see(page, "under Settings in an administrator")
            await page.get_by_label("Pairing code").fill(await local.locator(".groups").inner_text())
            await tap(page, "Pair")
            await check_screen(page, "phone-offer", "Get alerts while")
            await phone.grant_permissions(["notifications"])
            await tap(page, "Turn on notifications")
            await expect(local.get_by_role("dialog")).to_have_count(0)
            await check_screen(local, "phones-list", "Notifications on")
            cdp = await phone.new_cdp_session(page)
            assert (await cdp.send("Page.getAppManifest"))["errors"] == []
            await check_only_chat_is_offered(page)
            push = {"origin": story.origin, "registrationId": await find_registration(cdp)}
            await page.goto("about:blank")

            (subscriber,), (worker,) = subscribers, phone.service_workers
            await subscriber.receive()
            await worker.evaluate(TAP_NEXT_NOTIFICATION)
            approval = story.ask()
            data = json.dumps({"notification": await subscriber.receive()})
            await cdp.send("ServiceWorker.deliverPushMessage", push | {"data": data})
            title, body, opened = await asyncio.wait_for(worker.evaluate("tapped"), TIMEOUT_MS / 1000)
            assert (title, body) == (QUESTION, "From bob in ops")
            await page.goto(opened)
            await expect(page.locator(".revealed .choices")).to_be_in_viewport(ratio=1)
            await expect(page.locator(".choices button").first).to_be_enabled()
            await check_screen(page, "phone-opened", QUESTION)
            await tap(page, "approve")
            assert await approval
            await see(page, "ada decided: approve")

            await page.locator("input[type=file]").set_input_files(story.photo)
            await tap(page, "Send")
            assert await story.received_photo()
            await expect(page.get_by_alt_text("Preview of photo.png")).to_be_visible()
            await check_screen(page, "phone-photo", "photo.png")
            await expect(local).to_have_title("unibus")
            async with session_for(link) as http:
                assert await call(http, "notifications/take", any=True) == []

            async with page.expect_request("**/api/events"):  # a connection that was suspended may be dead
                await page.evaluate("document.dispatchEvent(new Event('visibilitychange'))")
            await composer(page).fill("a draft")
            await cdp.send("Debugger.enable")
            await cdp.send("Debugger.pause")

        await story.room.send("disk full", headers={"priority": "5"})
        await asyncio.gather(*(story.room.send_nowait(f"routine {number}") for number in range(120)))
        async with story.running():
            while (await subscriber.receive())["title"] != "disk full":
                pass
            await cdp.send("Debugger.disable")
            await expect(bodies(page).filter(has_text="disk full")).to_be_in_viewport()
            await tap(page, "Jump to latest")
            await expect(bodies(page).last).to_have_text("routine 119")
            await page.reload()
            await expect(composer(page)).to_have_value("a draft")
            assert await page.evaluate("caches.keys()") == []

            story.service.status = 410
            await (await story.bob.direct("ada")).send("hello")
            while not (await asyncio.to_thread(story.ada.run_json, "ui", "phones"))[0]["problem"]:
                pass
            story.service.status = None
            await phone.clear_permissions()
            await page.evaluate("document.dispatchEvent(new Event('visibilitychange'))")
            await see(page, "Notifications cannot arrive")
            await phone.grant_permissions(["notifications"])
            await page.evaluate("document.dispatchEvent(new Event('visibilitychange'))")
            await check_screen(page, "phone-resumed", "Notifications had stopped")
            titles = [(await subscribers[1].receive())["title"] for _ in range(2)]
            assert titles == ["unibus", "bob wants to message you"]

            await asyncio.to_thread(story.ada.run_ok, "ui", "unpair", "pixel")
            await see(page, "Pair this browser")
            await wait_until_stored(page, 0)
            await eventually(lambda: page.evaluate("!localStorage.subscription"))
    assert (errors, len(subscribers)) == ([], 2)


@pytest.mark.slow
async def test_buttons_in_chromium(story: Story) -> None:
    def subscribe(key: str) -> object:
        subscribers.append(story.service.subscribe(key))
        return subscribers[-1].to_json()

    async def wait_shown(*titles: str) -> Any:
        async with asyncio.timeout(TIMEOUT_MS / 1000):
            while (shown := await worker.evaluate(LIST_NOTIFICATIONS)).keys() != set(titles):  # noqa: ASYNC110
                await asyncio.sleep(0.05)
        return shown[titles[0]] if titles else None

    async def deliver() -> None:
        data = json.dumps(await subscribers[0].receive_message())
        await worker.evaluate(EXPECT_NOTIFICATION)
        await cdp.send("ServiceWorker.deliverPushMessage", push | {"data": data})
        await asyncio.wait_for(worker.evaluate("shown"), TIMEOUT_MS / 1000)

    async def fire(title: str, text: str) -> Any:
        return await story.room.send(Alert(text, title=title, priority=5, sequence_id=title, status="firing"))

    subscribers: list[Subscriber] = []
    async with launch_chromium("--ignore-certificate-errors") as browser:
        phone = await browser.new_context(**PHONE, permissions=["notifications"])
        await phone.expose_function("subscribe", subscribe)
        await phone.add_init_script(FAKE_PUSH)
        page = await phone.new_page()
        async with story.running() as link:
            async with session_for(link) as http:
                code = (await call(http, "phones/pair", name="pixel"))["code"]
            await page.goto(story.origin)
            await page.get_by_label("Pairing code").fill(code)
            async with page.expect_response("**/api/subscribe"):  # it is pushed to before it is saved
                await tap(page, "Pair")
            await subscribers[0].receive()
            cdp = await phone.new_cdp_session(page)
            push = {"origin": story.origin, "registrationId": await find_registration(cdp)}
            await page.goto("about:blank")
            async with session_for(link) as http:  # or a push waits for 35 s, in case the closed tab is still read
                await call(http, f"rooms/{story.room.id}/visit", watching=False)
            [worker] = phone.service_workers

            approval = story.ask()
            await deliver()
            assert (await wait_shown(QUESTION))["buttons"] == ["Deny"]
            await worker.evaluate(PRESS_BUTTON, QUESTION)
            decision = await approval
            assert (bool(decision), decision.answer) == (False, "deny")
            await wait_shown()

            await fire("Water leak", "kitchen")
            await deliver()
            expected = {"body": "Urgent, from bob in ops\nkitchen", "silent": False, "buttons": ["Acknowledge"]}
            assert await wait_shown("Water leak") == expected
            alert = await fire("Water leak", "cellar")  # its push is still on the way
            await eventually(lambda: not subscribers[0].inbox.empty())
            await worker.evaluate(PRESS_BUTTON, "Water leak")
            failure = await wait_shown("Not acknowledged: Water leak")
            assert ("has changed" in failure["body"], failure["buttons"]) == (True, [])
            await worker.evaluate("async () => (await registration.getNotifications())[0].close()")
            await deliver()
            await wait_shown("Water leak")
            await story.room.send("ack", reply_to=alert)
            await deliver()
            replacement = await wait_shown("Acknowledged by bob: Water leak")
            assert (replacement["silent"], replacement["buttons"]) == (True, [])

            alert = await fire("Smoke", "attic")
            await deliver()
            await wait_shown("Smoke", "Acknowledged by bob: Water leak")
        await worker.evaluate(PRESS_BUTTON, "Smoke")
        failure = await wait_shown("Not acknowledged: Smoke", "Acknowledged by bob: Water leak")
        assert failure["buttons"] == ["Acknowledge"]
        async with story.running():
            await worker.evaluate(PRESS_BUTTON, "Not acknowledged: Smoke")
            [reply] = await story.room.history(1)
            assert (reply.handle, reply.text, reply.reply_to) == ("ada", "ack", alert.id)
            await wait_shown("Acknowledged by bob: Water leak")


@asynccontextmanager
async def subscribed_phone(story: Story) -> AsyncIterator[tuple[Page, list[Subscriber]]]:
    """Yield a phone's page, which shows no room, and a list of every subscription that it makes."""

    def subscribe(key: str) -> object:
        subscribers.append(story.service.subscribe(key))
        return subscribers[-1].to_json()

    subscribers: list[Subscriber] = []
    async with launch_chromium("--ignore-certificate-errors") as browser, story.running() as link:
        phone = await browser.new_context(**PHONE, permissions=["notifications"])
        phone.set_default_timeout(TIMEOUT_MS)
        await phone.expose_function("subscribe", subscribe)
        await phone.add_init_script(FAKE_PUSH)
        page = await phone.new_page()
        await page.goto(story.pairings.add("pixel")[1])
        async with page.expect_response("**/api/subscribe"):
            await tap(page, "Pair")
        await subscribers[0].receive()
        await page.goto(f"{story.origin}/#/phone-check")
        await see(page, "Subscribed at")
        async with session_for(link) as http:  # or a push waits for 35 s, in case the room is still read
            await call(http, f"rooms/{story.room.id}/visit", watching=False)
        yield page, subscribers


@pytest.mark.slow
async def test_a_push_outage_keeps_the_subscription(story: Story) -> None:
    async with subscribed_phone(story) as (page, subscribers):
        story.service.status = 503
        [paired] = story.pairings.browsers()
        story.pairings.update(paired, problem="the push service responded with 503")  # as after 30 s of failures

        await page.reload()
        await page.get_by_label("Send it after").select_option(label="1 hour")
        async with page.expect_response(re.compile("/api/(subscribe|phone-check/start)")):
            await tap(page, "Send the push")  # this checks the subscription too, after the page has done so
        assert len(subscribers) == 1

        story.service.status = None
        await story.room.send("disk full", headers={"priority": "5"})
        while (await subscribers[0].receive())["title"] != "disk full":
            pass


async def test_a_read_notification_of_webkit_is_closed(story):
    async with subscribed_phone(story) as (page, subscribers):
        await story.room.send("hello")
        notification = await subscribers[0].receive()
        await page.evaluate(LIST_AS_WEBKIT, notification)
        await page.evaluate("(link) => { location.hash = new URL(link).hash; }", notification["navigate"])
        await see(page, "hello")
        await eventually(lambda: page.evaluate("window.closedLinks"))
        assert set(await page.evaluate("closedLinks")) == {notification["navigate"]}


async def test_phone_check_warns_of_firefox_for_android(story):
    firefox = "Mozilla/5.0 (Android 15; Mobile; rv:140.0) Gecko/140.0 Firefox/140.0"
    async with launch_chromium("--ignore-certificate-errors") as browser, story.running():
        page = await browser.new_page(**PHONE, user_agent=firefox)
        await page.goto(story.pairings.add("pixel")[1])
        await tap(page, "Pair")
        await expect(page.get_by_role("link", name="Menu")).to_be_visible(timeout=TIMEOUT_MS)
        await page.goto(f"{story.origin}/#/phone-check")
        await see(page, "Firefox for Android ignores the urgency")


async def test_a_late_push_leaves_the_newer_notification(story: Story) -> None:
    async def send(text: str, status: Literal["firing", "resolved"]) -> Any:
        await story.room.send(Alert(text, priority=5, sequence_id="leak", status=status))
        return await subscribers[0].receive_message()

    async def deliver(*messages: object) -> Any:
        assert await worker.evaluate(PUSH_TOGETHER, list(messages)) == len(messages)  # each shows something
        return await worker.evaluate(LIST_NOTIFICATIONS)

    async with subscribed_phone(story) as (page, subscribers):
        [worker] = page.context.service_workers
        await page.goto("about:blank")
        first = await send("kitchen", "firing")
        resolved = await send("dry", "resolved")
        second = await send("cellar", "firing")
        resolved["notification"]["timestamp"] += 3600_000  # the sender's time must not decide

        urgent = {"body": "Urgent, from bob in ops", "silent": False, "buttons": ["Acknowledge"]}
        assert await deliver(second, resolved) == {"cellar": urgent}
        assert await deliver(first) == {"cellar": urgent, "Delayed: kitchen": urgent}
        shown = await deliver(await send("dry again", "resolved"))
        assert shown.keys() == {"Resolved: dry again", "Delayed: kitchen"}


@pytest.mark.slow
async def test_a_picture_and_a_count_outlast_routine_notifications(story: Story) -> None:
    async with subscribed_phone(story) as (page, subscribers):
        [worker] = page.context.service_workers
        await page.goto("about:blank")
        await worker.evaluate("() => { navigator.setAppBadge = async (count) => { self.count = count; }; }")
        photo = await story.room.put_blob(story.photo, "door.png")
        await story.room.send(Alert("Intruder", priority=5), attachment=photo)
        urgent = await subscribers[0].receive_message()
        await worker.evaluate(PUSH_TOGETHER, [urgent])
        assert await worker.evaluate("count") == 1
        image, badge = await worker.evaluate("registration.getNotifications().then(([it]) => [it.image, it.badge])")
        assert image.startswith("data:image/jpeg;base64,/9j/")
        assert (
            await worker.evaluate("async (url) => (await fetch(url)).headers.get('Content-Type')", badge) == "image/png"
        )

        await story.room.send(Alert("Motion"))
        routine = await subscribers[0].receive_message()
        journal = routine["notification"]["navigate"].partition("#")[0] + "#/journal"
        warning = routine["notification"] | {"title": "Signed in", "navigate": journal}
        await worker.evaluate(PUSH_TOGETHER, [{"notification": warning}])
        routine["picture"] = "missing"
        for number in range(25):
            routine["notification"] |= {"title": str(number), "tag": str(number)}
            routine["notification"]["timestamp"] += 1000
            await worker.evaluate(PUSH_TOGETHER, [routine])

        async def are_oldest_closed() -> bool:
            return set(await worker.evaluate(LIST_NOTIFICATIONS)) == {"Intruder", "Signed in", *map(str, range(7, 25))}

        await eventually(are_oldest_closed)


@pytest.mark.slow
async def test_phone_check_in_chromium(story: Story) -> None:
    def subscribe(key: str) -> object:
        subscribers.append(story.service.subscribe(key))
        return subscribers[-1].to_json()

    def change_check(**members: object) -> None:
        [paired] = pairings.browsers().values()
        assert paired.check
        pairings.update_check(paired.id, paired.check.id, **members)

    async def start(button: str) -> None:
        await page.get_by_label("Send it after").select_option(label="1 hour")
        await tap(page, button)
        await see(page, "Lock the phone now")

    subscribers: list[Subscriber] = []
    pairings = story.pairings
    async with launch_chromium("--ignore-certificate-errors") as browser, story.running():
        phone = await browser.new_context(**PHONE)
        phone.set_default_timeout(TIMEOUT_MS)
        await phone.expose_function("subscribe", subscribe)
        await phone.add_init_script(FAKE_PUSH)
        await phone.add_init_script("const now = Date.now; Date.now = () => now() + 3 * 3600_000")  # a wrong clock
        page = await phone.new_page()
        await page.goto(pairings.add("pixel")[1])
        await tap(page, "Pair")
        await page.get_by_role("link", name="Menu").tap()
        await tap(page, "Settings")
        await page.get_by_role("link", name="Phone check").tap()
        await check_screen(page, "check-new", "Turn on notifications first")
        await phone.grant_permissions(["notifications"])
        await tap(page, "Turn on notifications")
        await see(page, "Subscribed at 127.0.0.1")
        await subscribers[0].receive()

        story.service.status = 410
        await start("Send the push")
        change_check(due_at=time.time())
        await check_screen(page, "check-failed", "does not know the subscription")
        story.service.status = None
        await start("Start again")
        await subscribers[1].receive()
        change_check(due_at=time.time())
        data = json.dumps(await subscribers[1].receive_message())
        await see(page, "accepted (201)")
        change_check(sent_at=time.time() - 600)
        await see(page, "It has not arrived after")

        cdp = await phone.new_cdp_session(page)
        push = {"origin": story.origin, "registrationId": await find_registration(cdp), "data": data}
        await page.goto("about:blank")
        [worker] = phone.service_workers
        await worker.evaluate(TAP_NEXT_NOTIFICATION)
        await cdp.send("ServiceWorker.deliverPushMessage", push)
        title, _, opened = await asyncio.wait_for(worker.evaluate("tapped"), TIMEOUT_MS / 1000)
        assert title == "Phone check"
        await page.goto(f"{story.origin}/#/phone-check")
        await see(page, "No tap has arrived")
        await expect(page.get_by_text(re.compile(r"It arrived 1\d minutes late"))).to_be_visible()
        await page.goto(opened)
        await check_screen(page, "check-done", "The tap opened this page")
        assert "Push service: accepted (201)" in await page.get_by_label("Report").input_value()


@pytest.mark.slow
async def test_story_in_firefox(story: Story, tmp_path: Path) -> None:
    shown = "(await (await navigator.serviceWorker.ready).getNotifications())"

    async def follow_notification(title: str) -> str:
        await firefox.call("Navigate", url=f"{story.origin}/static/manifest.json")
        body, link = await firefox.wait_for(
            f"{shown}.filter((n) => n.title === {title!r}).map((n) => [n.body, n.data])[0]"
        )
        await firefox.call("Navigate", url=link)
        await firefox.wait_for(f"document.querySelector('.revealed')?.textContent.includes({title!r})")
        return str(body)

    def phones() -> list[Any]:
        return [(item["name"], item["notifications"]) for item in story.ada.run_json("ui", "phones")]

    preferences = FIREFOX | {"dom.push.serverURL": story.service.socket_url, "devtools.jsonview.enabled": False}
    async with launch_firefox(tmp_path / "push", preferences) as firefox:
        async with story.running() as link:
            assert "▄" in story.ada.run_ok("ui", "pair", "phone")
            await firefox.call("Navigate", url=story.ada.run_json("ui", "pair", "phone")[0]["url"])
            await firefox.click(".pair button")
            await firefox.wait_for(f"document.querySelector('.workspace') && {shown}.length")
            while await asyncio.to_thread(phones) != [("phone", True)]:
                pass
            await firefox.call("Navigate", url="about:blank")
            async with session_for(link) as http:  # or the push waits for 35 s, in case the closed tab is still read
                await call(http, f"rooms/{story.room.id}/visit", watching=False)

            approval = story.ask()
            assert await follow_notification(QUESTION) == "From bob in ops"
            await firefox.click(".choices [aria-disabled=false]")
            assert await approval
            await firefox.type("input[type=file]", str(story.photo))
            await firefox.click("[aria-label=Send]:enabled")
            assert await story.received_photo()
            await firefox.call("Navigate", url=f"{story.origin}/#/phone-check")
            await firefox.click(".phone-check form button")
            await firefox.wait_for("document.querySelector('.phone-check').textContent.includes('It arrived')")
            await firefox.call("Navigate", url="about:blank")

        await story.room.send("Größe", headers={"priority": "5", "click": "http://a*b.example"})  # no URL to Firefox
        async with story.running():
            assert await follow_notification("Größe") == "Urgent, from bob in ops\nhttp://a*b.example/"
            await firefox.wait_for("document.querySelector('.revealed .extras a') !== null")
            await asyncio.to_thread(story.ada.run_ok, "ui", "unpair", "phone")
            while "Pair this" not in await firefox.call("GetPageSource"):  # noqa: ASYNC110 - it reloads
                await asyncio.sleep(0.1)
            assert await firefox.wait_for(f"!{shown}.length")


@pytest.mark.slow
async def test_pairing_and_chat_in_webkit(story: Story, tmp_path: Path) -> None:
    """WebKitGTK has Safari's engine, but no Web Push."""
    async with launch_webkit(tmp_path) as webkit, story.running():
        await webkit.call("url", url=story.ada.run_json("ui", "pair", "phone")[0]["url"])
        await webkit.click(".pair button")
        await webkit.find(".intro")
        approval = story.ask()
        await webkit.find(".choices")
        await webkit.type("textarea", "Approve.")
        await webkit.click("[aria-label=Send]:enabled")
        assert await approval
        await webkit.type("input[type=file]", str(story.photo))
        await webkit.click("[aria-label=Send]:enabled")
        assert await story.received_photo()
        await webkit.call("refresh")
        await webkit.find("[alt='Preview of photo.png']")
        await asyncio.to_thread(story.ada.run_ok, "ui", "unpair", "phone")
        await webkit.find(".pair")


@pytest.mark.slow
async def test_ten_tabs_share_the_six_connections_of_http_1(story: Story) -> None:
    async def check_all_tabs_receive(text: str) -> None:
        await story.room.send(text)
        for tab in tabs:
            await see(tab, text)

    pairings = Pairings(Profile("ada", "", story.ada.home / "ada.nk"))
    async with launch_chromium("--ignore-certificate-errors") as browser, story.running():
        phone = await browser.new_context(**PHONE)
        phone.set_default_timeout(TIMEOUT_MS)
        errors: list[str] = []
        phone.on("weberror", lambda event: errors.append(event.error.message))
        first = await phone.new_page()
        await first.goto(pairings.add("pixel")[1])
        await tap(first, "Pair")
        tabs = [first]
        await check_all_tabs_receive("one tab is open")
        assert await first.evaluate("performance.getEntriesByType('navigation')[0].nextHopProtocol") == "http/1.1"
        for _ in range(9):
            tabs.append(await phone.new_page())
            await tabs[-1].goto(first.url)
            await see(tabs[-1], "one tab is open")
        await check_all_tabs_receive("ten tabs are open")

        await tabs.pop().close()
        await check_all_tabs_receive("the reading tab was closed")

        await asyncio.to_thread(story.ada.run_ok, "ui", "unpair", "pixel")
        for tab in tabs:
            await see(tab, "This browser was signed out")
        assert errors == []


@pytest.mark.slow
async def test_a_phone_is_not_asked_for_a_recovery_code(story: Story, node: RunningBus, tmp_path: Path) -> None:
    await node.stop()
    shutil.copytree(node.data_dir, tmp_path / "too old")
    await node.start()
    async with node.connect_as("ada") as ada:
        await add_users(ada, "carol")
    carol = CliUser(tmp_path / "carol", node.url)
    account_of("carol", node.url, carol.home)
    carol.environment["UNIBUS_IDENTITY"] = str(carol.home / "carol.nk")
    assert carol.run("recovery", "new", "--file", "code").status == 0
    story = replace(story, ada=carol)
    async with launch_chromium("--ignore-certificate-errors") as browser, story.running():
        phone = await browser.new_context(**PHONE)
        phone.set_default_timeout(TIMEOUT_MS)
        page = await phone.new_page()
        await page.goto(story.pairings.add("pixel")[1])
        async with page.expect_response("**/api/events"):
            await tap(page, "Pair")

        await node.stop()
        shutil.rmtree(node.data_dir)
        (tmp_path / "too old").rename(node.data_dir)
        await node.start()

        await see(page, "You do not have access")
        await expect(page.get_by_text(re.compile("recovery code|Terminal"))).to_have_count(0)
        await see(page, "Open unibus on that computer")


@pytest.mark.slow
async def test_unpairing_does_not_wait_for_the_service_worker(story: Story) -> None:
    pairings = story.pairings
    async with launch_chromium("--ignore-certificate-errors") as browser, story.running():
        phone = await browser.new_context(**PHONE)
        phone.set_default_timeout(TIMEOUT_MS)
        await phone.add_init_script("ServiceWorkerContainer.prototype.register = () => new Promise(() => {})")
        page = await phone.new_page()
        await page.goto(pairings.add("pixel")[1])
        await tap(page, "Pair")
        await story.room.send("the door code is 4711")
        await see(page, "the door code is 4711")

        await asyncio.to_thread(story.ada.run_ok, "ui", "unpair", "pixel")

        await see(page, "This browser was signed out")
        await expect(page.get_by_text("the door code is 4711")).to_have_count(0)


@pytest.mark.slow
async def test_unpairing_names_the_silenced_rooms(chat: Chat, node: RunningBus, tmp_path: Path) -> None:
    page = chat.page
    pairings = Pairings(Profile("ada", node.url, tmp_path / "ada.nk"))
    pairings.publish("https://chat.example.org")
    pairings.add("stolen")
    await press(page, "Notifications: every message")
    await page.get_by_label("Notify me of").select_option(label="Nothing")
    await submit(page, "Save")
    await visit(page, "Devices")
    await press(page, "Sign out stolen", "Sign out")
    await check_screen(page, "unpaired", "Silenced, even for urgent alerts: ops.")
