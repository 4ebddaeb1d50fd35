"""Retention and reading from a time, while a replica catches up."""

from pathlib import Path

import pytest

from tests.support.cluster import open_cluster
from tests.support.lagging_replica import check_retention_during_catch_up


@pytest.mark.timeout(180)
async def test_a_lagging_replica_loses_no_messages(tmp_path: Path) -> None:
    async with open_cluster(tmp_path) as cluster:
        await cluster.start()
        await check_retention_during_catch_up(cluster, backlog_frames=150)
