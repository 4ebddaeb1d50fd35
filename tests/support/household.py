"""A household's server behind TLS, from the one command to the loss of its disk. Docker and systemd share the steps."""

import asyncio
import json
import re
import ssl
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from signal import SIGKILL, SIGSTOP
from typing import Any

import aiohttp
from aiohttp import web
from playwright.async_api import Page, expect

from tests.support.browser import launch_chromium
from tests.support.cli import CliUser
from tests.support.paths import ROOT
from tests.support.polling import wait_until
from tests.support.push_service import PushService, Subscriber, run_push_service
from tests.system.platforms.docker import run
from tests.system.ui.pages import press, see, visit
from tests.system.ui.test_first_run import Visitors
from tests.system.ui.test_hosted import tap_until
from tests.system.ui.test_phone import PHONE, tap
from unibus.apps._web import serve

TIMEOUT = 180  # seconds
# A component's first process is forked and takes a title. After a restart, the component has its own command line.
COMMANDS = {
    "nats-server": "nats-server.conf",
    "node": r"unibus node *$|unibus\.server\.daemon",
    "gateway": "unibus gateway *$| gateway --",
    "interface": "unibus interface *$| ui --",
    "caddy": "caddy run --adapter",
    "server": "unibus serve",
}


class Deployment(ABC):
    """One way to run a whole server.

    Attributes:
        origin: The server's address.
        outside_address: The IP address at which the server reaches the test.
        authority: The certificate of the CA that has signed the server's, once that runs.
        shares_disk: Whether the backups are on the data's file system.
        copy_command: What copies the backups elsewhere.
        commands: A regular expression for each process's command line, by its name.
    """

    origin: str
    outside_address: str
    authority: Path
    shares_disk: bool
    copy_command: str
    commands: Mapping[str, str] = COMMANDS

    @abstractmethod
    def start(self, push_service: PushService, ping_url: str) -> str:
        """Run the one command, and return the link that it prints."""

    @abstractmethod
    def execute(self, *command: str) -> str:
        """Run a command as the server's user, and return its output."""

    @abstractmethod
    def read_log(self) -> str:
        """Return the log since the start or the restore."""

    @abstractmethod
    def is_healthy(self) -> bool:
        """Run the operator's own health check."""

    @abstractmethod
    def list_processes(self) -> str:
        """Return a line for each process, with its id and its command."""

    @abstractmethod
    def send_signal(self, pid: int, number: int) -> None:
        """Signal one of those processes."""

    @abstractmethod
    def restart_machine(self) -> None:
        """Kill all processes at once, and start whatever starts at boot."""

    @abstractmethod
    def lose_disk_and_restore(self, recovery_code: str) -> None:
        """Keep only the backups, and start a server from them."""

    def find_process(self, name: str) -> int:
        (line,) = (line for line in self.list_processes().splitlines() if re.search(self.commands[name], line))
        return int(line.split()[0])


async def wait(predicate: Callable[[], object]) -> None:
    """Keep the event loop free for the push service."""
    await asyncio.to_thread(wait_until, predicate)


async def receive(subscriber: Subscriber, text: str) -> None:
    """Wait for a push that has `text`."""
    while text not in str(await subscriber.receive()):
        pass


@dataclass
class Household:
    server: Deployment
    directory: Path
    visitors: Visitors
    pinged: asyncio.Event
    recovery_code: str = ""
    room_id: str = ""
    token: str = ""

    @property
    def origin(self) -> str:
        return self.server.origin

    async def call(self, page: Page, path: str, **body: object) -> Any:
        """Make a request of the page, with its cookie."""
        headers = {"X-Requested-With": "unibus", "Origin": self.origin}
        url = f"{self.origin}/api/{path}"
        response = await page.request.post(url, data=body, headers=headers, ignore_https_errors=True)
        assert response.ok, await response.text()
        return await response.json()

    async def send(self, *command: str | Path) -> str:
        """Run a sender's program outside the server."""
        authority = str(self.server.authority)
        return await asyncio.to_thread(run, *command, SSL_CERT_FILE=authority, CURL_CA_BUNDLE=authority)

    async def curl(self, path: str, *options: str) -> str:
        authorization = f"Authorization: Bearer {self.token}"
        return await self.send("curl", "-fsS", f"-m{TIMEOUT}", "-H", authorization, *options, self.origin + path)

    async def is_green(self) -> bool:
        tls = ssl.create_default_context(cafile=self.server.authority)
        with suppress(aiohttp.ClientError):
            async with aiohttp.ClientSession() as http, http.get(f"{self.origin}/healthz", ssl=tls) as response:
                return response.status == 200
        return False

    async def wait_for(self, *, green: bool) -> None:
        async with asyncio.timeout(TIMEOUT):
            while await self.is_green() != green:  # noqa: ASYNC110 - another process
                await asyncio.sleep(0.1)

    async def crash(self, action: Callable[..., None], *arguments: object) -> None:
        """Run `action`, and see `/healthz` turn red and then green."""
        await asyncio.gather(asyncio.to_thread(action, *arguments), self.wait_for(green=False))
        await self.wait_for(green=True)

    async def wait_for_ping(self) -> None:
        await asyncio.wait_for(self.pinged.wait(), TIMEOUT)


@asynccontextmanager
async def run_monitor(host: str, pinged: asyncio.Event) -> AsyncIterator[str]:
    """Run an outside monitor, and yield the address to ping."""

    async def accept(_request: web.Request) -> web.Response:
        pinged.set()
        return web.Response()

    monitor = web.Application()
    monitor.router.add_get("/ping/secret", accept)
    async with serve(monitor, host) as url:
        yield str(url / "ping/secret")


async def walk_through(server: Deployment, directory: Path) -> None:
    async with AsyncExitStack() as stack:
        pinged = asyncio.Event()
        ping_url = await stack.enter_async_context(run_monitor(server.outside_address, pinged))
        service = await stack.enter_async_context(run_push_service(directory / "push", server.outside_address))
        link = await asyncio.to_thread(server.start, service, ping_url)
        browser = await stack.enter_async_context(launch_chromium("--ignore-certificate-errors"))
        home = Household(server, directory, Visitors(browser, service), pinged)

        owner = await run_first_steps(home, link)
        await home.wait_for_ping()
        phone, pushes = await add_people(home, owner)
        await deliver_alerts(home, owner, phone, pushes)
        await see_the_backup(home, owner)
        invites = [await invite(home, owner), await invite(home, owner)]
        await asyncio.to_thread(join_with_own_keys, home, invites)
        assert "killed" not in server.read_log()  # by a memory limit
        await kill_everything(home, pushes)
        assert ping_url not in server.read_log() + server.list_processes()
        await lose_the_disk(home, phone, pushes)


async def run_first_steps(home: Household, link: str) -> Page:
    page = await home.visitors.open(link)
    await page.get_by_label("Your name").fill("ada")
    await press(page, "Continue")
    home.recovery_code = "-".join((await page.locator(".groups").inner_text()).split())
    await press(page, "I have kept it")
    await page.get_by_label("Recovery code").fill(home.recovery_code)
    await press(page, "Finish")
    pushes = await turn_on_notifications(home, page)
    await home.wait_for(green=True)
    await press(page, "Send a test alert")
    await receive(pushes, "Test alert")
    return page


async def turn_on_notifications(home: Household, page: Page) -> Subscriber:
    button = page.get_by_role("button", name="Turn on notifications").first
    await button.wait_for()
    await page.context.grant_permissions(["notifications"])
    await button.click()
    subscriber = await home.visitors.subscribers.get()
    await receive(subscriber, "Notifications are on.")
    return subscriber


async def add_people(home: Household, owner: Page) -> tuple[Page, Subscriber]:
    pairing = await home.call(owner, "phones/pair", name="pixel")
    phone = await home.visitors.open(f"{pairing['origin']}/#code={pairing['code']}", **PHONE)
    await tap(phone, "Pair")
    pushes = await turn_on_notifications(home, phone)
    family = await home.call(owner, "rooms", name="family")
    invitation = await home.call(owner, "invites/create_link", handle="bob", via=home.origin, rooms=[family])
    partner = await home.visitors.open(invitation["link"], **PHONE)
    await tap(partner, "Join")
    await see(partner, "Welcome to family")
    await partner.close()
    return phone, pushes


async def deliver_alerts(home: Household, owner: Page, phone: Page, pushes: Subscriber) -> None:
    home.room_id = json.loads(home.server.execute("unibus", "--json", "room", "show", "alerts"))["room"]
    source = await home.call(owner, "sources", name="lab", room=home.room_id, kind="healthchecks")
    assert source["settings"]["Server URL"] == home.origin
    home.token = source["settings"]["Access token"]
    await owner.goto("about:blank")  # a page that shows the room would take the notifications
    await phone.goto("about:blank")
    await home.send(
        ROOT / "build/clients/ntfy/bin/ntfy", "publish", "--token", home.token, f"{home.origin}/alerts", "by ntfy"
    )
    await receive(pushes, "by ntfy")
    await home.send(
        "curl", "-fsS", "-F", "message=by Gotify", "-F", "priority=8", f"{home.origin}/message?token={home.token}"
    )
    await receive(pushes, "by Gotify")
    async with run_alertmanager(home):
        await receive(pushes, "DiskFull")
    question = asyncio.create_task(home.curl("/v1/ask/alerts?from=ada", "-d", "Reboot the router?"))
    await receive(pushes, "Reboot the router?")
    await phone.goto(f"{home.origin}/#/{home.room_id}")
    await tap_until(phone, "approve", "ada decided")
    assert "approve" in await question
    await phone.goto("about:blank")


async def see_the_backup(home: Household, owner: Page) -> None:
    await wait(lambda: "backup     wrote" in home.server.read_log())
    await owner.goto(home.origin)
    await visit(owner, "Server")
    await see(owner, "Last backup")
    await expect(owner.get_by_text("None yet")).to_have_count(0)
    await expect(owner.get_by_text("on the same disk")).to_have_count(int(home.server.shares_disk))
    await expect(owner.get_by_label("Command that copies the backups")).to_have_value(home.server.copy_command)
    await owner.goto("about:blank")


@asynccontextmanager
async def run_alertmanager(home: Household) -> AsyncIterator[None]:
    http_config = {"authorization": {"credentials": home.token}, "tls_config": {"ca_file": str(home.server.authority)}}
    webhook = {"url": f"{home.origin}/alerts/alertmanager", "http_config": http_config}
    config = home.directory / "alertmanager.yml"
    receivers = [{"name": "unibus", "webhook_configs": [webhook]}]
    config.write_text(json.dumps({"route": {"receiver": "unibus", "group_wait": "0s"}, "receivers": receivers}))
    flags = [f"--config.file={config}", f"--storage.path={home.directory}", "--cluster.listen-address="]
    process = await asyncio.create_subprocess_exec("prometheus-alertmanager", *flags)
    try:
        alerts = json.dumps([{"labels": {"alertname": "DiskFull", "severity": "critical"}}])
        await home.send(
            "curl", "-fsS", "--retry", "6", "--retry-connrefused", "--json", alerts, "127.0.0.1:9093/api/v2/alerts"
        )
        yield
    finally:
        process.kill()
        await process.wait()


async def invite(home: Household, owner: Page) -> str:
    return str((await home.call(owner, "invites", role="member", ttl=3600))["token"])


def join_with_own_keys(home: Household, invites: list[str]) -> None:
    laptops = {name: CliUser(home.directory / name) for name in ("carol", "dave")}
    for (name, laptop), token in zip(laptops.items(), invites, strict=True):
        laptop.environment["SSL_CERT_FILE"] = str(home.server.authority)
        laptop.environment["PYTHONUNBUFFERED"] = "1"  # a fresh interpreter, which reads that file
        laptop.run_ok("join", token, "--handle", name)
    carol = laptops["carol"]
    assert carol.run_json("profile", "list")[0]["url"] == f"{home.origin}/bus"
    for room, member in {"private": "dave", "shared": "ada"}.items():
        carol.run_ok("room", "create", room)
        assert carol.run("room", "add", room, member).status == 0
    laptops["dave"].run_ok("room", "accept", "private")
    home.server.execute("unibus", "room", "accept", "shared")
    carol.run_ok("send", "private", "only for dave")
    assert "only for dave" in laptops["dave"].run_ok("tail", "private", "--since", "start", "--limit", "1")
    hosts = {room["name"]: room["hosts"] for room in carol.run_json("room", "list")}
    assert hosts == {"private": {}, "shared": {"ada": home.origin}}
    # Every key on the server belongs to one of these profiles or to a hosted user, and none of them is in the room.
    assert home.server.execute("sh", "-c", "grep -rl 'only for dave' ~ || true") == ""
    for profile in ("default", "gateway"):
        assert "private" not in home.server.execute("unibus", "--profile", profile, "room", "list")
    rooms = map(json.loads, home.server.execute("unibus", "--json", "room", "list").splitlines())
    alerts = next(room for room in rooms if room["name"] == "alerts")
    assert alerts["hosts"] == {"ada": home.origin, "gateway": home.origin}


async def kill_everything(home: Household, pushes: Subscriber) -> None:
    server = home.server
    for name in ("gateway", "interface"):
        pid = server.find_process(name)
        server.send_signal(pid, SIGSTOP)
        await home.wait_for(green=False)
        assert not await asyncio.to_thread(server.is_healthy)
        await home.wait_for(green=True)
        assert server.find_process(name) != pid
    for name in server.commands:
        await home.curl("/alerts", "-d", f"before {name}", "--retry", "5")
        pid = server.find_process(name)
        if name == "nats-server":  # which is back sooner than a report is cached
            server.send_signal(pid, SIGKILL)
            await home.wait_for(green=True)
        else:
            await home.crash(server.send_signal, pid, SIGKILL)
        if name == "node":
            await wait(lambda: "Z" not in server.execute("sh", "-c", "cut -d' ' -f3 /proc/[0-9]*/stat || true"))
    await home.curl("/alerts", "-d", "before machine", "--retry", "5")
    await home.crash(server.restart_machine)
    await home.curl("/alerts", "-d", "after all", "-H", "Priority: high")
    await receive(pushes, "after all")
    await wait(server.is_healthy)
    history = server.execute("unibus", "tail", "alerts", "--since", "start", "--no-follow")
    assert [name for name in (*server.commands, "machine") if f"before {name}" not in history] == []
    assert home.token not in server.read_log()


async def lose_the_disk(home: Household, phone: Page, pushes: Subscriber) -> None:
    server = home.server
    await asyncio.to_thread(server.execute, "unibus", "service", "nightly")
    await asyncio.to_thread(server.lose_disk_and_restore, home.recovery_code)
    home.pinged.clear()
    await home.wait_for(green=True)
    assert "#setup=" not in server.read_log()
    await home.curl("/alerts", "-d", "restored", "-H", "Priority: high")
    await receive(pushes, "restored")
    await phone.goto(f"{home.origin}/#/{home.room_id}")
    await phone.get_by_role("log").get_by_text("after all").wait_for()
    await home.wait_for_ping()
    await wait(lambda: "backup     wrote" in server.read_log())
