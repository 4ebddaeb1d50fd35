"""What a household's year of alerts costs on `unibus serve`, and what the pings of its checks add to that.

A year's alerts and their resolutions go to five rooms, each in its own frame, with the gateway's rate limit off. That
is the year without pings. Then each check pings often enough to replace its history twice, and the row measures again.

Disk writes are extrapolated from one minute at the real pace, without alerts or backups. A newcomer's load lasts from
the start of their `unibus ui` until it lists the open alerts. That is a worst case, because the whole year is recent
enough to be searched. The sizes omit the week of its own heartbeats that the gateway keeps.
"""

import asyncio
import secrets
import shutil
import sys
import time
from collections.abc import AsyncGenerator, Iterable, Sequence
from dataclasses import dataclass
from itertools import cycle, islice
from pathlib import Path
from statistics import median

from aiohttp import ClientSession
from tests.support.server import Server
from tests.support.ui import call

from bench.harness import MEGABYTE, REPORTED, Case, Metric, measured, run_concurrently
from bench.plan import Plan
from bench.rows.household import SECONDS_PER_DAY, SETTLE_SECONDS
from bench.support.counters import cpu_seconds, written_bytes
from bench.support.interface import run_interface
from bench.support.processes import make_directory, nats_server_pid
from bench.testbed import Testbed
from unibus import Client, connect
from unibus._machine.backup_status import BackupStatus
from unibus.apps._sources.check_rules import MAX_RESULTS
from unibus.client._config.identity_file import new_identity

CHECKS = 30
PING_INTERVAL = 60.0  # seconds, for each check
ALERTS_PER_DAY = 20
ROOMS = [f"room-{number}" for number in range(5)]  # each has one source, whose year fits in a day's default budget
TEXT = "Less than 5% of /var is free on nas.example.org, and it will be full in about four hours at the current rate."
LOAD_TIMEOUT = 300.0  # seconds


@dataclass(frozen=True, slots=True)
class Household:
    """A running server, its owner's client, and a sender's HTTP session."""

    server: Server
    owner: Client
    http: ClientSession

    async def run(self, *arguments: str) -> dict[str, str]:
        lines = await asyncio.to_thread(self.server.shell.run_json, *arguments)
        return dict(lines[0])

    async def post(self, url: str, text: str = "", headers: dict[str, str] | None = None) -> None:
        async with self.http.post(url, data=text, headers=headers) as response:
            await response.read()


async def cases(testbed: Testbed, plan: Plan) -> AsyncGenerator[Case]:
    if not shutil.which("caddy"):
        print("skipping the year: caddy is not on the PATH", file=sys.stderr)
        return
    server = Server(testbed.directory / "server")
    await asyncio.to_thread(server.create_bus)
    with server.running(UNIBUS_GATEWAY_FLAGS="--rate=0"):
        await asyncio.to_thread(server.wait_healthy, "node", "gateway", "interface")
        async with (
            connect(server.layout.node_url, server.shell.identity) as owner,
            ClientSession(raise_for_status=True) as http,
        ):
            home = Household(server, owner, http)
            await home.run("gateway", "init", *(f"--room={room}" for room in ROOMS))
            alerts_per_room = plan.year_days * ALERTS_PER_DAY // len(ROOMS)
            await asyncio.gather(*(_send_alerts(home, room, alerts_per_room) for room in ROOMS))
            without_pings = await _measure_year(home, plan)
            idle_writes = await _measure_writes(home, [], plan.household_window)

            ping_urls = await _add_checks(home)
            full_state = await _fill_histories(home, ping_urls)
            later_state = await _fill_histories(home, ping_urls)
            writes = await _measure_writes(home, ping_urls, plan.household_window)
            with_pings = await _measure_year(home, plan)
            ping_messages = await _count_check_messages(home)

    metrics = (
        Metric("a household's year: store", "MB", "<= 50"),
        Metric("a household's year: backup", "MB", "<= 50"),
        Metric("a newcomer's first load", "s"),
        Metric("a newcomer's first load: the interface's CPU", "s"),
    )
    reference = measured("without pings", without_pings, REPORTED, REPORTED, "<= 1.2", "<= 1.2")
    yield Case(metrics, (measured("unibus", with_pings), reference), rounds=1)
    state = Metric(f"the gateway's state after {2 * MAX_RESULTS} pings of each check", "MB")
    reference = measured(f"after {MAX_RESULTS}", [full_state], "<= 1.01")
    yield Case((state,), (measured("unibus", [later_state]), reference), rounds=1)
    totals = (
        Metric("stored by successful pings", "messages", "= 0"),
        Metric(f"disk writes, {CHECKS} pings a minute", "MB/day", REPORTED),
        Metric("disk writes without checks", "MB/day", REPORTED),  # no ratio, because this can be 0
    )
    yield Case(totals, (measured("unibus", [ping_messages, writes, idle_writes]),), rounds=1)


async def _send_alerts(home: Household, room: str, count: int) -> None:
    """Fire alerts, and resolve all but the last. One request at a time gives each message its own frame."""
    source = await home.run("gateway", "token", "add", room, f"--write={room}")
    authorization = {"Authorization": f"Bearer {source['token']}"}
    for number in range(1, count + 1):
        url = f"{home.server.origin}/{room}/alert-{number}"
        await home.post(url, TEXT, authorization | {"Title": f"Disk {number} is almost full", "Priority": "urgent"})
        if number < count:
            async with home.http.put(f"{url}/clear", headers=authorization) as response:
                await response.read()


async def _add_checks(home: Household) -> list[str]:
    """Return the ping URLs. The grace time keeps the checks up while the benchmark measures something else."""
    urls = []
    for number, room in enumerate(islice(cycle(ROOMS), CHECKS)):
        options = f"--write={room}", "--expect=1m", "--grace=1h"
        source = await home.run("gateway", "token", "add", f"job-{number}", *options)
        urls.append(source["ping_url"])
    return urls


async def _fill_histories(home: Household, ping_urls: list[str]) -> float:
    """Replace each check's whole history, and return the megabytes of the gateway's tokens, status and checks."""
    await run_concurrently(ping_urls * MAX_RESULTS, home.post, concurrency=8)
    await asyncio.sleep(SETTLE_SECONDS)
    directory = home.server.shell.home
    return _sum_megabytes([*directory.rglob("*.gateway-*"), *directory.rglob("*.gateway-checks/*")])


async def _count_check_messages(home: Household) -> int:
    """Count the messages that follow each room's last alert."""
    count = 0
    for name in ROOMS:
        room = await home.owner.room(name)
        count += sum(message.source != name for message in await room.history(1000))
    return count


async def _measure_year(home: Household, plan: Plan) -> list[float]:
    layout = home.server.layout
    await asyncio.to_thread(home.server.shell.run_ok, "service", "nightly")
    backup = BackupStatus.load(layout.root)
    assert backup is not None
    store = _sum_megabytes(layout.data_dir.rglob("*"))
    loads = [await _load_as_newcomer(home) for _ in range(plan.restarts)]
    seconds, cpu = zip(*loads, strict=True)
    return [store, backup.size / MEGABYTE, median(seconds), median(cpu)]


async def _load_as_newcomer(home: Household) -> tuple[float, float]:
    """Return the seconds and the CPU seconds from a new member's `unibus ui` until it lists exactly the open alerts."""
    handle = f"newcomer-{secrets.token_hex(4)}"
    identity = make_directory(home.server.shell.home.with_name(handle)) / "identity.nk"
    await home.owner.admin.add_user(handle, new_identity(identity).card())
    for name in ROOMS:
        room = await home.owner.room(name)
        await room.add(handle)
    started = time.perf_counter()
    async with asyncio.timeout(LOAD_TIMEOUT), run_interface(home.server.layout.node_url, identity) as interface:
        await interface.wait_connected()
        while True:
            attention = await call(interface.http, "attention")
            if len(attention["messages"]) == len(ROOMS) and not attention["gaps"]:
                return time.perf_counter() - started, cpu_seconds([interface.pid])
            await asyncio.sleep(0.2)


async def _measure_writes(home: Household, ping_urls: Sequence[str], seconds: float) -> float:
    """Return the megabytes a day that all parts write while the checks ping at their real pace, evenly spread."""
    await asyncio.sleep(SETTLE_SECONDS)
    pids = [*home.server.pids().values(), nats_server_pid(home.server.layout.data_dir)]
    gap = PING_INTERVAL / CHECKS
    before = written_bytes(pids)
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(asyncio.sleep(seconds))
        for url in islice(cycle(ping_urls), round(seconds / gap)):
            tasks.create_task(home.post(url))
            await asyncio.sleep(gap)
    return (written_bytes(pids) - before) / MEGABYTE * SECONDS_PER_DAY / seconds


def _sum_megabytes(paths: Iterable[Path]) -> float:
    return sum(path.stat().st_size for path in paths if path.is_file()) / MEGABYTE
