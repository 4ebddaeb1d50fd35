"""A real write error is detected through the system account, and a restart of nats-server clears it."""

import resource
from pathlib import Path

import pytest

from tests.support.broker.cluster import three_brokers
from tests.support.broker.harness import ROOM, BrokerHarness
from tests.support.processes import nats_server_pids

MAX_FILE_BYTES = 100_000


async def fail_a_write(harness: BrokerHarness, pid: int) -> None:
    resource.prlimit(pid, resource.RLIMIT_FSIZE, (MAX_FILE_BYTES, MAX_FILE_BYTES))
    async with harness.connect(harness.member(ROOM)) as sender:
        await sender.client.publish(sender.member.sender(), bytes(2 * MAX_FILE_BYTES), reply=sender.client.new_inbox())
        assert "write" in str((await harness.log.wait_for("nats-server is down"))["reason"])
    await harness.log.wait_for("nats-server restarted")


async def test_a_single_node_recovers(harness: BrokerHarness, tmp_path: Path) -> None:
    (pid,) = nats_server_pids(tmp_path)
    await fail_a_write(harness, pid)
    async with harness.connect(harness.member(ROOM)) as sender:
        assert "error" not in await sender.publish()


@pytest.mark.slow
async def test_only_the_affected_cluster_node_restarts(tmp_path: Path) -> None:
    async with three_brokers(tmp_path) as cluster:
        others = [cluster.pid("two"), cluster.pid("three")]
        await fail_a_write(cluster.nodes["one"], cluster.pid("one"))
        await cluster.wait_ready()
        assert [cluster.pid("two"), cluster.pid("three")] == others
