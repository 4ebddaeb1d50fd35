"""An import survives a stream update that another node prepared before the import replaced the stream."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from tests.support.broker.cluster import BrokerCluster, three_brokers
from tests.support.broker.harness import ROOM
from unibus._errors import BrokerUnavailableError
from unibus.model.subjects import STREAM
from unibus.server.broker import stream_import
from unibus.server.broker.snapshots import snapshot
from unibus.server.broker.stream import rooms_stream
from unibus.server.broker.system_connections import SystemConnections
from unibus.server.services.interfaces import StreamState


@dataclass
class Import:
    """A backup's snapshot, and a cluster whose message stream has been deleted for the import."""

    cluster: BrokerCluster
    path: Path
    state: StreamState

    async def run(self) -> StreamState:
        supervisor = self.cluster.nodes["one"].broker.supervisor
        conns = supervisor.running().conns
        return await stream_import.import_snapshot(conns, supervisor.options, self.path, self.state, "own")

    async def update_from_another_node(self) -> None:
        supervisor = self.cluster.nodes["two"].broker.supervisor
        js = supervisor.running().conns.js.with_timeout(2.0)
        with contextlib.suppress(BrokerUnavailableError):  # a stream that is being restored may not answer
            await js.update_stream(rooms_stream.build_config(supervisor.options.max_payload, replicas=3))


@pytest.fixture
async def attempt(tmp_path: Path) -> AsyncIterator[Import]:
    async with three_brokers(tmp_path) as cluster, contextlib.AsyncExitStack() as locks:
        for node in cluster.nodes.values():  # the deleted message would be reported as lost
            await locks.enter_async_context(node.broker.supervisor.running().monitor.poll_lock)
        node = cluster.nodes["one"]
        async with node.connect(node.member(ROOM)) as member:
            await member.publish(ROOM)
        path = tmp_path / "snapshot"
        state = await node.broker.messages.snapshot(path)
        await node.broker.supervisor.running().conns.js.delete_stream(STREAM)
        yield Import(cluster, path, replace(state, numbering=state.numbering.with_discontinuity(state.last, 1)))


async def test_update_before_the_upload_is_a_temporary_error(attempt: Import, monkeypatch: pytest.MonkeyPatch) -> None:
    send_chunk = snapshot.send_chunk

    async def update_and_send(conns: SystemConnections, target: str, chunk: bytes, timeout: float) -> bytes:
        monkeypatch.setattr(snapshot, "send_chunk", send_chunk)
        await attempt.update_from_another_node()
        return await send_chunk(conns, target, chunk, timeout)

    monkeypatch.setattr(snapshot, "send_chunk", update_and_send)
    with pytest.raises(BrokerUnavailableError, match="another node changed the message stream"):
        await attempt.run()

    imported = None
    while imported is None:  # the daemon also retries while the stream elects a leader
        await asyncio.sleep(1)
        with contextlib.suppress(BrokerUnavailableError):
            imported = await attempt.run()
    assert imported == attempt.state


async def test_update_after_the_upload_keeps_the_numbering(attempt: Import, monkeypatch: pytest.MonkeyPatch) -> None:
    current_state = snapshot.current_state

    async def fetch_and_update(conns: SystemConnections) -> StreamState | None:
        state = await current_state(conns)
        if state == attempt.state:
            await attempt.update_from_another_node()
        return state

    monkeypatch.setattr(snapshot, "current_state", fetch_and_update)
    assert await attempt.run() == attempt.state
