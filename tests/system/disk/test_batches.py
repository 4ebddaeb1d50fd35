"""Messages that were written in batches survive every fault and every move of a node, once each and in order."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from copy import deepcopy
from pathlib import Path

import pytest

from tests.support.builders import identity
from tests.support.bus import RunningBus, run_bus
from tests.support.cluster import open_cluster
from tests.support.directories import find_files
from tests.support.health_checks import get_health, is_healthy, wait_for_health
from tests.support.load import ParallelSenders, count_batches
from tests.support.migration import export_for_import
from tests.support.polling import eventually
from tests.support.processes import kill_nats_server, trace_nats_server
from tests.support.restore import restore_backdated
from tests.system.disk.conftest import cut_power
from unibus import connect
from unibus.server.broker.stream.loss import MIN_SAVE_INTERVAL

pytestmark = [pytest.mark.timeout(300), pytest.mark.deadlines("long")]


@asynccontextmanager
async def run_loaded_bus(data_dir: Path) -> AsyncIterator[tuple[RunningBus, ParallelSenders]]:
    """Yield a node that is writing batches. Afterwards, check that it has every message and reports no loss."""
    senders = ParallelSenders()
    async with run_bus(data_dir, users=["ada"], process=True) as bus, bus.connect_as("ada") as ada:
        await senders.create_rooms(ada)
        async with senders.run(ada):
            await senders.wait_progress()
            await eventually(lambda: count_batches(data_dir))
            yield bus, senders
            await senders.wait_progress()
        await senders.assert_stored(ada)
        assert (await get_health(bus.daemon))["broker"]["data_loss"] is None
        await bus.stop()


async def test_kills_of_either_process(tmp_path: Path) -> None:
    async with run_loaded_bus(tmp_path / "data") as (bus, senders):
        kill_nats_server(bus.data_dir)
        await senders.wait_progress()
        await bus.kill()
        await bus.start()


async def test_power_cut_during_the_last_sync_of_a_batch(disk: Path, tmp_path: Path) -> None:
    async with run_loaded_bus(disk / "data") as (bus, _):
        (block,) = find_files(bus.data_dir, "ROOMS/msgs/*.blk")
        trace = tmp_path / "trace"
        delay = ("--trace=fsync,pwrite64", f"--trace-path={block}", "--inject=fsync:delay_enter=1500ms")

        def is_syncing_a_batch() -> bool:
            since_last_sync = trace.read_text().rpartition("DELAYED")[2]
            return since_last_sync.count("pwrite64(") > 1 and "fsync(" in since_last_sync

        async with trace_nats_server(bus.data_dir, trace, *delay):
            await eventually(is_syncing_a_batch)
            await asyncio.sleep(2 * MIN_SAVE_INTERVAL)  # the checkpoint that is saved now must not include the batch
            await bus.kill()
        cut_power(disk)
        await bus.start()


@pytest.mark.parametrize("call", ["mkdirat", "pwrite64"])
async def test_disk_that_is_full_for_a_while(tmp_path: Path, call: str) -> None:
    """The daemon's reserve would refuse frames before a real disk is full, so nats-server's calls are made to fail."""
    async with run_loaded_bus(tmp_path / "data") as (bus, _):
        trace = tmp_path / "trace"
        async with trace_nats_server(bus.data_dir, trace, f"--trace={call}", f"--inject={call}:error=ENOSPC:when=5+"):
            await eventually(lambda: "ENOSPC" in trace.read_text())


async def test_migration_backup_and_restore(tmp_path: Path) -> None:
    async with run_loaded_bus(tmp_path / "data") as (bus, senders):
        pass
    async with run_bus(bus.data_dir) as bus, bus.connect_as("ada") as ada:
        await ada.admin.backup(tmp_path / "backup")

    await restore_backdated(tmp_path / "backup", tmp_path / "restored")
    async with run_bus(tmp_path / "restored", process=True) as restored:
        await wait_for_health(restored.daemon, is_healthy)
        async with restored.connect_as("ada") as ada:
            await deepcopy(senders).extend_and_check(ada)

    environment = await export_for_import(bus.data_dir)
    async with open_cluster(tmp_path / "cluster") as cluster:
        cluster["n1"].env |= environment
        for node in cluster.nodes:
            await node.spawn()
        await cluster.wait_for(lambda health: health["initialized"] and health["status"] == "ok", timeout=100)
        async with connect(cluster["n2"].url, identity("ada"), ca=cluster.ca) as ada:
            await senders.extend_and_check(ada)
