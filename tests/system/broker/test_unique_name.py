"""Of two servers with one name the later one gives up, but not because of its own dead predecessor."""

import asyncio
import os
import signal
from contextlib import AsyncExitStack
from dataclasses import replace
from pathlib import Path

import pytest

from tests.support.broker.cluster import BrokerCluster
from tests.support.broker.harness import LogRecorder, build_broker
from tests.support.processes import freeze
from unibus.deploy.ports import free_ports
from unibus.server.broker.cluster.unique_name import POLL_INTERVAL
from unibus.server.broker.settings.options import BrokerOptions


@pytest.mark.slow
async def test_dead_routes_left_by_a_power_failure_are_not_a_duplicate(tmp_path: Path) -> None:
    async with AsyncExitStack() as stack:
        cluster = BrokerCluster(tmp_path, stack, replicas=1)
        await asyncio.gather(cluster.start("one"), cluster.start("two"))
        await cluster.wait_ready()
        freeze(cluster.pid("one"))
        settings = replace(cluster.options("one"), port=free_ports(1)[0])
        (tmp_path / "rebooted").mkdir()
        options = BrokerOptions(tmp_path / "rebooted", port=0, node="one", cluster=settings)
        rebooted = build_broker(options, cluster.policy, LogRecorder().logger)
        await rebooted.start()
        stack.push_async_callback(rebooted.stop)
        stack.callback(os.kill, cluster.pid("one"), signal.SIGKILL)
        await asyncio.sleep(10 * POLL_INTERVAL)
        assert not rebooted.supervisor.failed.done()
