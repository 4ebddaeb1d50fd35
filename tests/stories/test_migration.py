"""`unibus migrate-to-kv` moves a stopped node to the key-value store: in place, or into a new cluster."""

from pathlib import Path

import pytest

from tests.stories.helpers import assert_notes_survived, create_admin, get_health, wait_healthy, write_notes
from tests.support.bus import run_bus
from tests.support.cli_devices import succeed
from tests.support.cluster import open_cluster
from tests.support.server import TIMEOUT


async def test_node_is_converted_in_place(tmp_path: Path) -> None:
    async with run_bus(tmp_path / "data", process=True) as bus:
        alice = create_admin(bus, tmp_path)
        write_notes(alice)

        await bus.stop()
        succeed(alice, "migrate-to-kv", "--from", str(bus.data_dir))
        await bus.start()
        wait_healthy(bus)

        assert_notes_survived(alice)
        _, health = get_health(bus)
        assert health["store"]["engine"] == "kv"


@pytest.mark.timeout(300)
async def test_bus_moves_into_a_cluster(tmp_path: Path) -> None:
    async with run_bus(tmp_path / "data", process=True) as bus:
        alice = create_admin(bus, tmp_path)
        write_notes(alice)
        await bus.stop()

    [export] = alice.run_json("migrate-to-kv", "--from", str(bus.data_dir), "--export", "bus.export")

    async with open_cluster(tmp_path / "cluster") as cluster:
        cluster["n1"].env["UNIBUS_IMPORT"] = str(alice.home / "bus.export")
        cluster["n1"].env["UNIBUS_IMPORT_SHA256"] = export["sha256"]
        for node in cluster.nodes:
            await node.spawn()
        await cluster.wait_for(lambda health: health["initialized"] and health["status"] == "ok", timeout=TIMEOUT)

        succeed(alice, "profile", "save", "--url", cluster["n2"].url, "--ca", str(cluster.ca))
        assert_notes_survived(alice)
