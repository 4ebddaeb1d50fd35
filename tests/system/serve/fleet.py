"""Follows the guide "Watch a fleet" with `unibus serve`, a phone and Prometheus, and breaks one thing after another."""

import asyncio
import json
import random
import re
import subprocess
import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager, suppress
from pathlib import Path

import aiohttp

from tests.support.cli import UNIBUS, CliUser
from tests.support.paths import ROOT
from tests.support.phones import pair_with_server
from tests.support.polling import eventually
from tests.support.prometheus import run_prometheus
from tests.support.push_service import PushService, Subscriber, run_push_service
from tests.support.server import Server
from unibus import Client, Room, UnibusError, connect
from unibus._util.tasks import cancel_tasks
from unibus.deploy.ports import free_ports
from unibus.profiles import new_identity

EXAMPLES = ROOT / "examples" / "fleet"
GUIDE = (ROOT / "docs" / "how-to" / "watch-a-fleet.md").read_text()
TIMEOUT = 180.0  # seconds
HOSTILE_REPORTS = (
    json.dumps({f"field{number}": number for number in range(40_000)}).encode(),
    b'{"free_gb": 1' + b"0" * 400 + b', "ENERGY": {"Power": 1e308}}',
    b'{"free_gb": "1\\nfake_metric 1", "ENERGY": [{"Power": 1}]}',
    b'{"free_gb": NaN}',
    b'{"free_gb":' * 50_000,
    b"[1]",
    b"\xff\x00",
)


def read_block(language: str, text: str) -> str:
    """Return the guide's code block that has `text`."""
    blocks = re.findall(rf"^```{language}\n(.*?)^```$", GUIDE, re.MULTILINE | re.DOTALL)
    [block] = (block for block in blocks if text in block)
    return str(block)


def enrol_programs(admin: CliUser) -> None:
    environment = admin.environment | {"PATH": f"{UNIBUS.parent}:/usr/bin:/bin"}
    subprocess.run(["/bin/sh", "-ec", read_block("sh", "user invite")], env=environment, cwd=admin.home, check=True)


def start_program(admin: CliUser, name: str, *options: str) -> subprocess.Popen[bytes]:
    """Run the command that the guide installs as a service."""
    script, *arguments = read_block("sh", f"install bot {name}").partition(" -- python ")[2].split()
    python = CliUser(admin.home, program=Path(sys.executable))
    python.environment = admin.environment | {"UNIBUS_PROFILE": name}
    return python.start(str(EXAMPLES / script), *arguments, *options)


class WatchedFleet:
    """Machines that report every `interval` seconds instead of every minute, and everything that watches them.

    Attributes:
        stopped: The machines that send nothing.
        overrides: By machine, what it sends instead of its report.
    """

    admin: Client
    room: Room
    alerts: Room
    pings: Room
    phone: Subscriber
    prometheus: aiohttp.ClientSession

    def __init__(self, directory: Path, push_service: PushService, size: int, interval: int) -> None:
        self.server = Server(directory / "home")
        self.machines = [f"web-{number}" for number in range(1, size + 1)]
        self.interval = interval
        self.stopped: set[str] = set()
        self.overrides: dict[str, bytes] = {}
        self.programs: dict[str, subprocess.Popen[bytes]] = {}
        [self.metrics_port] = free_ports(1)
        self._directory = directory
        self._push_service = push_service
        self._running = ExitStack()

    async def start_server(self) -> None:
        flags = f"--push-service={self._push_service.url}"
        running = self.server.running(SSL_CERT_FILE=str(self._push_service.ca), UNIBUS_UI_FLAGS=flags)
        await asyncio.to_thread(self._running.enter_context, running)
        await asyncio.to_thread(self.server.wait_healthy, "node", "interface")

    async def stop_server(self) -> None:
        await asyncio.to_thread(self._running.close)

    def start_program(self, name: str) -> None:
        option = f"--interval={self.interval}" if name == "watch" else f"--port={self.metrics_port}"
        self.programs[name] = start_program(self.server.shell, name, option)

    def kill_program(self, name: str) -> None:
        self.programs[name].kill()
        self.server.shell.finish(self.programs[name])  # which refuses a traceback

    async def start_machines(self, stack: AsyncExitStack) -> None:
        keys = {name: self._directory / f"{name}.nk" for name in self.machines}
        for name, key in keys.items():
            await self.admin.admin.add_user(name, new_identity(key).card())
            await self.room.add(name)
        for name, key in keys.items():
            client = await stack.enter_async_context(connect(self.server.layout.node_url, key))
            task = asyncio.create_task(self._keep_reporting(name, await client.room(self.room.id)))
            stack.push_async_callback(cancel_tasks, task)

    async def _keep_reporting(self, name: str, room: Room) -> None:
        generator = random.SystemRandom()
        await asyncio.sleep(generator.uniform(0, self.interval))
        while True:
            report = {"free_gb": generator.randint(10, 99), "ENERGY": {"Power": 61}, "secret": 1}
            if name not in self.stopped:
                with suppress(UnibusError):
                    await room.send(self.overrides.get(name, report))
            await asyncio.sleep(self.interval * 0.9)

    def write_prometheus_config(self) -> Path:
        """Write the guide's configuration and the rules, with each minute replaced by `interval`."""
        rules = (EXAMPLES / "alerts.yml").read_text().replace("> 120", f"> {2 * self.interval}")
        config = "global: {evaluation_interval: 1m}\n" + read_block("yaml", "scrape_configs")
        for name, text in {"alerts.yml": rules, "prometheus.yml": config}.items():
            scaled = re.sub(r": (\d+)m\b", lambda match: f": {int(match[1]) * self.interval}s", text)
            (self._directory / name).write_text(scaled.replace("8490", str(self.metrics_port)))
        return self._directory / "prometheus.yml"

    async def query(self, expression: str, label: str = "machine") -> set[str]:
        """Return a label's values in the result of a query."""
        with suppress(aiohttp.ClientError):  # Prometheus may still be starting
            async with self.prometheus.get("/api/v1/query", params={"query": expression}) as response:
                return {series["metric"][label] for series in (await response.json())["data"]["result"]}
        return set()

    async def wait_for_query(self, expression: str, expected: set[str], label: str = "machine") -> None:
        async def matches() -> bool:
            return await self.query(expression, label) == expected

        await self.wait(matches, expression)

    async def wait_for_silent(self, *machines: str) -> None:
        """Wait until the open alert and Prometheus's alerts name exactly these machines."""

        async def alert_matches() -> bool:
            items = await self.alerts.open_items()
            texts = [state.message.text for state in items.alerts.values() if state.is_open and not state.overdue]
            return texts == ([", ".join(sorted(machines))] if machines else [])

        await self.wait(alert_matches, f"an alert for {machines}")
        await self.wait_for_query('ALERTS{alertname="FleetMachineSilent", alertstate="firing"}', set(machines))

    async def wait_for_verdict(self) -> None:
        """Wait for two pings, since the first may be in flight. Each follows a comparison of all machines."""
        pings = 0
        async with asyncio.timeout(TIMEOUT):
            async for message in self.pings.messages():
                pings += bool(message.alert and message.alert.expect)
                if pings == 2:
                    return

    async def take_buzzes(self) -> list[str]:
        """Return the titles of the new audible pushes. A marker with a low priority is pushed after all that is due."""
        await self.alerts.send("marker", headers={"title": "marker", "priority": "2"})
        titles = []
        while (push := await self.phone.receive())["title"] != "marker":
            if not push["silent"] and not push["title"].startswith("Still open"):
                titles.append(push["title"])
        return titles

    async def wait(self, condition: Callable[[], Awaitable[bool]], description: str) -> None:
        await eventually(condition, lambda: f"{description}\n{self.server.log}", TIMEOUT)


@asynccontextmanager
async def run_fleet(directory: Path, size: int, interval: int) -> AsyncIterator[WatchedFleet]:
    async with AsyncExitStack() as stack:
        push_service = await stack.enter_async_context(run_push_service(directory / "push"))
        fleet = WatchedFleet(directory, push_service, size, interval)
        server = fleet.server
        await asyncio.to_thread(server.create_bus)
        stack.push_async_callback(fleet.stop_server)
        await fleet.start_server()
        owner = connect(server.layout.node_url, server.shell.identity, state=directory / "ada.state")
        fleet.admin = await stack.enter_async_context(owner)
        fleet.room = await fleet.admin.create_room("fleet")
        await asyncio.to_thread(enrol_programs, server.shell)
        fleet.alerts = await fleet.admin.room("alerts")
        fleet.pings = await fleet.admin.room("pings")
        await fleet.start_machines(stack)
        fleet.phone = await pair_with_server(server, push_service)
        fleet.start_program("watch")
        fleet.start_program("metrics")
        fleet.prometheus = await stack.enter_async_context(run_prometheus(fleet.write_prometheus_config()))
        yield fleet


async def walk_through(fleet: WatchedFleet) -> None:
    await fleet.wait_for_verdict()
    await fleet.wait_for_query(read_block("text", "fleet_report_value"), set(fleet.machines))
    await fleet.take_buzzes()  # the first reports
    for step in (lose_two_machines, send_hostile_reports, restart_watcher, restart_server, revoke, expire, lose_uplink):
        await step(fleet)
    await kill_programs(fleet)


async def lose_two_machines(fleet: WatchedFleet) -> None:
    for count, name in enumerate(("web-1", "web-2"), 1):
        fleet.stopped.add(name)
        await fleet.wait_for_silent(*fleet.stopped)
        assert await fleet.take_buzzes() == [f"{count} of {len(fleet.machines)} machines silent in fleet"]


async def send_hostile_reports(fleet: WatchedFleet) -> None:
    fleet.overrides["web-3"] = HOSTILE_REPORTS[0]
    await fleet.wait_for_query("fleet_report_value", set(fleet.machines) - {"web-3"})
    await fleet.wait_for_verdict()
    assert await fleet.query("fleet_report_value", "field") == {"free_gb", "ENERGY.Power"}
    assert await fleet.take_buzzes() == []
    fleet.overrides.clear()


async def restart_watcher(fleet: WatchedFleet) -> None:
    fleet.kill_program("watch")
    fleet.start_program("watch")
    await fleet.wait_for_verdict()
    await fleet.wait_for_silent("web-1", "web-2")
    assert await fleet.take_buzzes() == []


async def restart_server(fleet: WatchedFleet) -> None:
    await fleet.stop_server()
    await fleet.wait_for_query('ALERTS{alertstate="firing"}', {"FleetScrapeFailing"}, "alertname")
    await asyncio.sleep(3 * fleet.interval)  # now every report is old enough for both programs
    await fleet.start_server()
    await fleet.wait_for_verdict()
    await fleet.wait_for_silent("web-1", "web-2")
    ever_silent = 'max_over_time(ALERTS{alertname="FleetMachineSilent", alertstate="firing"}[1h])'
    assert await fleet.query(ever_silent) == {"web-1", "web-2"}
    assert set(await fleet.take_buzzes()) <= {"fleet-watcher is overdue"}  # the outage may have lasted that long


async def revoke(fleet: WatchedFleet) -> None:
    for name in ("web-2", "web-3"):  # one is silent, and the other still reports
        await fleet.admin.admin.revoke_user(name)
        fleet.machines.remove(name)
    await fleet.wait_for_query("fleet_last_report_timestamp_seconds", set(fleet.machines))
    await fleet.wait_for_silent("web-1")
    await fleet.wait_for_verdict()
    assert await fleet.take_buzzes() == []


async def expire(fleet: WatchedFleet) -> None:
    await fleet.room.set_retention(max_age=60, max_bytes=None)
    await fleet.wait_for_query("fleet_last_report_timestamp_seconds == 0", {"web-1"})
    await fleet.wait_for_verdict()
    await fleet.wait_for_silent("web-1")
    assert await fleet.take_buzzes() == []


async def lose_uplink(fleet: WatchedFleet) -> None:
    fleet.stopped.update(fleet.machines)
    await fleet.wait_for_silent(*fleet.machines)
    assert 1 <= len(await fleet.take_buzzes()) <= 2
    fleet.stopped.clear()
    await fleet.wait_for_silent()
    assert await fleet.take_buzzes() == []


async def kill_programs(fleet: WatchedFleet) -> None:
    fleet.kill_program("watch")
    fleet.kill_program("metrics")
    await fleet.wait_for_query('ALERTS{alertstate="firing"}', {"FleetScrapeFailing"}, "alertname")
    push = await fleet.phone.receive()
    while push["title"].startswith("Still open"):
        push = await fleet.phone.receive()
    assert (push["title"], push["silent"]) == ("fleet-watcher is overdue", False)
