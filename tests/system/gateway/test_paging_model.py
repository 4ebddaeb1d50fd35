"""Random incidents, while one part after another fails: `pending`, the page and the pushes must agree with a model."""

import asyncio
import json
import random
import ssl
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from itertools import count
from pathlib import Path

import aiohttp
import pytest
from yarl import URL

from tests.support.bus import RunningBus, run_bus
from tests.support.cli import CliUser
from tests.support.gateway import AppBus, populate
from tests.support.phones import Interface, ReminderClock, serve_phones, subscribe
from tests.support.polling import eventually
from tests.support.push_service import PushService, Subscriber, run_push_service
from tests.support.ui import account_of, call
from unibus import Alert, Profile, Room, connect
from unibus._util.tasks import cancel_tasks
from unibus.admin import new_recovery_code
from unibus.apps._sources.check_rules import next_notice
from unibus.apps._sources.check_state import check_key
from unibus.apps._sources.management import LocalGateway
from unibus.apps._sources.schedule import build_schedule
from unibus.apps._sources.tokens import Token
from unibus.apps.ui.session.account import Account
from unibus.client._config.identity_file import save_identity

FAULTS = ("node", "gateway", "interface", "push service")
STEPS_PER_ROUND = 8
ROUNDS_PER_INCIDENT = 8
START = datetime.now(UTC) - timedelta(hours=1)
TIMEOUT = 60
DAY = 86400
SCHEDULES = (build_schedule(period=DAY), build_schedule(cron="30 2 * * 1-5", zone="Europe/Madrid"))


@dataclass
class Series:
    """The model of one series, for a run of less than 15 minutes. `news` counts those of the current round."""

    name: str
    hosts: set[int] = field(default_factory=set)
    latest_id: str = ""
    is_open: bool = False
    acknowledged: bool = False
    closed_by_sender: bool = False
    flaps: int = 0
    news: int = 0

    def fire(self, hosts: set[int]) -> None:
        if self.is_open:
            is_news = not hosts <= self.hosts
        else:
            self.flaps = self.flaps + 1 if self.closed_by_sender else 0
            is_news = self.flaps <= 3
        if is_news:
            self.news += 1
            self.acknowledged = False
        self.hosts = hosts
        self.is_open = True

    def close(self, *, by_sender: bool) -> None:
        if self.is_open:
            self.closed_by_sender = by_sender
        self.is_open = False


@dataclass
class Job:
    """The model of a check that the gateway watches. A person's Resolve closes its series, but leaves its state."""

    series: Series
    ping_path: str
    state: str = "up"

    def apply(self, event: str) -> bool:
        """Return whether the event fires the series."""
        before = self.state
        if before == "paused" and event in {"success", "failure"}:
            return False
        self.state = {"failure": "failed", "miss": "overdue", "pause": "paused"}.get(event, "up")
        if not self.is_down:
            self.series.close(by_sender=True)
        elif self.state != before:
            self.series.fire({max(self.series.hosts, default=0) + 1})
        return self.is_down and self.state != before

    @property
    def is_down(self) -> bool:
        return self.state in {"failed", "overdue"}


@dataclass
class World:
    """A node, a gateway, ada's interface and her phone, and the model of what they should show."""

    rng: random.Random
    node: RunningBus
    bus: AppBus
    token: str
    room: Room
    service: PushService
    profile: Profile
    terminal: CliUser
    series: dict[str, Series] = field(default_factory=dict)
    jobs: dict[str, Job] = field(default_factory=dict)
    numbers: count[int] = field(default_factory=count)
    gateway_stack: AsyncExitStack = field(default_factory=AsyncExitStack)
    interface_stack: AsyncExitStack = field(default_factory=AsyncExitStack)
    gateway: aiohttp.ClientSession = field(init=False)
    interface: Interface = field(init=False)
    phone: Subscriber = field(init=False)

    async def start_gateway(self) -> None:
        """Start a process, which closing `gateway_stack` kills."""
        process = self.gateway_stack.enter_context(self.bus.app.start("--json", "gateway", "--port=0", "--timeout=60"))
        self.gateway_stack.callback(process.kill)
        assert process.stdout is not None
        url = json.loads(await asyncio.to_thread(process.stdout.readline))["url"]
        session = aiohttp.ClientSession(url, headers={"Authorization": f"Bearer {self.token}"})
        self.gateway = await self.gateway_stack.enter_async_context(session)

    async def start_interface(self) -> None:
        account = Account(self.profile)
        self.interface = await self.interface_stack.enter_async_context(serve_phones(account, self.service.url))

    async def post(self, path: str, group: dict[str, object] | None = None) -> None:
        """Retry as Alertmanager does, which can store a group twice."""
        while True:
            with suppress(aiohttp.ClientError, RuntimeError):  # the latter if the session is closed
                async with self.gateway.post(path, json=group) as response:
                    if response.ok:
                        return
                    assert response.status >= 500, await response.text()
            await asyncio.sleep(0.1)

    async def report(self, series: Series, hosts: set[int]) -> None:
        """Report the failing hosts. Each number is a host and the start of its outage, and the text always differs."""
        alerts = [
            {
                "status": "firing" if hosts else "resolved",
                "labels": {"alertname": series.name, "severity": "critical", "instance": f"db{host % 2}"},
                "annotations": {"summary": f"{series.name} is at {next(self.numbers)}%"},
                "startsAt": (START + timedelta(seconds=host)).isoformat(),
            }
            for host in hosts or {0}
        ]
        await self.post("/ops/alertmanager", {"groupKey": series.name, "alerts": alerts})
        if hosts:
            series.fire(hosts)
            series.latest_id = (await self.room.history(1))[0].id
        else:
            series.close(by_sender=True)

    async def ping(self, series: Series) -> None:
        """Let a job miss its heartbeat, or else come back."""
        period = 3600 if series.latest_id else 1
        receipt = await self.room.send(Alert("done", sequence_id=series.name, status="resolved", expect=period))
        if series.latest_id:
            series.close(by_sender=True)
            return
        await asyncio.sleep(period)
        series.latest_id = receipt.id
        series.fire(set())

    async def change_job(self, series: Series) -> None:
        """Let a job report or miss a run, or let an administrator pause its check or give it a schedule."""
        name = series.name
        gateway = LocalGateway(Profile("app", self.bus.url, self.bus.app.identity))
        if name not in self.jobs:
            _, url = gateway.add(Token(name=name, write={"ops": self.room.id}), self.rng.choice(SCHEDULES))
            assert url is not None
            self.jobs[name] = Job(series, URL(url).path)
        job = self.jobs[name]
        event = self.rng.choice(["success", "failure", "pause", "schedule", *([] if job.is_down else ["miss"] * 2)])
        print(name, job.state, event)  # noqa: T201
        if event == "pause":
            gateway.pause(name, time.time() + DAY)
        elif event == "schedule":
            gateway.set_schedule(name, self.rng.choice(SCHEDULES))
        elif event == "miss":
            long_ago = {"set_at": time.time() - 7 * DAY, "paused_until": 0}
            gateway.tokens.update_check_settings(name, lambda settings: settings.model_copy(update=long_ago))
        else:
            await self.post(f"{job.ping_path}/{int(event == 'failure')}")
        has_fired = job.apply(event)
        token = gateway.tokens.get(name)

        def is_sent() -> bool:
            check = gateway.checks.load(check_key(token))
            if check is None or token.heartbeat is None or check.starts_at != token.heartbeat.starts_at:
                return False
            return bool(check.problem) == job.is_down and next_notice(check) is None

        await eventually(is_sent)
        if has_fired:
            series.latest_id = (await self.room.history(1))[0].id

    async def step(self, incident: int) -> None:
        kind = self.rng.choices(["disk", "load", "job", "cron"], [2, 1, 1, 3])[0]
        name = f"{kind}{incident}x"
        series = self.series.setdefault(name, Series(name))
        action = self.rng.choices(["fail", "shrink", "recover", "ack", "resolved"], [3, 4, 3, 3, 0.5])[0]
        print(name, action)  # noqa: T201 - shown if the test fails
        if series.is_open and action in {"ack", "resolved"}:
            await self.room.send(action, reply_to=series.latest_id)
            series.acknowledged = True
            if action == "resolved":
                series.close(by_sender=False)
        elif kind == "cron":
            await self.change_job(series)
        elif kind == "job":
            await self.ping(series)
        elif series.is_open and action == "recover":
            await self.report(series, set())
        elif series.is_open and action == "shrink":
            await self.report(series, set(sorted(series.hosts)[1:]) or series.hosts)
        else:
            await self.report(series, set(self.rng.sample(range(4), self.rng.randint(1, 2))))

    async def fail(self, part: str) -> None:
        """Break a part. The node and the gateway come back by themselves, while a step is waiting for them."""
        await asyncio.sleep(self.rng.random() / 20)
        print(part, "fails")  # noqa: T201
        if part == "node":
            await self.node.kill()
            await self.node.start()
        elif part == "gateway":
            await self.gateway_stack.aclose()
            await self.start_gateway()
        elif part == "interface":
            await self.interface_stack.aclose()
        else:
            self.service.status = 503

    def describe(self) -> dict[str, bool]:
        """Return whether each open series is acknowledged."""
        return {name: series.acknowledged for name, series in self.series.items() if series.is_open}

    async def read_page(self) -> dict[str, bool] | None:
        page = await call(self.interface.local, "attention")
        if page["gaps"]:
            return None
        handles = {item["alert"]["title"]: page["states"][item["item"]]["handle"] for item in page["messages"]}
        return {title.split()[0]: handle is not None for title, handle in handles.items()}

    async def check_page(self) -> None:
        deadline = asyncio.get_running_loop().time() + TIMEOUT
        while True:
            page = await self.read_page()
            if page == self.describe():
                return
            assert asyncio.get_running_loop().time() < deadline, (page, self.describe())
            await asyncio.sleep(0.1)

    async def check_pending(self) -> None:
        result = await asyncio.to_thread(self.terminal.run, "--json", "pending")
        listed = {item["title"].split()[0]: item["acknowledged_by"] is not None for item in result.json}
        assert listed == self.describe()

    async def check_pushes(self, *, may_repeat: bool) -> None:
        """Whatever is news and still waits must ring, and nothing may ring more often than it was news."""
        marker = f"marker{next(self.numbers)}x"  # a quiet alert is pushed after all urgent ones
        await self.room.send(Alert("", title=marker, priority=2, sequence_id=marker))
        waiting = [name for name, acknowledged in self.describe().items() if not acknowledged]
        missing = {marker, *(name for name in waiting if self.series[name].news)}
        titles = []
        while missing:
            print("waiting for", missing)  # noqa: T201
            push = await self.phone.receive()
            if not push["silent"] or marker in push["title"]:
                titles.append(push["title"])
                missing = {name for name in missing if name not in push["title"]}
        for name, series in self.series.items():
            limit = series.news + (may_repeat and series.news > 0)
            assert sum(name in title for title in titles) <= limit, (series, titles)
            series.news = 0

    async def run_round(self, number: int, faults: list[str]) -> None:
        moments = {part: self.rng.randrange(STEPS_PER_ROUND) for part in faults}
        for index in range(STEPS_PER_ROUND):
            step = asyncio.create_task(self.step(number // ROUNDS_PER_INCIDENT))
            try:
                for part in faults:
                    if moments[part] == index:
                        await self.fail(part)
                await asyncio.wait_for(step, TIMEOUT)
            finally:
                await cancel_tasks(step)
        if "interface" in faults:
            await self.start_interface()
        await self.check_page()
        self.service.status = None
        await self.check_pending()
        await self.check_pushes(may_repeat="interface" in faults)  # it may have stopped while a push was in flight


@pytest.fixture
async def world(seed: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[World]:
    ReminderClock(monkeypatch)
    monkeypatch.setattr("unibus.apps.pager.rules.decision.MAX_SINGLE", 1000)  # merged pushes cannot be counted
    monkeypatch.setattr("unibus.apps.pager.phones.delivery.MIN_RETRY_DELAY", 0.1)
    monkeypatch.setattr("unibus.apps.pager.rooms.feed.OUTAGE_GRACE", 0)
    async with run_bus(tmp_path / "data", process=True) as node, run_push_service(tmp_path / "push") as service:
        monkeypatch.setattr("aiohttp.connector._SSL_CONTEXT_VERIFIED", ssl.create_default_context(cafile=service.ca))
        bus = await populate(node.url, node.data_dir, tmp_path)
        token = await asyncio.to_thread(bus.add_token, "prometheus", "--write", "ops")
        profile = account_of("ada", bus.url, tmp_path).profile
        assert profile
        terminal = CliUser(tmp_path / "terminal", bus.url)
        save_identity(bus.ada, terminal.identity)
        async with connect(bus.url, bus.ada) as ada:
            await ada.devices.set_recovery_code(new_recovery_code())
            rng = random.Random(seed)  # noqa: S311 - not for secrets
            world = World(rng, node, bus, token, await ada.room("ops"), service, profile, terminal)
            async with world.gateway_stack, world.interface_stack:
                await world.start_gateway()
                await world.start_interface()
                world.phone = await subscribe(await world.interface.pair("phone"), service)
                yield world


@pytest.mark.timeout(300)
@pytest.mark.parametrize("seed", [1])
async def test_each_part_fails(world: World) -> None:
    for number, part in enumerate(FAULTS * 2):
        await world.run_round(number, [part])


@pytest.mark.slow
@pytest.mark.timeout(840)
@pytest.mark.parametrize("seed", [2, 3])
async def test_parts_fail_together(world: World) -> None:
    for number in range(24):
        await world.run_round(number, [part for part in FAULTS if world.rng.random() < 0.3])
