"""What an idle household costs: a node, a gateway, and an interface that hosts people who each have a page open.

Four hosted users' pages are event streams without a browser. One idle minute is measured with unread messages, and
another after they are read. Disk writes are the kernel's counter, which stays at 0 on tmpfs.
"""

import asyncio
import json
import time
from collections.abc import AsyncGenerator, AsyncIterator, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from aiohttp import ClientResponse, ClientSession, ClientTimeout, DummyCookieJar

from bench.harness import MEGABYTE, REPORTED, Case, Metric, measured
from bench.plan import Plan
from bench.support.counters import cpu_seconds, written_bytes
from bench.support.interface import fill_rooms, run_interface, unibus_command
from bench.support.ntfy import Ntfy, run_ntfy
from bench.support.processes import daemon_pid, make_directory, nats_server_pid, resident_bytes, run_server
from bench.testbed import Testbed
from unibus import Room, connect
from unibus._util.tasks import cancel_tasks
from unibus.admin import new_recovery_code
from unibus.apps._sources.tokens import Token, TokenStore
from unibus.client._config.identity_file import new_identity
from unibus.deploy.ports import free_ports
from unibus.errors import UnavailableError

PEOPLE = 4
ROOMS = 10
UNREAD = 100  # in each room
ORIGIN = "https://chat.example.org"
SETTLE_SECONDS = 10.0  # for the last saves, and for the gateway's health check to see the last message
WAIT_TIMEOUT = 60.0
SECONDS_PER_DAY = 86_400


@dataclass(frozen=True, slots=True)
class Usage:
    """What a process used while it was idle."""

    cpu_percent: float
    memory_mb: float
    written_mb_per_day: float


class Page:
    """A hosted person's open page. It follows the event stream, as a browser does."""

    def __init__(self, http: ClientSession) -> None:
        self._http = http
        self._rooms: list[dict[str, Any]] = []

    async def follow(self, stream: ClientResponse) -> None:
        async for line in stream.content:
            if line.startswith(b"data: "):
                self._rooms = json.loads(line.removeprefix(b"data: ")).get("rooms", [])

    async def wait_for_unread(self, count: int) -> None:
        """Wait until every room shows this many unread messages."""
        async with asyncio.timeout(WAIT_TIMEOUT):
            while [room["unread"] for room in self._rooms if room["loaded"]] != [count] * ROOMS:  # noqa: ASYNC110
                await asyncio.sleep(0.1)

    async def read_all(self) -> None:
        for room in self._rooms:
            response = await self._http.post(f"/api/rooms/{room['id']}/read", json={"position": room["last"]})
            response.release()
        await self.wait_for_unread(0)


async def cases(testbed: Testbed, plan: Plan) -> AsyncGenerator[Case]:
    async with AsyncExitStack() as stack:
        enter = stack.enter_async_context
        rooms = [await testbed.sender.create_room(f"room-{number}") for number in range(ROOMS)]
        (port,) = free_ports(1)
        parts = {
            "daemon": daemon_pid(testbed.data),
            "nats-server": nats_server_pid(testbed.data),
            "interface": await enter(_run_host(testbed, port)),
            "gateway": await enter(_run_gateway(testbed, rooms[0])),
        }
        pages = [await enter(_open_page(testbed, port, f"person{number}", rooms)) for number in range(PEOPLE)]
        references = {}
        if ntfy := await enter(run_ntfy(testbed.directory, plan)):
            await enter(_use_ntfy(ntfy))
            references["ntfy"] = ntfy.pid

        await _add_unread(rooms, pages)
        unread = await _measure(parts | references, plan.household_window)
        for page in pages:
            await page.read_all()
        read = await _measure(parts, plan.household_window)

    interface = Metric("idle household: the interface's CPU", "% of a core", "<= 1")
    with_unread = measured("unibus", [unread["interface"].cpu_percent])
    without_unread = measured("nothing unread", [read["interface"].cpu_percent], "<= 1.3")
    yield Case((interface,), (with_unread, without_unread), rounds=1)

    cpu = sum(unread[name].cpu_percent for name in parts)
    memory = sum(unread[name].memory_mb for name in parts)
    metrics = Metric("all parts: CPU", "% of a core", REPORTED), Metric("all parts: memory", "MB", "< 341")
    variants = [measured("unibus", [cpu, memory])]
    if usage := unread.get("ntfy"):
        variants.append(measured("ntfy", [usage.cpu_percent, usage.memory_mb], REPORTED, REPORTED))
    yield Case(metrics, tuple(variants), rounds=1)

    for name, usage in unread.items():  # ntfy has its own line, because a ratio to no writes is undefined
        target = "= 0" if name in {"interface", "gateway"} else REPORTED
        writes = Metric(f"{name}: disk writes", "MB/day", target)
        yield Case((writes,), (measured("unibus", [usage.written_mb_per_day]),), rounds=1)


async def _add_unread(rooms: Sequence[Room], pages: Sequence[Page]) -> None:
    for page in pages:
        await page.wait_for_unread(0)
    await fill_rooms(rooms, UNREAD)
    for page in pages:
        await page.wait_for_unread(UNREAD)


async def _measure(pids: Mapping[str, int], seconds: float) -> dict[str, Usage]:
    await asyncio.sleep(SETTLE_SECONDS)
    usages = await asyncio.gather(*(_measure_process(pid, seconds) for pid in pids.values()))
    return dict(zip(pids, usages, strict=True))


async def _measure_process(pid: int, seconds: float) -> Usage:
    started = time.monotonic()
    cpu_before = cpu_seconds([pid])
    written_before = written_bytes([pid])
    await asyncio.sleep(seconds)
    elapsed = time.monotonic() - started
    cpu = cpu_seconds([pid]) - cpu_before
    written = written_bytes([pid]) - written_before
    return Usage(100 * cpu / elapsed, resident_bytes(pid) / MEGABYTE, written / MEGABYTE * SECONDS_PER_DAY / elapsed)


@asynccontextmanager
async def _run_host(testbed: Testbed, port: int) -> AsyncIterator[int]:
    path = make_directory(testbed.directory / "host") / "host.nk"
    identity = new_identity(path)
    await testbed.sender.admin.add_user("host", identity.card())
    async with connect(testbed.url, path, state=f"{path}.state") as client:
        await client.devices.set_recovery_code(new_recovery_code())
    options = f"--public-url={ORIGIN}", f"--public-port={port}", "--on-bus-host", f"--host-users={PEOPLE}"
    async with run_interface(testbed.url, path, *options) as interface:
        await interface.wait_connected()
        yield interface.pid


@asynccontextmanager
async def _run_gateway(testbed: Testbed, room: Room) -> AsyncIterator[int]:
    path = testbed.directory / "gateway.nk"
    state = testbed.directory / "gateway.state"
    await testbed.sender.admin.add_user("gateway", new_identity(path).card())
    await room.add("gateway")
    TokenStore(Path(f"{state}.gateway-tokens")).add(Token(name="bench", write={room.name: room.id}))
    (port,) = free_ports(1)
    command = unibus_command(testbed.url, path, f"--state={state}", "gateway", f"--port={port}")
    async with run_server(command, port, testbed.directory / "gateway.log") as pid:
        yield pid


@asynccontextmanager
async def _open_page(testbed: Testbed, port: int, handle: str, rooms: Sequence[Room]) -> AsyncIterator[Page]:
    """Join as a hosted person, who is then added to the rooms."""
    invite = await testbed.sender.admin.invite_user(handle=handle, host=ORIGIN)
    async with ClientSession(
        f"http://127.0.0.1:{port}",
        headers={"Origin": ORIGIN, "X-Requested-With": "unibus"},
        cookie_jar=DummyCookieJar(),
        timeout=ClientTimeout(),
        raise_for_status=True,
    ) as http:
        async with http.post("/api/join", headers={"X-Invite": invite.text}) as response:
            http.headers["Cookie"] = response.headers["Set-Cookie"].partition(";")[0]
        for room in rooms:
            await room.add(handle)
        page = Page(http)
        async with http.get("/api/events") as stream:
            follower = asyncio.create_task(page.follow(stream))
            try:
                yield page
                if follower.done():
                    raise UnavailableError(f"the event stream of {handle} has ended")
            finally:
                await cancel_tasks(follower)


@asynccontextmanager
async def _use_ntfy(ntfy: Ntfy) -> AsyncIterator[None]:
    """Give ntfy as many topics, messages and subscribers."""
    topics = [f"room-{number}" for number in range(ROOMS)]
    async with ClientSession(f"http://127.0.0.1:{ntfy.port}", timeout=ClientTimeout(), raise_for_status=True) as http:
        for topic in topics * UNREAD:
            response = await http.post(f"/{topic}", data=b"a line of chat")
            await response.read()
        async with AsyncExitStack() as stack:
            for _ in range(PEOPLE):
                await stack.enter_async_context(http.get(f"/{','.join(topics)}/sse"))
            yield
