"""Filling a three-node cluster from an export or a backup."""

import asyncio
import os
import shutil
from pathlib import Path

import pytest

from tests.support.bus import run_bus
from tests.support.cluster import Cluster, ClusterNode, open_cluster
from tests.support.migration import SourceBus, assert_migrated, export_for_import, populate_bus
from tests.support.polling import eventually
from unibus.client._http.health import fetch_health
from unibus.deploy.hosts.posture import NodeReport, find_availability_problem
from unibus.server.store.sqlite.snapshot import read_snapshot

pytestmark = pytest.mark.timeout(180)


async def create_source_bus(home: Path) -> SourceBus:
    """Create and populate a SQLite bus, then stop its daemon."""
    async with run_bus(home / "data") as endpoint:
        return await populate_bus(endpoint, home)


def read_replica(nodes: Cluster, name: str) -> dict[str, list[tuple[int, bytes, dict[str, bytes]]]]:
    """Read a node's replica of the records, excluding the nodes' own audit logs."""
    path = nodes[name].data_dir / "replica.sqlite3"
    copy = shutil.copytree(path.parent, nodes.base / f"copy-of-{name}", ignore=shutil.ignore_patterns("nats", "run"))
    with read_snapshot(copy / path.name, checked=True) as records:
        logs = [log for log, _, _ in records.heads() if not log.startswith("audit/n")]
        return {log: list(records.entries(log)) for log in logs}


async def test_migrate_to_three_nodes(tmp_path: Path) -> None:
    original = await create_source_bus(tmp_path)
    settings = await export_for_import(original.copy(tmp_path / "source"))
    async with open_cluster(tmp_path / "cluster") as nodes:
        for node in nodes.others("n1"):  # one is enough, but two must do no harm
            node.env |= settings
        await asyncio.gather(*(node.start() for node in nodes.nodes))
        reports = await nodes.wait_for(lambda health: health["status"] == "ok" and health["initialized"], timeout=90)
        assert all(health["store"]["replicas"] == 3 for health in reports.values())
        assert not any(nodes.token_path(node.name).exists() for node in nodes.nodes)
        for since, node in enumerate(nodes.nodes):
            await assert_migrated(
                original, node.url, tmp_path / f"members at {node.name}", nodes.ca, new_messages=since
            )
        await asyncio.gather(*(node.stop() for node in nodes.nodes))
        first, *others = [read_replica(nodes, node.name) for node in nodes.nodes]
        assert all(other == first for other in others)
        assert first.keys() >= {"directory", "migrations", f"audit/here@{original.bus[:8]}"}


def count_stored_bytes(node: ClusterNode) -> int:
    return sum(path.stat().st_size for path in node.data_dir.glob("nats/jetstream/CORE/streams/ROOMS/msgs/*.blk"))


@pytest.mark.slow
async def test_import_ends_when_every_node_serves_the_messages(tmp_path: Path) -> None:
    size = 80_000_000
    async with run_bus(tmp_path / "data") as endpoint:
        await endpoint.bootstrap()
        async with endpoint.connect_as("ada") as ada:
            room = await ada.create_room("large")
            for _ in range(100):
                await room.send(os.urandom(size // 100))
    settings = await export_for_import(tmp_path / "data")
    async with open_cluster(tmp_path / "cluster") as nodes:

        async def find_problem() -> str | None:
            reports = [NodeReport(node.url, await fetch_health(node.url, 5.0, nodes.tls)) for node in nodes.nodes]
            return find_availability_problem(reports)

        await nodes.start()
        importer = nodes["n1"]
        await importer.stop()
        importer.env |= settings
        await importer.start()
        await eventually(lambda: any(count_stored_bytes(node) >= size for node in nodes.nodes), timeout=90)
        problem = await find_problem()
        assert problem or all(count_stored_bytes(node) >= size for node in nodes.nodes)

        await eventually(lambda: "imported the bus" in importer.running.stderr, timeout=90)
        assert all(count_stored_bytes(node) >= size for node in nodes.nodes)
        assert await find_problem() is None
        assert not any("replica damaged" in node.running.stderr for node in nodes.nodes)


@pytest.mark.slow
async def test_restore_to_three_nodes(tmp_path: Path) -> None:
    backup = tmp_path / "bus.backup"
    async with run_bus(tmp_path / "data") as endpoint:
        original = await populate_bus(endpoint, tmp_path)
        async with endpoint.connect_as("ada") as ada:
            await ada.admin.backup(backup)
            lost = await (await ada.room("hall")).send("lost")
    async with open_cluster(tmp_path / "cluster") as nodes:
        await nodes.start()
        await nodes["n1"].stop()
        await (await nodes["n1"].spawn("--import", str(backup))).wait_ready()
        await nodes.wait_for(lambda health: "just restored" in str(health["reasons"]))
        await nodes.wait_healthy(90)
        await assert_migrated(original, nodes["n3"].url, tmp_path / "members", nodes.ca)
        async with nodes.connect_as("ada", "n1") as ada:
            (latest,) = await (await ada.room("hall")).history(1)
            assert latest.position > lost
            assert "restore" in {entry.action for entry in await ada.admin.audit_log()}
