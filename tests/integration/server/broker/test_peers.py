"""Removal confirmations between daemons. They share one nats-server here, as a cluster shares the CORE account."""

import asyncio
import json
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
from nats.aio.msg import Msg

from tests.integration.server.broker.stage import WAIT, Logbook
from tests.integration.server.broker.watched import Watched, watched
from unibus.server.broker.cluster.peers import UNREACHED, WITHIN, Peers, subject
from unibus.server.broker.system_connections import SystemConnections
from unibus.tasks import end_tasks

LOG = "directory"
UNCONFIRMED = "node did not confirm a removal"


class Records:
    """The records that one node has applied."""

    def __init__(self) -> None:
        self.changed = asyncio.Condition()
        self.done: set[tuple[str, int]] = set()

    async def until(self, log: str, position: int) -> None:
        async with self.changed:
            await self.changed.wait_for(lambda: (log, position) in self.done)

    async def end(self, position: int) -> None:
        async with self.changed:
            self.done.add((LOG, position))
            self.changed.notify_all()


class Meeting:
    """Daemons on one server. `live_nodes` are those with a heartbeat."""

    def __init__(self, bus: Watched, stack: AsyncExitStack) -> None:
        self._bus, self._stack = bus, stack
        self.there: set[str] = set()
        self.log = Logbook()

    async def links(self) -> SystemConnections:
        address = f"nats://127.0.0.1:{self._bus.stage.plane.client_port}"
        links = await SystemConnections.connect(address, self._bus.keys, self.log.logger)
        self._stack.push_async_callback(links.close)
        return links

    async def come(self, node: str) -> tuple[Peers, Records]:
        """Add a daemon."""
        records = Records()
        peers = Peers(node, lambda: self.there, records.until, self.log.logger)
        self._stack.push_async_callback(await peers.listen(await self.links()))
        self.there.add(node)
        return peers, records


@pytest.fixture
async def meeting(tmp_path: Path) -> AsyncIterator[Meeting]:
    async with watched(tmp_path) as bus, AsyncExitStack() as stack:
        yield Meeting(bus, stack)


async def took(peers: Peers, position: int) -> float:
    """Wait for a record's confirmations and return the elapsed seconds."""
    began = time.monotonic()
    await asyncio.wait_for(peers.took_effect(LOG, position, ()), WAIT)
    return time.monotonic() - began


async def record_requests(group: Meeting, node: str) -> list[int]:
    """Collect the positions that `node` is asked to confirm, without responding."""
    positions: list[int] = []

    async def on_request(message: Msg) -> None:
        positions.append(json.loads(message.data)["position"])

    core = (await group.links()).core
    await core.subscribe(subject(node), cb=on_request)
    await core.flush()
    return positions


async def test_a_node_alone_waits_for_nobody(meeting: Meeting) -> None:
    one, _ = await meeting.come("one")
    await took(one, 1)
    assert meeting.log.entries == []


async def test_all_others_have_to_say_so(meeting: Meeting) -> None:
    one, _ = await meeting.come("one")
    (_, two), (_, three) = await meeting.come("two"), await meeting.come("three")
    await two.end(1)
    waiting = asyncio.create_task(took(one, 1))
    try:
        done, _ = await asyncio.wait([waiting], timeout=0.2)
        assert not done
        await three.end(1)
        await waiting
        await took(one, 1)
        assert meeting.log.entries == []
    finally:
        await end_tasks(waiting)


async def test_a_node_that_is_not_there_is_waited_for_once_and_not_for_long(meeting: Meeting) -> None:
    one, _ = await meeting.come("one")
    meeting.there.add("two")
    assert await took(one, 1) > UNREACHED
    positions = await record_requests(meeting, "two")
    await took(one, 2)
    meeting.there.remove("two")
    await took(one, 3)
    assert set(positions) <= {1}
    assert [entry["event"] for entry in meeting.log.entries] == [UNCONFIRMED]


async def test_a_silent_node_is_waited_for_again_once_it_has_answered(meeting: Meeting) -> None:
    one, _ = await meeting.come("one")
    _, two = await meeting.come("two")
    positions = await record_requests(meeting, "two")
    assert await took(one, 1) > WITHIN - 1
    await took(one, 2)
    assert set(positions) == {1}
    await meeting.log.heard("node did not confirm a removal", node="two")
    await two.end(1)
    await two.end(3)
    async with asyncio.timeout(WAIT):
        while 3 not in positions:
            await took(one, 3)


async def test_a_daemon_that_cannot_ask_fails_no_removal(meeting: Meeting) -> None:
    peers = Peers("one", lambda: meeting.there, Records().until, meeting.log.logger)
    links = await meeting.links()
    close = await peers.listen(links)
    meeting.there.add("two")
    await links.core.close()
    await took(peers, 1)
    await close()
    await took(peers, 1)
    assert [entry["event"] for entry in meeting.log.entries] == ["cannot request removal confirmation"]
