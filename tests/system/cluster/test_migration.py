"""Migrating a standalone bus into a three-node cluster."""

import asyncio
import shutil
from pathlib import Path

import pytest

from tests.support.clients import BusEndpoint
from tests.support.cluster import Cluster, open_cluster
from tests.support.migration import SourceBus, assert_migrated, migrate, populate_bus
from tests.support.node_options import node_options
from unibus.server.daemon.node import open_node
from unibus.server.store.sqlite.snapshot import read_snapshot

pytestmark = pytest.mark.slow


async def create_source_bus(home: Path) -> SourceBus:
    """Create and populate a SQLite bus, then stop its daemon."""
    async with open_node(node_options(home / "data")) as node:
        return await populate_bus(BusEndpoint(f"http://127.0.0.1:{node.http_port}", home / "data"), home)


def read_replica(nodes: Cluster, name: str) -> dict[str, list[tuple[int, bytes, dict[str, bytes]]]]:
    """Read a node's replica of the records, excluding the nodes' own audit logs."""
    path = nodes[name].data_dir / "replica.sqlite3"
    copy = shutil.copytree(path.parent, nodes.base / f"copy-of-{name}", ignore=shutil.ignore_patterns("nats", "run"))
    with read_snapshot(copy / path.name, checked=True) as records:
        logs = [log for log, _, _ in records.heads() if not log.startswith("audit/n")]
        return {log: list(records.entries(log)) for log in logs}


async def test_migrate_to_three_nodes(tmp_path: Path) -> None:
    original = await create_source_bus(tmp_path)
    async with open_cluster(tmp_path / "cluster") as nodes:
        await nodes.start()
        await asyncio.gather(*(node.running.wait_for_log("this bus has no users yet") for node in nodes.nodes))
        source = original.copy(tmp_path / "source")
        used_token = nodes.token_path("n2").read_text()
        result = await migrate(source, nodes["n2"].url, nodes.token_path("n2"), options=("--ca", str(nodes.ca)))
        assert (result.status, result.err) == (0, "")
        assert result.json[0]["blobs"] == 1
        reports = await nodes.wait_for(lambda health: health["status"] == "ok" and health["initialized"])
        assert all(health["store"]["replicas"] == 3 for health in reports.values())
        assert not any(nodes.token_path(node.name).exists() for node in nodes.nodes)
        (tmp_path / "spent").write_text(used_token)
        for since, node in enumerate(nodes.nodes):
            await assert_migrated(
                original, node.url, tmp_path / f"members at {node.name}", nodes.ca, new_messages=since
            )
            repeat = await migrate(source, node.url, tmp_path / "spent", options=("--ca", str(nodes.ca)))
            assert repeat.json == [{"bus": original.bus, "to": node.url, "already_migrated": True}]
        await asyncio.gather(*(node.stop() for node in nodes.nodes))
        first, *others = [read_replica(nodes, node.name) for node in nodes.nodes]
        assert all(other == first for other in others)
        assert first.keys() >= {"directory", "migrations", f"audit/here@{original.bus[:8]}"}
