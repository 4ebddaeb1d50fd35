"""A node that catches up gets every record, even when a damaged replica serves its reads."""

import asyncio
import signal
from pathlib import Path

import pytest

from tests.support.disk_damage import truncate
from tests.support.store.kv_servers import jetstream, open_kv_store, run_servers
from unibus.server.store.interface import Append

pytestmark = pytest.mark.slow

LOGS = [f"room/{number}" for number in range(10)]


async def test_missing_records_are_fetched_from_leader(tmp_path: Path) -> None:
    with run_servers(tmp_path, 3) as servers:
        async with open_kv_store(servers[0], tmp_path / "writer", "records", replicas=3) as store:
            for log in LOGS:
                await store.append(Append(log, 1, bytes(1000)))
        leader = (await jetstream(servers[0], "STREAM.INFO.KV_records"))["cluster"]["leader"]
        follower = next(server for server in servers if server.name != leader)
        follower.send_signal(signal.SIGTERM)
        truncate(next(follower.directory.rglob("KV_records/msgs/1.blk")))
        follower.start()
        await asyncio.sleep(5)  # a restarted replica serves direct gets only after a few seconds
        for attempt in range(12):  # each read goes to a random replica
            async with open_kv_store(follower, tmp_path / f"reader{attempt}", "records", replicas=3) as store:
                assert [log for log in LOGS if await store.last(log) is not None] == LOGS
