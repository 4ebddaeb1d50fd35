"""A real write error is detected through the system account, and a restart of nats-server clears it."""

import resource
from pathlib import Path

import pytest

from tests.integration.server.broker.cluster_stage import trio
from tests.integration.server.broker.stage import ROOM, Stage
from tests.support.processes import nats_servers

MAX_FILE_BYTES = 100_000


async def fail_a_write(stage: Stage, pid: int) -> None:
    resource.prlimit(pid, resource.RLIMIT_FSIZE, (MAX_FILE_BYTES, MAX_FILE_BYTES))
    async with stage.connect(stage.member(ROOM)) as sender:
        await sender.client.publish(sender.member.sender(), bytes(2 * MAX_FILE_BYTES), reply=sender.client.new_inbox())
        assert "write" in str((await stage.log.heard("nats-server is down"))["reason"])
    await stage.log.heard("nats-server restarted")


async def test_a_single_node_recovers(stage: Stage, tmp_path: Path) -> None:
    (pid,) = nats_servers(tmp_path)
    await fail_a_write(stage, pid)
    async with stage.connect(stage.member(ROOM)) as sender:
        assert "error" not in await sender.publish()


@pytest.mark.slow
@pytest.mark.system
async def test_only_the_affected_cluster_node_restarts(tmp_path: Path) -> None:
    async with trio(tmp_path) as cluster:
        others = [cluster.pid("two"), cluster.pid("three")]
        await fail_a_write(cluster.stages["one"], cluster.pid("one"))
        await cluster.all_ready()
        assert [cluster.pid("two"), cluster.pid("three")] == others
