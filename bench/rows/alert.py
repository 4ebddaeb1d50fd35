"""How long an urgent alert takes from an HTTP request to the push service, through `unibus serve` and through ntfy.

Each gets 200 alerts in 20 rooms, 0.3 s apart, and then 10 without a pause. The push service checks the VAPID signature,
and each push must decrypt to its alert. ntfy accepts only known push services, so the benchmark changes the address in
its database. A second `unibus serve` gets the same alerts, and also has 500 open alerts of priority 4 in ten other
rooms.
"""

import asyncio
import secrets
import shutil
import sqlite3
import sys
import time
from collections import defaultdict
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from aiohttp import ClientSession
from cryptography.hazmat.primitives.asymmetric import ec
from tests.support.phones import pair_with_server
from tests.support.push_service import PushService, Subscriber, encode, run_push_service
from tests.support.server import Server

from bench.harness import REPORTED, Case, Metric, measured, percentile
from bench.plan import Plan
from bench.support.ntfy import run_ntfy
from bench.testbed import Testbed
from unibus import Alert, UnibusError, connect
from unibus.apps.pager.phones.webpush import public_key
from unibus.apps.pager.rules.decision import MAX_SINGLE

CROWDED_ROOMS = [f"crowded-{number}" for number in range(10)]
ALERTS_PER_CROWDED_ROOM = 50
CROWDED = f"unibus, {len(CROWDED_ROOMS) * ALERTS_PER_CROWDED_ROOM} open alerts"
PAUSE = 0.3  # seconds before an alert that arrives alone
ACCEPTED_ENDPOINT = "https://fcm.googleapis.com/fcm/send/bench"  # replaced before the first push


@dataclass(frozen=True, slots=True)
class Pager:
    """A server with one phone. `read_title` finds the title in a decrypted push message."""

    name: str
    http: ClientSession
    phone: Subscriber
    read_title: Callable[[Any], str]

    async def time_alert(self, room: str, priority: str = "urgent") -> float:
        """Publish an alert, check that the next push is that alert's, and return the milliseconds until it arrived."""
        title = f"Disk {secrets.token_hex(8)} is full"
        headers = {"Title": title, "Priority": priority}
        started = time.perf_counter()
        async with self.http.post(f"/{room}", data=b"Less than 1% of /var is free.", headers=headers) as response:
            await response.read()
        push = await self.phone.receive_message()
        if not self.read_title(push).endswith(title):
            raise UnibusError(f"{self.name} pushed {push!r} instead of the alert {title!r}")
        return 1000 * (self.phone.pushed_at - started)


async def cases(testbed: Testbed, plan: Plan) -> AsyncGenerator[Case]:
    if not shutil.which("caddy"):
        print("skipping the alerts: caddy is not on the PATH", file=sys.stderr)
        return
    # The interface would merge more alerts of one room into one push.
    rooms = [f"room-{number}" for number in range(plan.alerts // MAX_SINGLE)]
    burst_room = "burst"
    all_rooms = [*rooms, burst_room]
    alone = defaultdict[str, list[float]](list)
    in_burst = {}
    async with AsyncExitStack() as stack:
        enter = stack.enter_async_context
        service = await enter(run_push_service(testbed.directory / "push"))
        pagers = [await enter(_run_unibus(testbed.directory / "server", service, all_rooms))]
        crowded = await enter(_run_unibus(testbed.directory / "crowded", service, all_rooms, is_crowded=True))
        pagers.append(crowded)
        if ntfy := await enter(_run_ntfy(testbed.directory, plan, service, all_rooms)):
            pagers.append(ntfy)
        for pager in pagers:
            for room in all_rooms:
                await pager.time_alert(room, "high")  # the warm-up, which does not count towards merging urgent alerts
        for room in rooms * MAX_SINGLE:
            for pager in pagers:
                await asyncio.sleep(PAUSE)
                alone[pager.name].append(await pager.time_alert(room))
        for pager in pagers:
            in_burst[pager.name] = [await pager.time_alert(burst_room) for _ in range(MAX_SINGLE)]

    metrics = (
        Metric("urgent alert, HTTP to push service, p50", "ms"),
        Metric("urgent alert, HTTP to push service, p99", "ms", "< 250"),
        Metric("urgent alert right after another, p50", "ms"),
    )
    crowded_p50 = percentile(alone.pop(CROWDED), 0.5)
    variants = []
    for name, times in alone.items():
        values = percentile(times, 0.5), percentile(times, 0.99), percentile(in_burst[name], 0.5)
        variants.append(measured(name, values, "<= 3", REPORTED, REPORTED))
    yield Case(metrics, tuple(variants), rounds=1)
    variants = [
        measured(CROWDED, [crowded_p50]),
        measured("no other alerts", [percentile(alone["unibus"], 0.5)], "<= 1.3"),
    ]
    yield Case((Metric("urgent alert beside open alerts in other rooms, p50", "ms"),), tuple(variants), rounds=1)


@asynccontextmanager
async def _run_unibus(
    home: Path, service: PushService, rooms: Sequence[str], *, is_crowded: bool = False
) -> AsyncIterator[Pager]:
    server = Server(home, is_forked=False)
    await asyncio.to_thread(server.create_bus)
    with server.running(UNIBUS_UI_FLAGS=f"--push-service={service.url}", SSL_CERT_FILE=str(service.ca)):
        await asyncio.to_thread(server.wait_healthy, "node", "gateway", "interface")
        token = await asyncio.to_thread(_add_source, server, rooms)
        await _create_other_rooms(server, ALERTS_PER_CROWDED_ROOM if is_crowded else 0)
        phone = await pair_with_server(server, service)
        headers = {"Authorization": f"Bearer {token}"}
        async with ClientSession(server.origin, headers=headers, raise_for_status=True) as http:
            yield Pager(CROWDED if is_crowded else "unibus", http, phone, lambda push: push["notification"]["title"])


async def _create_other_rooms(server: Server, alerts: int) -> None:
    """Open `alerts` in each room. They are not urgent, because a reminder would be taken for the measured push."""
    async with connect(server.layout.node_url, server.shell.identity) as owner:
        for name in CROWDED_ROOMS:
            room = await owner.create_room(name)
            for number in range(alerts):
                await room.send(Alert("details", priority=4, sequence_id=str(number), status="firing"))
    await asyncio.sleep(5)  # a new phone skips only the alerts that the interface has read


def _add_source(server: Server, rooms: Sequence[str]) -> str:
    """Create the rooms, and return a token that may publish to them."""
    server.shell.run_json("gateway", "init", *(f"--room={room}" for room in rooms))
    (source,) = server.shell.run_json("gateway", "token", "add", "bench", *(f"--write={room}" for room in rooms))
    return str(source["token"])


@asynccontextmanager
async def _run_ntfy(
    directory: Path, plan: Plan, service: PushService, topics: Sequence[str]
) -> AsyncIterator[Pager | None]:
    key = ec.generate_private_key(ec.SECP256R1())
    database = directory / "webpush.db"
    settings = {
        "NTFY_BASE_URL": "https://ntfy.example.org",
        "NTFY_WEB_PUSH_PUBLIC_KEY": public_key(key),
        "NTFY_WEB_PUSH_PRIVATE_KEY": encode(key.private_numbers().private_value.to_bytes(32)),
        "NTFY_WEB_PUSH_FILE": str(database),
        "NTFY_WEB_PUSH_EMAIL_ADDRESS": "admin@example.org",
        "SSL_CERT_FILE": str(service.ca),
    }
    async with run_ntfy(directory, plan, settings) as ntfy:
        if ntfy is None:
            yield None
            return
        phone = service.subscribe(public_key(key))
        async with ClientSession(f"http://127.0.0.1:{ntfy.port}", raise_for_status=True) as http:
            # ntfy accepts only the browser vendors' push services, but checks that only when a browser subscribes.
            subscription = {"endpoint": ACCEPTED_ENDPOINT, "topics": topics, **phone.to_json()["keys"]}
            response = await http.post("/v1/webpush", json=subscription)
            response.release()
            with closing(sqlite3.connect(database)) as connection, connection:
                connection.execute("UPDATE subscription SET endpoint = ?", (phone.endpoint,))
            yield Pager("ntfy", http, phone, lambda push: push["message"]["title"])
