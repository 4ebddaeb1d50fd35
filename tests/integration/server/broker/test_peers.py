"""Removal confirmations between daemons. They share one nats-server here, as a cluster shares the CORE account."""

import asyncio
import json
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
from nats.aio.msg import Msg

from tests.support.broker.harness import TIMEOUT, LogRecorder
from tests.support.broker.privileged import PrivilegedHarness, privileged_harness
from unibus._util.tasks import cancel_tasks
from unibus.server.broker.cluster.peers import (
    CONFIRM_TIMEOUT,
    NO_RESPONDERS_TIMEOUT,
    PeerConfirmations,
    confirmation_subject,
)
from unibus.server.broker.system_connections import SystemConnections

LOG = "directory"
UNCONFIRMED = "node did not confirm a removal"


class AppliedRecords:
    """The records that one node has applied."""

    def __init__(self) -> None:
        self.changed = asyncio.Condition()
        self.done: set[tuple[str, int]] = set()

    async def wait_applied(self, log: str, position: int) -> None:
        async with self.changed:
            await self.changed.wait_for(lambda: (log, position) in self.done)

    async def apply(self, position: int) -> None:
        async with self.changed:
            self.done.add((LOG, position))
            self.changed.notify_all()


class PeerGroup:
    """Daemons on one server. `live_nodes` are those with a heartbeat."""

    def __init__(self, bus: PrivilegedHarness, stack: AsyncExitStack) -> None:
        self._bus, self._stack = bus, stack
        self.live_nodes: set[str] = set()
        self.log = LogRecorder()

    async def connect(self) -> SystemConnections:
        address = f"nats://127.0.0.1:{self._bus.harness.broker.client_port}"
        conns = await SystemConnections.connect(address, self._bus.keys, self.log.logger)
        self._stack.push_async_callback(conns.close)
        return conns

    async def add(self, node: str) -> tuple[PeerConfirmations, AppliedRecords]:
        """Add a daemon."""
        records = AppliedRecords()
        peers = PeerConfirmations(node, lambda: self.live_nodes, records.wait_applied, self.log.logger)
        self._stack.push_async_callback(await peers.listen(await self.connect()))
        self.live_nodes.add(node)
        return peers, records


@pytest.fixture
async def group(tmp_path: Path) -> AsyncIterator[PeerGroup]:
    async with privileged_harness(tmp_path) as bus, AsyncExitStack() as stack:
        yield PeerGroup(bus, stack)


async def confirm(peers: PeerConfirmations, position: int) -> float:
    """Wait for a record's confirmations and return the elapsed seconds."""
    started_at = time.monotonic()
    await asyncio.wait_for(peers.wait_confirmed(LOG, position, ()), TIMEOUT)
    return time.monotonic() - started_at


async def record_requests(group: PeerGroup, node: str) -> list[int]:
    """Collect the positions that `node` is asked to confirm, without responding."""
    positions: list[int] = []

    async def on_request(message: Msg) -> None:
        positions.append(json.loads(message.data)["position"])

    core = (await group.connect()).core
    await core.subscribe(confirmation_subject(node), cb=on_request)
    await core.flush()
    return positions


async def test_single_node_needs_no_confirmation(group: PeerGroup) -> None:
    one, _ = await group.add("one")
    await confirm(one, 1)
    assert group.log.entries == []


async def test_waits_for_all_peers(group: PeerGroup) -> None:
    one, _ = await group.add("one")
    (_, two), (_, three) = await group.add("two"), await group.add("three")
    await two.apply(1)
    waiting = asyncio.create_task(confirm(one, 1))
    try:
        done, _ = await asyncio.wait([waiting], timeout=0.2)
        assert not done
        await three.apply(1)
        await waiting
        await confirm(one, 1)
        assert group.log.entries == []
    finally:
        await cancel_tasks(waiting)


async def test_nodes_that_did_not_confirm_are_named(group: PeerGroup) -> None:
    """A node without heartbeats is not asked, but may only be cut off from this one."""
    nodes = ("one", "two", "silent", "cut off")
    one = PeerConfirmations(
        "one", lambda: group.live_nodes, AppliedRecords().wait_applied, group.log.logger, lambda: nodes
    )
    close = await one.listen(await group.connect())
    _, two = await group.add("two")
    group.live_nodes.add("silent")
    for position in (1, 2):
        await two.apply(position)
        assert await one.wait_confirmed(LOG, position, ()) == ["cut off", "silent"]
    await close()


async def test_unreachable_peer_is_awaited_only_once(group: PeerGroup) -> None:
    one, _ = await group.add("one")
    group.live_nodes.add("two")
    assert await confirm(one, 1) > NO_RESPONDERS_TIMEOUT
    positions = await record_requests(group, "two")
    await confirm(one, 2)
    group.live_nodes.remove("two")
    await confirm(one, 3)
    assert set(positions) <= {1}
    assert [entry["event"] for entry in group.log.entries] == [UNCONFIRMED]


async def test_unresponsive_peer_is_skipped_until_it_responds(group: PeerGroup) -> None:
    one, _ = await group.add("one")
    _, two = await group.add("two")
    positions = await record_requests(group, "two")
    assert await confirm(one, 1) > CONFIRM_TIMEOUT - 1
    await confirm(one, 2)
    assert set(positions) == {1}
    await group.log.wait_for("node did not confirm a removal", node="two")
    await two.apply(1)
    await two.apply(3)
    async with asyncio.timeout(TIMEOUT):
        while 3 not in positions:
            await confirm(one, 3)


async def test_closed_connection_does_not_fail_removal(group: PeerGroup) -> None:
    peers = PeerConfirmations("one", lambda: group.live_nodes, AppliedRecords().wait_applied, group.log.logger)
    conns = await group.connect()
    close = await peers.listen(conns)
    group.live_nodes.add("two")
    await conns.core.close()
    await confirm(peers, 1)
    await close()
    await confirm(peers, 1)
    assert [entry["event"] for entry in group.log.entries] == ["cannot request removal confirmation"]
