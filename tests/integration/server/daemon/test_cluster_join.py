"""A node's clock check follows its peers' latest heartbeats."""

import asyncio
import time
from pathlib import Path

import pytest
import structlog

from tests.support.node_options import options
from tests.support.store.kv_servers import WAIT, Server, put_raw, quiet, running
from unibus.crypto.httpsig import WINDOW
from unibus.errors import StorageUnavailableError
from unibus.server.daemon.cluster_join import Joining
from unibus.server.daemon.heartbeats import Beat, Rules
from unibus.server.store.kv.engine import KvStore

RULES = Rules(cluster="c", bus_auth="enforce", tls=False, route_tls=False)


async def say(server: Server, kv: KvStore, ahead: float) -> None:
    """Publish heartbeats of two peers whose clocks are `ahead`, and wait until `kv` has them."""
    word = Beat(instance="i", version="1", rules=RULES, now=time.time() + ahead).encoded()
    for name in ("b", "c"):
        await put_raw(server, "unibus", f"node.{name}", word)
    async with asyncio.timeout(WAIT):
        while any(name not in kv.nodes() or kv.nodes()[name].value != word for name in ("b", "c")):  # noqa: ASYNC110 - no event to wait for
            await asyncio.sleep(0.02)


async def test_a_clock_is_judged_anew_at_each_new_word(tmp_path: Path) -> None:
    joining = Joining(options(tmp_path), structlog.get_logger("unibus"))
    with running(tmp_path / "servers", 1) as (server,):
        store = await KvStore.open(
            tmp_path / "replica",
            server.dial,
            node="here",
            replicas=1,
            log=quiet(),
            clock=time.time,
            beat=joining.beat,
            durable=server.durable,
        )
        try:
            await store.wait_current()
            joining.kv = store
            joining.check_clock()
            assert not joining.clock_right()  # unknown before joining
            joining.joined = True
            for _ in range(2):
                await say(server, store, 2 * WINDOW)
                assert not joining.clock_right()
                for _ in range(2):
                    with pytest.raises(StorageUnavailableError, match="behind the other nodes'"):
                        joining.check_clock()
                await say(server, store, 0.0)
                joining.check_clock()
                assert joining.clock_right()
        finally:
            await store.close()
