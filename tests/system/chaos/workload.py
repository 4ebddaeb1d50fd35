"""The chaos workload: clients send, read and append records while an attacker replays captured requests.

Clients know all nodes, so no operation may fail. Only the replays bypass the client library. Everything is recorded in
a `History`.
"""

import asyncio
import contextlib
import random
import time
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, aclosing, asynccontextmanager

import aiohttp

from tests.support.builders import identity
from tests.support.captured_requests import CapturedRequest, tls_session
from tests.support.clients import Tail
from tests.support.cluster import Cluster
from tests.support.internals import context_of
from tests.system.chaos.history import (
    MESSAGES,
    AcceptedRequest,
    AckedWrite,
    FailedOperation,
    HeadRead,
    History,
    NodeState,
)
from unibus import Client, Room
from unibus.errors import NotFoundError, UnibusError
from unibus.model.bodies import InviteCreate, UserAdmit
from unibus.model.records import DIRECTORY, read_record

WRITE_INTERVAL = 0.01
"""Seconds between one client's operations. The goal is steady load, not peak throughput."""
REQUEST_INTERVAL = 0.05
MAX_CAPTURED = 800
LAST_MESSAGE = "ada says goodbye"
READERS = ("bob", "carol")
USERS = (*READERS, "dave", "erin")


class Workload:
    """Background client activity that is recorded in `history`. Create it with `workload`."""

    def __init__(self, cluster: Cluster, clients: dict[str, Client], room: str) -> None:
        self.cluster = cluster
        self.history = History()
        self._clients = clients
        self._room = room
        self._rooms: dict[str, Room] = {}
        self._tails: dict[str, Tail] = {}
        self._stop = asyncio.Event()
        self._captured: deque[CapturedRequest] = deque(maxlen=MAX_CAPTURED)
        self._tasks: list[asyncio.Task[None]] = []

    async def start(self) -> None:
        """Start all background tasks."""
        for name, client in self._clients.items():
            if name != "erin":
                self._rooms[name] = await client.room("ops")
        self._tails = {name: Tail(self._rooms[name]) for name in (*READERS, "dave")}
        http = tls_session(self.cluster.tls)
        ada, bob = self._clients["ada"], self._clients["bob"]
        await ada.admin.set_role("bob", "admin")

        async def add_user(number: int) -> None:
            await ada.admin.add_user(f"user-{number}", identity(f"user-{number}").card())

        async def invite(number: int) -> None:
            await bob.admin.invite_user(handle=f"guest-{number}")

        loops: list[Awaitable[None]] = [
            self._send("ada"),
            self._send("carol"),
            self._append("ada", add_user, "admits user"),
            self._append("bob", invite, "invites guest"),
            self._poll_heads(),
            self._replay_requests(http),
        ]
        self._tasks = [asyncio.ensure_future(loop) for loop in loops]

    async def remove_dave(self) -> None:
        """Remove dave from the room and record when that was acknowledged."""
        await self._rooms["ada"].remove("dave")
        self.history.removed["dave"] = time.monotonic()

    async def finish(self) -> History:
        """Stop writing, wait for the readers to catch up, and return the history."""
        self._stop.set()
        await asyncio.gather(*self._tasks)
        started_at = time.monotonic()
        await self._rooms["ada"].send(LAST_MESSAGE)
        self.history.writes.append(AckedWrite(MESSAGES, LAST_MESSAGE, started_at, time.monotonic()))
        for name, tail in self._tails.items():
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(10):
                    while LAST_MESSAGE not in tail.texts[-1:] and name not in self.history.removed:
                        await tail.wait_for(len(tail.messages) + 1)
            if name in self.history.removed:
                error = await tail.wait_error()
                if not isinstance(error, NotFoundError):
                    self.history.failures.append(
                        FailedOperation(f"{name}'s reading after the removal", repr(error), started_at)
                    )
            await tail.close()
            self.history.received[name] = tail.texts
            self.history.rejections += [
                f"{rejection.error.code} {rejection.error.message}" for rejection in tail.rejected
            ]
        return self.history

    async def read_state(self, node: str) -> NodeState:
        """Read one node's final state."""
        async with self.cluster.connect_as("bob", node, only=True) as client:
            room = await client.room("ops")
            texts: list[str] = []
            async with asyncio.timeout(20), aclosing(room.messages("start")) as messages:
                async for message in messages:
                    texts.append(message.text)
                    if texts[-1] == LAST_MESSAGE:
                        break
            return {MESSAGES: texts, DIRECTORY: await self._directory(client)}

    async def _directory(self, client: Client) -> list[str]:
        records: list[str] = []
        after = 0
        while (page := await context_of(client).api.get_records(DIRECTORY, after)).records:
            for text in page.records:
                after += 1
                body = read_record(text.encode()).body
                if isinstance(body, UserAdmit) and body.handle.startswith("user-"):
                    records.append(f"ada admits user {body.handle.removeprefix('user-')}")
                elif isinstance(body, InviteCreate) and body.handle:
                    records.append(f"bob invites guest {body.handle.removeprefix('guest-')}")
                else:
                    records.append(f"somebody wrote {after}")
        return records

    async def _write(self, log: str, value: str, operation: Callable[[], Awaitable[object]]) -> None:
        started_at = time.monotonic()
        try:
            await operation()
        except UnibusError as error:
            self.history.failures.append(FailedOperation(value, f"{error.code}: {error.message}", time.monotonic()))
        else:
            self.history.writes.append(AckedWrite(log, value, started_at, time.monotonic()))
        await asyncio.sleep(WRITE_INTERVAL)

    async def _send(self, name: str) -> None:
        number = 0
        while not self._stop.is_set():
            text = f"{name} says {number}"
            await self._write(MESSAGES, text, lambda text=text: self._rooms[name].send(text))  # type: ignore[misc]  # bound now
            number += 1

    async def _append(self, name: str, append: Callable[[int], Awaitable[None]], value: str) -> None:
        number = 0
        while not self._stop.is_set():
            await self._write(DIRECTORY, f"{name} {value} {number}", lambda number=number: append(number))  # type: ignore[misc]  # bound now
            number += 1

    async def _poll_heads(self) -> None:
        """Poll the directory head, switching nodes after each request."""
        api, sequence = context_of(self._clients["erin"]).api, 0
        while not self._stop.is_set():
            try:
                sequence = (await api.get_records(DIRECTORY, sequence, sequence)).head.sequence
                self.history.reads.append(HeadRead("erin", DIRECTORY, sequence))
            except UnibusError as error:
                self.history.failures.append(
                    FailedOperation("erin reads", f"{error.code}: {error.message}", time.monotonic())
                )
            api.nodes.demote(api.nodes.current)
            await asyncio.sleep(REQUEST_INTERVAL)

    async def _replay_requests(self, http: aiohttp.ClientSession) -> None:
        """Send each signed request to all nodes at once, and replay old ones at random."""
        tasks: set[asyncio.Task[None]] = set()
        async with http:
            while not self._stop.is_set():
                fresh = CapturedRequest.create(identity("bob"), self._clients["bob"].id)
                for node in self.cluster.nodes:
                    tasks.add(asyncio.create_task(self._replay(http, fresh, node.name)))
                if self._captured:
                    old = random.choice(self._captured)  # noqa: S311 - not used for security
                    tasks.add(asyncio.create_task(self._replay(http, old, random.choice(self.cluster.nodes).name)))  # noqa: S311 - same
                self._captured.append(fresh)
                await asyncio.sleep(REQUEST_INTERVAL)
                tasks = {task for task in tasks if not task.done()}
            await asyncio.gather(*tasks)

    async def _replay(self, http: aiohttp.ClientSession, captured: CapturedRequest, node: str) -> None:
        with contextlib.suppress(aiohttp.ClientError, OSError, TimeoutError):
            if await captured.send(http, self.cluster[node].url, 5.0) == 200:
                self.history.requests.append(AcceptedRequest(captured.nonce, node))


@asynccontextmanager
async def workload(cluster: Cluster) -> AsyncIterator[Workload]:
    """Create a bus and start a workload whose clients are spread across the nodes."""
    await cluster.bootstrap(*USERS)
    async with AsyncExitStack() as stack:
        preferred_nodes = dict(
            zip(("ada", "bob", "carol", "dave", "erin"), ("n1", "n2", "n3", "n2", "n3"), strict=True)
        )
        clients = {
            name: await stack.enter_async_context(cluster.connect_as(name, node))
            for name, node in preferred_nodes.items()
        }
        room = await clients["ada"].create_room("ops")
        for name in (*READERS, "dave"):
            await room.add(name)
        load = Workload(cluster, clients, room.id)
        await load.start()
        yield load
