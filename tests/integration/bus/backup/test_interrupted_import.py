"""An import resumes after a kill in the middle of the messages."""

import asyncio
import os
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import pytest

from tests.integration.bus.backup.test_conversion import convert, healthy_node
from tests.support.broker.external import jetstream_config
from tests.support.bus import run_bus
from tests.support.cli import CliUser
from tests.support.cluster import open_cluster
from tests.support.daemon import Daemon, fork
from tests.support.health_checks import is_healthy, wait_for_health
from tests.support.migration import TIMEOUT, SourceBus, assert_migrated, export_for_import, populate_bus
from tests.support.nats_server import nats_server
from tests.support.node_options import node_options
from tests.support.processes import wait_nats_server_exit
from unibus.server.daemon.config.broker import parse_url
from unibus.server.services.state.state_cache import MIGRATION_IN_PROGRESS

pytestmark = pytest.mark.timeout(300)

MESSAGE_BYTES = 500_000
MESSAGE_COUNT = 80


@pytest.fixture(scope="module")
def source_bus(tmp_path_factory: pytest.TempPathFactory) -> SourceBus:
    """A stopped bus with 40 MB of messages. Its sequences have a late gap, which must not count as a loss."""
    home = tmp_path_factory.mktemp("source")

    async def populate() -> SourceBus:
        async with run_bus(home / "data") as endpoint:
            source_bus = await populate_bus(endpoint, home)
            async with endpoint.connect_as("ada", source_bus.states / "ada") as ada:
                bulk, purged = await ada.create_room("bulk"), await ada.create_room("purged")
                for _ in range(MESSAGE_COUNT):
                    await bulk.send(os.urandom(MESSAGE_BYTES))
                await purged.send("gap")
                await bulk.send("last")
                assert await endpoint.node.broker.messages.purge_room(purged.id) == 1
            return source_bus

    return asyncio.run(populate())


def stored_bytes(home: Path) -> int:
    with suppress(FileNotFoundError):  # the import replaces the stream
        return sum(file.stat().st_size for file in home.glob("**/streams/ROOMS/msgs/*.blk"))
    return 0


async def wait_import_started(home: Path) -> None:
    async with asyncio.timeout(TIMEOUT):
        while stored_bytes(home) < 4 * MESSAGE_BYTES:  # noqa: ASYNC110 - watches another process's files
            await asyncio.sleep(0.002)


def assert_partly_imported(home: Path) -> None:
    assert 0 < stored_bytes(home) < MESSAGE_COUNT * MESSAGE_BYTES


@pytest.mark.slow
@pytest.mark.parametrize("victim", ["command", "server"])
async def test_into_external_server(source_bus: SourceBus, tmp_path: Path, victim: str) -> None:
    operator, home = CliUser(tmp_path), tmp_path / "server"
    options = node_options(source_bus.copy(tmp_path / "local_files"))
    config = await asyncio.to_thread(operator.run_ok, "nats-config")
    async with nats_server(home, f"{jetstream_config(home)}\n{config}") as server:
        command = operator.start("migrate-to-kv", "--nats-url", server.url)
        try:
            await wait_import_started(home)
            if victim == "server":
                await server.kill()
                await server.start()
        finally:
            command.kill()
            operator.finish(command)
        assert_partly_imported(home)
        assert (await convert(operator, "--nats-url", server.url))["resumed"]
        async with healthy_node(replace(options, store="kv", nats_url=parse_url(server.url, None))) as url:
            await assert_migrated(source_bus, url, tmp_path / "members")


async def test_into_node(source_bus: SourceBus, tmp_path: Path) -> None:
    settings, target = await export_for_import(source_bus.copy(tmp_path / "source")), tmp_path / "target"
    daemon = Daemon(await fork(target, "--store", "kv", **settings), target)
    try:
        await wait_import_started(target)
    finally:
        await daemon.kill()
    await wait_nats_server_exit(target)
    assert_partly_imported(target)
    daemon = Daemon(await fork(target, "--store", "kv", **settings), target)
    try:
        await daemon.wait_ready()
        await daemon.wait_for_log("imported the bus")
        await assert_migrated(source_bus, daemon.url, tmp_path / "members")
        await wait_for_health(daemon, is_healthy)
    finally:
        await daemon.kill()


@pytest.mark.slow
async def test_into_cluster(source_bus: SourceBus, tmp_path: Path) -> None:
    settings = await export_for_import(source_bus.copy(tmp_path / "source"))
    async with open_cluster(tmp_path / "cluster") as nodes:
        nodes["n2"].env |= settings
        await asyncio.gather(*(node.start() for node in nodes.nodes))
        await wait_import_started(nodes.base)
        await asyncio.gather(*(node.kill() for node in nodes.nodes))
        assert_partly_imported(nodes.base)
        others = nodes.others("n2")
        await asyncio.gather(*(node.start() for node in others))
        await nodes.wait_for(lambda health: MIGRATION_IN_PROGRESS in health["reasons"], others)
        await nodes["n2"].start()
        await nodes.wait_for(lambda health: health["status"] == "ok" and health["initialized"], timeout=2 * TIMEOUT)
        await assert_migrated(source_bus, nodes["n2"].url, tmp_path / "members", nodes.ca)
