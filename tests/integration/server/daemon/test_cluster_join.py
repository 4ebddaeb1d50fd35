"""A node's clock check follows its peers' latest heartbeats."""

import asyncio
import time
from pathlib import Path

import pytest
import structlog

from tests.support.node_options import node_options
from tests.support.store.kv_servers import TIMEOUT, JetStreamServer, null_logger, put_raw, run_servers
from unibus.crypto.httpsig import MAX_CLOCK_SKEW
from unibus.errors import StorageUnavailableError
from unibus.server.daemon.cluster_join import PeerTracker
from unibus.server.daemon.heartbeats import Heartbeat, SharedSettings
from unibus.server.store.kv.engine import KvStore

SETTINGS = SharedSettings(cluster="c", bus_auth="enforce", tls=False, route_tls=False)


async def publish_heartbeats(server: JetStreamServer, kv: KvStore, ahead: float) -> None:
    """Publish heartbeats of two peers whose clocks are `ahead`, and wait until `kv` has them."""
    payload = Heartbeat(instance="i", version="1", settings=SETTINGS, now=time.time() + ahead).encode()
    for name in ("b", "c"):
        await put_raw(server, "unibus", f"node.{name}", payload)
    async with asyncio.timeout(TIMEOUT):
        while any(name not in kv.nodes() or kv.nodes()[name].value != payload for name in ("b", "c")):  # noqa: ASYNC110 - no event to wait for
            await asyncio.sleep(0.02)


async def test_clock_skew_is_reevaluated_on_each_heartbeat(tmp_path: Path) -> None:
    tracker = PeerTracker(node_options(tmp_path), structlog.get_logger("unibus"))
    with run_servers(tmp_path / "servers", 1) as (server,):
        store = await KvStore.open(
            tmp_path / "replica",
            server.dial,
            node="here",
            replicas=1,
            log=null_logger(),
            clock=time.time,
            heartbeat=tracker.heartbeat,
            durable=server.durable,
        )
        try:
            await store.wait_current()
            tracker.kv = store
            tracker.check_clock()
            assert not tracker.is_clock_in_sync()  # unknown before joining
            tracker.joined = True
            for _ in range(2):
                await publish_heartbeats(server, store, 2 * MAX_CLOCK_SKEW)
                assert not tracker.is_clock_in_sync()
                for _ in range(2):
                    with pytest.raises(StorageUnavailableError, match="behind the other nodes'"):
                        tracker.check_clock()
                await publish_heartbeats(server, store, 0.0)
                tracker.check_clock()
                assert tracker.is_clock_in_sync()
        finally:
            await store.close()
