"""A node that catches up gets every record, even when a damaged replica serves its reads."""

import asyncio
import signal
from pathlib import Path

import pytest

from tests.support.disk_damage import truncate
from tests.support.store.kv_servers import jetstream, node, running
from unibus.server.store.interface import Append

pytestmark = pytest.mark.slow

LOGS = [f"room/{number}" for number in range(10)]


async def test_records_that_a_follower_lost_are_fetched_from_the_leader(tmp_path: Path) -> None:
    with running(tmp_path, 3) as servers:
        async with node(servers[0], tmp_path / "writer", "records", replicas=3) as store:
            for log in LOGS:
                await store.append(Append(log, 1, bytes(1000)))
        leader = (await jetstream(servers[0], "STREAM.INFO.KV_records"))["cluster"]["leader"]
        follower = next(server for server in servers if server.name != leader)
        follower.send(signal.SIGTERM)
        truncate(next(follower.directory.rglob("KV_records/msgs/1.blk")))
        follower.start()
        await asyncio.sleep(5)  # a restarted replica serves direct gets only after a few seconds
        for attempt in range(12):  # each read goes to a random replica
            async with node(follower, tmp_path / f"reader{attempt}", "records", replicas=3) as store:
                assert [log for log in LOGS if await store.last(log) is not None] == LOGS
