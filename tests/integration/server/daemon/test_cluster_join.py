"""A node judges its clock by its peers' latest heartbeats, and its peers by no wall clock."""

import asyncio
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

import pytest
import structlog

from tests.support.node_options import node_options
from tests.support.polling import eventually
from tests.support.store.kv_servers import (
    TIMEOUT,
    JetStreamServer,
    StorageLink,
    null_logger,
    open_kv_store,
    put_raw,
    run_servers,
)
from unibus._errors import StorageUnavailableError
from unibus.crypto.httpsig import MAX_CLOCK_SKEW
from unibus.server.daemon.cluster_join import PeerTracker
from unibus.server.daemon.heartbeats import Heartbeat, SharedSettings
from unibus.server.daemon.node import open_node
from unibus.server.store.kv.engine import LEASE_SECONDS, KvStore, boottime

SETTINGS = SharedSettings(cluster="c", bus_auth="enforce", tls=False, route_tls=False)


async def publish_heartbeats(server: JetStreamServer, kv: KvStore, ahead: float) -> None:
    """Publish heartbeats of two peers whose clocks are `ahead`, and wait until `kv` has them."""
    payload = Heartbeat(instance="i", version="1", settings=SETTINGS, now=time.time() + ahead).encode()
    for name in ("b", "c"):
        await put_raw(server, "unibus", f"node.{name}", payload)
    await eventually(lambda: all(name in kv.nodes() and kv.nodes()[name].value == payload for name in ("b", "c")))


@asynccontextmanager
async def open_tracker(
    server: JetStreamServer,
    directory: Path,
    clock: Callable[[], float] = time.time,
    monotonic: Callable[[], float] = boottime,
) -> AsyncIterator[tuple[PeerTracker, KvStore]]:
    """Run the node "here", whose store uses the given clocks."""
    tracker = PeerTracker(node_options(directory), structlog.get_logger("unibus"))
    tracker.kv = store = await KvStore.open(
        directory / "replica",
        StorageLink(server.dial),
        node="here",
        replicas=1,
        log=null_logger(),
        clock=clock,
        monotonic=monotonic,
        heartbeat=tracker.heartbeat,
    )
    try:
        await asyncio.wait_for(store.wait_current(), TIMEOUT)
        yield tracker, store
    finally:
        await store.close()


def reason_codes(tracker: PeerTracker) -> list[str]:
    status = tracker.status()
    assert status is not None
    return [reason.code for reason in status.reasons if reason.code]


async def test_clock_skew_is_reevaluated_on_each_heartbeat(tmp_path: Path) -> None:
    with run_servers(tmp_path / "servers", 1) as (server,):
        async with open_tracker(server, tmp_path) as (tracker, store):
            tracker.check_clock()
            assert not tracker.is_clock_in_sync()  # unknown before joining
            tracker.joined = True
            for _ in range(2):
                await publish_heartbeats(server, store, 2 * MAX_CLOCK_SKEW)
                assert not tracker.is_clock_in_sync()
                assert "clock" in reason_codes(tracker)
                for _ in range(2):
                    with pytest.raises(StorageUnavailableError, match="behind the other nodes'"):
                        tracker.check_clock()
                await publish_heartbeats(server, store, 0.0)
                tracker.check_clock()
                assert tracker.is_clock_in_sync()


@pytest.mark.parametrize("ahead", [3600.0, 0.0, -3600.0], ids=["fast", "right", "slow"])
async def test_stored_heartbeat_is_waited_for_but_not_believed(tmp_path: Path, ahead: float) -> None:
    """Its node may be running, or may have stopped long ago with other settings. No timestamp can tell."""
    now = 0.0
    with run_servers(tmp_path / "servers", 1) as (server,):
        async with open_kv_store(server, tmp_path / "other", "unibus", name="here"):
            payload = Heartbeat(instance="i", version="1", settings=SETTINGS, now=0.0).encode()
            await put_raw(server, "unibus", "node.b", payload)
        async with open_tracker(server, tmp_path, lambda: time.time() + ahead, lambda: boottime() + now) as (
            tracker,
            kv,
        ):
            assert tracker.live_nodes() == ["b", "here"]
            assert [node.name for node in tracker.node_states() if node.alive] == ["here"]
            assert "must match" not in str(tracker.status())
            assert reason_codes(tracker) == ["node-down"]
            tracker.check_clock()
            now += LEASE_SECONDS + 1
            await kv.sync()
            assert tracker.live_nodes() == ["here"]


async def test_node_that_registers_is_alive_although_this_clock_is_fast(tmp_path: Path) -> None:
    with run_servers(tmp_path / "servers", 1) as (server,):
        async with open_tracker(server, tmp_path, lambda: time.time() + 3600) as (tracker, kv):
            await publish_heartbeats(server, kv, 0.0)
            assert tracker.live_nodes() == ["b", "c", "here"]
            assert all(node.alive for node in tracker.node_states())


async def test_heartbeat_follows_readiness(tmp_path: Path) -> None:
    async with open_node(replace(node_options(tmp_path / "data"), store="kv")) as node:
        peers = node.state.peers

        def announced() -> list[bool | None]:
            return [state.heartbeat.serving for state in peers.node_states() if state.heartbeat]

        assert Heartbeat.model_validate_json(peers.heartbeat()).serving is False  # it has not joined yet
        await eventually(lambda: announced() == [True])
        node.state.cache.restore_cutoff = int(time.time()) + 3600
        assert node.health.readiness_errors()
        status = peers.status()
        assert status is not None
        assert [member.serving for member in status.nodes] == [False]  # even before the next heartbeat
        await eventually(lambda: announced() == [False])
