"""Thousands of machines in one process. A real client needs about 100 MB, so these clients keep and verify no logs.

They use the real client's HTTP session and connection manager, with its timeouts and backoff, so they cost a node about
the same.
"""

import asyncio
import gc
import json
import math
import time
from collections import Counter
from collections.abc import AsyncIterator, Mapping
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass
from typing import cast

from nats.errors import Error as NatsError

from bench.fleet.store import Sender
from unibus import UnibusError
from unibus._util.tasks import backoff_delays, cancel_tasks, for_each
from unibus.client._http.api import ControlApi
from unibus.client._logs.follower import LogFollower
from unibus.client._nats.connection import BrokerConnection
from unibus.client._nats.dialer import BrokerLocator, NatsAddress, nats_addresses
from unibus.client._nats.manager import ConnectionManager, RoomAccess
from unibus.client._sending.outbox import ACK_TIMEOUT, SEND_TIMEOUT
from unibus.crypto.identity import IdentityKeys
from unibus.model.records import DIRECTORY, Head

CONCURRENT_LOGINS = 20
MAX_CONNECTION_ATTEMPTS = 100
GC_THRESHOLD = 200_000  # objects; with the default, this process collects during a tenth of the fleet's return
_OUTAGE_ERRORS = (NatsError, OSError, UnibusError)


@dataclass(frozen=True, slots=True)
class Machine:
    """A member of one room. `heads` has the last record that the machine knows of each of its logs."""

    identity: IdentityKeys
    bus: str
    room: str
    heads: Mapping[str, Head]
    sender: Sender


class _Locator:
    """Stands in for the `BrokerLocator` of a client with one node and no state file."""

    node_count = 1

    def __init__(self, api: ControlApi) -> None:
        self._api = api

    async def locate(self) -> list[NatsAddress]:
        node, view = await self._api.locate()
        return nats_addresses(node, view, None, node_ca=await self._api.get_ca(node))

    def describe_delay(self) -> str:
        return "the node's HTTP port is not responding"

    def demote_node(self) -> None:
        pass

    def record_fallback(self, _address: NatsAddress) -> None:
        pass


class _Logs:
    """Stands in for `RoomAccess` and `LogFollower`, and makes their requests.

    Attributes:
        checked_at: The monotonic time at which the logs were last fetched after a login.
    """

    early_rooms = ()

    def __init__(self, api: ControlApi, heads: Mapping[str, Head], users: int) -> None:
        self.checked_at = -math.inf
        self._users = users
        self._api = api
        self._heads = heads
        self._task: asyncio.Task[None] | None = None

    def may_subscribe(self, _room: str) -> bool:
        return True

    may_write = may_subscribe

    def count_users(self) -> int:
        return self._users

    def on_announcement(self, _announcement: object) -> None:
        pass

    async def check_login(self) -> None:
        await self._fetch(DIRECTORY)

    def catch_up(self) -> None:
        if self._task is None or self._task.done():
            self._task = asyncio.create_task(self._fetch_all())

    async def close(self) -> None:
        await cancel_tasks(self._task)

    async def _fetch_all(self) -> None:
        for delay in backoff_delays():
            with suppress(UnibusError):
                for name in self._heads:
                    await self._fetch(name)
                self.checked_at = time.monotonic()
                return
            await asyncio.sleep(delay)

    async def _fetch(self, name: str) -> None:
        await self._api.get_records(name, self._heads[name].sequence)


class _PacedManager(ConnectionManager):
    """Waits for its turn while many other machines of this process are trying to connect.

    Real machines each have a CPU. One process that makes all their handshakes at once misses its own timeouts.
    """

    attempts: asyncio.Semaphore

    async def _connect(self) -> BrokerConnection:
        async with self.attempts:
            return await super()._connect()


class LightClient:
    """Keeps one machine connected, from `open` until `close`. All of the bus's `users` share `attempts`."""

    def __init__(self, url: str, machine: Machine, users: int, attempts: asyncio.Semaphore) -> None:
        identity = machine.identity
        self._machine = machine
        self._api = ControlApi(url, identity.signing, time.time)
        self._api.bus = machine.bus
        self._logs = _Logs(self._api, machine.heads, users)
        self._connections = _PacedManager(
            identity.nats_login(machine.bus, identity.device.nkey),
            cast("BrokerLocator", _Locator(self._api)),
            cast("RoomAccess", self._logs),
            cast("LogFollower", self._logs),
            warn_after=SEND_TIMEOUT,
        )
        self._connections.attempts = attempts
        self._connections.add_room(machine.room)

    @property
    def ready_at(self) -> float:
        """The monotonic time at which the machine last connected and checked its logs."""
        return self._logs.checked_at

    async def open(self) -> None:
        await self._api.open()
        await self._connections.acquire(self._machine.room)

    async def close(self) -> None:
        await self._connections.close()
        await self._logs.close()
        await self._api.close()

    async def send(self) -> None:
        """Send one report until it is acknowledged, or raise `TimeoutError`."""
        _, subject, frame = self._machine.sender.build_frame(time.time())
        async with asyncio.timeout(SEND_TIMEOUT):
            for delay in backoff_delays():
                connection = await self._connections.acquire(self._machine.room)
                with suppress(*_OUTAGE_ERRORS):
                    if "seq" in json.loads(await connection.request(subject, frame, ACK_TIMEOUT)):
                        return
                await asyncio.sleep(delay)


@asynccontextmanager
async def run_machines(
    url: str, machines: list[Machine], interval: int
) -> AsyncIterator[tuple[list[LightClient], Counter[str]]]:
    """Let the machines report, evenly spread over `interval`. A machine skips reports while its last is in flight.

    Yields:
        The clients, and the numbers of reports "stored" and "failed". On exit, these include the reports in flight.
    """
    attempts = asyncio.Semaphore(MAX_CONNECTION_ATTEMPTS)
    clients = [LightClient(url, machine, len(machines), attempts) for machine in machines]
    counts = Counter[str]()
    sends: dict[LightClient, asyncio.Task[None]] = {}

    async def connect(client: LightClient) -> None:
        stack.push_async_callback(client.close)
        await asyncio.wait_for(client.open(), SEND_TIMEOUT)

    async def send(client: LightClient) -> None:
        try:
            await client.send()
        except TimeoutError:
            counts["failed"] += 1
        else:
            counts["stored"] += 1

    async def report() -> None:
        due_at = time.monotonic()
        while True:
            for client in clients:
                due_at += interval / len(clients)
                if (delay := due_at - time.monotonic()) > 0:  # a busy loop must not slow down the schedule
                    await asyncio.sleep(delay)
                if client not in sends or sends[client].done():
                    sends[client] = asyncio.create_task(send(client))

    async with AsyncExitStack() as stack:
        await for_each(connect, clients, CONCURRENT_LOGINS)
        gc.freeze()  # collecting among so many clients would delay them all
        stack.callback(gc.unfreeze)
        stack.callback(gc.set_threshold, *gc.get_threshold())
        gc.set_threshold(GC_THRESHOLD)
        reporter = asyncio.create_task(report())
        try:
            yield clients, counts
            await cancel_tasks(reporter)
            await asyncio.gather(*sends.values())
        finally:
            await cancel_tasks(reporter, *sends.values())
