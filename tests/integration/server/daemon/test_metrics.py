"""The operational metrics of a single node."""

import time
from pathlib import Path

import aiohttp
import pytest

from tests.support.builders import user
from tests.support.bus import run_bus
from tests.support.internals import context_of
from unibus._errors import DataDamagedError
from unibus.model.subjects import room_messages
from unibus.server.daemon.node import Node
from unibus.server.data_dir import COMMITTED_BLOBS, DataDir


async def scrape(node: Node) -> dict[str, float]:
    url = f"http://127.0.0.1:{node.http_port}/metrics"
    async with aiohttp.ClientSession() as session, session.get(url) as response:
        samples = [line.rsplit(maxsplit=1) for line in (await response.text()).splitlines() if line[0] != "#"]
    return {name.removeprefix("unibus_"): float(value) for name, value in samples}


async def test_metrics_follow_the_node(tmp_path: Path) -> None:
    data_dir, started_at = tmp_path / "data", int(time.time())
    async with run_bus(data_dir) as endpoint:
        await endpoint.bootstrap()
        async with endpoint.connect_as("ada") as ada:
            room = await ada.create_room("ops")
            connection = await context_of(ada).connections.acquire(room.id)
            for frame in (b"frame", b"frame", bytes(2**20)):  # stored, deduplicated, too large
                await connection.request(room_messages(room.id, user("ada")), frame, timeout=30)
            metrics = await scrape(endpoint.node)
            assert (metrics["ingested_frames_total"], metrics["ingested_bytes_total"]) == (1, 5)
            assert metrics['rejected_frames_total{reason="too-large"}'] == 1
            assert [metrics[f'posture{{control="{name}"}}'] for name in ("enforce", "acl", "tls")] == [1, 1, 0]
            assert [metrics[name] for name in ("healthy", "quorum", "highly_available")] == [1, 1, 0]
            assert 0 < metrics['disk_free_bytes{directory="data"}'] < metrics['disk_size_bytes{directory="data"}']

            (tmp_path / "file").write_bytes(bytes(100_000))
            await room.put_blob(tmp_path / "file", "file")
            blob = max((data_dir / COMMITTED_BLOBS).rglob("*"), key=lambda path: path.stat().st_size)
            intact = blob.read_bytes()
            blob.write_bytes(intact[:50_000] + bytes(16) + intact[50_016:])
            with pytest.raises(DataDamagedError):
                await ada.admin.backup(tmp_path / "backup")
            metrics = await scrape(endpoint.node)
            assert (metrics["data_damaged"], metrics["last_backup_timestamp_seconds"]) == (1, 0)

            blob.write_bytes(intact)
            await ada.admin.backup(tmp_path / "backup")
            metrics = await scrape(endpoint.node)
            assert metrics["data_damaged"] == 0
    assert DataDir(data_dir).last_backup() == metrics["last_backup_timestamp_seconds"] >= started_at
