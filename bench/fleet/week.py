"""A whole server with a week of the fleet's reports, on the real disk, while the fleet sends and the scrubber runs.

The run makes the actions of `dormant.py`, restarts the server, and kills its node. After each start, it checks the
loading.
"""

import asyncio
import contextlib
import logging
import os
import re
import secrets
import time
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from pathlib import Path

import aiohttp
from tests.support.broker.blocks import count_bytes_read
from tests.support.phones import pair_with_server
from tests.support.push_service import Subscriber, run_push_service

from bench.fleet.dormant import ACTIONS, DormantRooms, count_frames
from bench.fleet.machines import run_fleet
from bench.fleet.probe import SEND_TIMEOUT, connect_alerts, connect_person, longest, probe
from bench.fleet.soak import check_reports, read_durably
from bench.fleet.store import OVERDUE_SECONDS, OWNER, REPORT_INTERVAL, REPORTS_PER_SECOND, build_store, count_reports
from bench.fleet.whole_server import WholeServer
from bench.harness import MEGABYTE
from bench.support.processes import daemon_pid, nats_server_pid, peak_memory_bytes
from unibus import Client, Room, UnibusError, connect
from unibus._util.tasks import cancel_tasks
from unibus.errors import UnavailableError

ALERT_ROOM = "alerts"  # dormant, so the pager cannot read its history during the loading
REAL_SECONDS = 400  # the pager searches the fleet's last 20,000 reports
IDLE_SECONDS = 180.0
POLL_INTERVAL = 1.0
RETENTION_STEP = 7200  # seconds by which each start shortens the quiet room's age limit
_OWN_TRAFFIC = re.compile(r"alert \d+|.*(messages|alerts|person|reader|machine-\d+) in (fleet|people)")  # push titles


@dataclass(slots=True)
class Phone:
    """The owner's phone, and the gateway's token with which to alert it."""

    origin: str
    token: str
    subscriber: Subscriber

    async def alert(self) -> None:
        """Publish an urgent alert as soon as the gateway accepts it, and wait for its push."""
        title = f"Disk {secrets.token_hex(8)} is full"
        headers = {"Authorization": f"Bearer {self.token}", "Title": title, "Priority": "urgent"}
        async with aiohttp.ClientSession(self.origin, headers=headers) as http:
            while not await self._publish(http):  # noqa: ASYNC110 - no event
                await asyncio.sleep(POLL_INTERVAL)
        while True:
            with contextlib.suppress(TimeoutError):
                pushed = (await self.subscriber.receive())["title"]
                if pushed.endswith(title):
                    return
                if not _OWN_TRAFFIC.fullmatch(pushed):
                    print(f"  another push: {pushed}")

    async def _publish(self, http: aiohttp.ClientSession) -> bool:
        with contextlib.suppress(aiohttp.ClientConnectionError):
            async with http.post(f"/{ALERT_ROOM}", data=b"Less than 1% of /var is free.") as response:
                return response.ok
        return False


@dataclass(slots=True)
class Stopwatch:
    started: float = field(default_factory=time.monotonic)

    def report(self, event: str) -> None:
        print(f"  {time.monotonic() - self.started:6.1f} s: {event} (load average {os.getloadavg()[0]:.1f})")

    async def report_end(self, work: Awaitable[object], event: str) -> None:
        await work
        self.report(event)


async def run_week(directory: Path, megabytes: int, machines: int, cgroup: Path | None) -> None:
    logging.getLogger("unibus").setLevel(logging.ERROR)  # each new client would warn of the owner's recovery code
    async with run_push_service(directory / "push") as push_service:
        server = WholeServer(directory / "node", push_service, cgroup)
        try:
            await build_store(server, megabytes, real_seconds=REAL_SECONDS, dormant_rooms=[*ACTIONS, ALERT_ROOM])
            token = await server.set_up(ALERT_ROOM)
            drop_page_cache(server.data)
            await server.serve()
            await server.wait_loaded()
            await asyncio.to_thread(server.server.wait_healthy, "node", "gateway", "interface")
            phone = Phone(server.server.origin, token, await pair_with_server(server.server, push_service))
            await _run_steps(server, phone, count_reports(megabytes) // REPORTS_PER_SECOND, machines)
        finally:
            await server.stop()


async def _run_steps(server: WholeServer, phone: Phone, age: int, machines: int) -> None:
    """`age` is that of the oldest report, in seconds."""
    rooms = DormantRooms(server.url, server.directory)
    await rooms.prepare()
    async with connect(server.url, OWNER) as owner:
        await (await owner.room("fleet")).set_retention(max_age=age, max_bytes=None)
    async with read_durably(server.url, server.directory / "reader.state") as received, run_fleet(server, machines):
        fleet_started = time.monotonic()
        await _measure_actions(server, rooms)
        await _measure_start(server, phone, "a restart", server.restart, age - RETENTION_STEP)
        await _measure_start(server, phone, "kill -9", server.crash_node, age - 2 * RETENTION_STEP)
        due = machines * (time.monotonic() - fleet_started) / REPORT_INTERVAL
    check_reports(server, received, due)


async def _measure_actions(server: WholeServer, rooms: DormantRooms) -> None:
    print("actions on dormant rooms; the bytes include those of the scrub")
    stopwatch = Stopwatch()
    async with connect_person(server.url) as send:
        before = count_bytes_read(server.data)
        async with probe(send) as delays:
            await asyncio.sleep(IDLE_SECONDS)
        read = (count_bytes_read(server.data) - before) / MEGABYTE
        stopwatch.report(f"no action: {read:,.0f} MB read, longest send {longest(delays):.2f} s")
        for name, action in ACTIONS.items():
            cost = await rooms.measure(name, send, lambda: count_bytes_read(server.data))
            stopwatch.report(
                f"{action.label}: {cost.seconds:.1f} s, {cost.megabytes_read:,.0f} MB read, "
                f"longest send {cost.longest_send:.2f} s"
            )
    stopwatch.report(describe_memory(server))


async def _measure_start(
    server: WholeServer, phone: Phone, label: str, start: Callable[[], Awaitable[None]], max_age: int
) -> None:
    """Call `start`, and then watch the loading. `max_age` must make some of the quiet room's messages expire."""
    print(label)
    stopwatch = Stopwatch()
    await start()
    stopwatch.report(f"the node is ready, after reading {count_bytes_read(server.data) / MEGABYTE:,.0f} MB")
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(stopwatch.report_end(phone.alert(), "a new alert is pushed"))
        tasks.create_task(_read_old_history(server.url, max_age // 2, stopwatch))
        tasks.create_task(stopwatch.report_end(_expire_messages(server.url, max_age), "retention has run"))
        async with connect_alerts(server.url) as send, probe(send) as delays, _count_states(server) as states:
            await server.wait_loaded()
            stopwatch.report(f"loaded, after reading {count_bytes_read(server.data) / MEGABYTE:,.0f} MB")
        stopwatch.report(f"longest delay of a new message {longest(delays):.2f} s; /healthz: {dict(states)}")
    stopwatch.report(describe_memory(server))


async def _read_old_history(url: str, age: int, stopwatch: Stopwatch) -> None:
    since = datetime.now(UTC) - timedelta(seconds=age)
    async with connect(url, OWNER) as owner:
        room = await owner.room("quiet")
        try:
            async for _ in room.messages(since, follow=False, limit=1):
                stopwatch.report("a reader of old history has its first message")
        except UnibusError as error:
            stopwatch.report(f"a reader of old history gives up: {error}")
        async for _ in room.messages(since, limit=1):
            stopwatch.report("a reader that follows the room from there has its first message")


async def _expire_messages(url: str, max_age: int) -> None:
    async with connect(url, OWNER, timeout=SEND_TIMEOUT) as owner:
        room = await owner.room("quiet")
        await room.set_retention(max_age=max_age, max_bytes=None)
        while await _has_expired_frames(owner, room, max_age):  # noqa: ASYNC110 - no event
            await asyncio.sleep(5 * POLL_INTERVAL)


async def _has_expired_frames(owner: Client, room: Room, max_age: int) -> bool:
    """The quiet room has one frame a minute."""
    try:
        return await count_frames(owner, room) > (max_age + OVERDUE_SECONDS) // 60
    except UnavailableError:  # the listing includes a room with a deleted message, so it waits for the loading
        return True


@asynccontextmanager
async def _count_states(server: WholeServer) -> AsyncIterator[Counter[str]]:
    """Count the responses of `/healthz` by their status, reasons and quarter of the loading."""
    states = Counter[str]()

    async def poll() -> None:
        while True:
            health = await server.fetch_health()
            indexes = health.broker.indexes
            progress = f"{25 * (4 * indexes.loaded_bytes // indexes.total_bytes)}%" if indexes else "no indexes"
            states[" ".join([str(health.status), *health.reasons, progress])] += 1
            await asyncio.sleep(POLL_INTERVAL)

    poller = asyncio.create_task(poll())
    try:
        yield states
    finally:
        await cancel_tasks(poller)


def describe_memory(server: WholeServer) -> str:
    nats_server = peak_memory_bytes(nats_server_pid(server.data)) / MEGABYTE
    daemon = peak_memory_bytes(daemon_pid(server.data)) / MEGABYTE
    return f"peak memory since the start: nats-server {nats_server:,.0f} MB, daemon {daemon:,.0f} MB"


def drop_page_cache(directory: Path) -> None:
    """The pages that building the store has cached would not count towards the server's memory limit."""
    for path in directory.rglob("*.blk"):
        with path.open("rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
