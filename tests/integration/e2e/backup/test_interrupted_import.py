"""`unibus migrate-to-kv` resumes after a kill in the middle of the message import."""

import asyncio
import os
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import pytest

from tests.integration.e2e.backup.test_conversion import convert, healthy_node
from tests.support.broker.external import jetstream_config
from tests.support.cli import CliUser
from tests.support.clients import BusEndpoint
from tests.support.cluster import open_cluster
from tests.support.daemon import Daemon, fork
from tests.support.migration import TIMEOUT, SourceBus, assert_migrated, migrate, populate_bus, start_migration
from tests.support.nats_server import nats_server
from tests.support.node_options import node_options
from tests.support.processes import wait_nats_server_exit
from unibus.model.migration import MIGRATION_IN_PROGRESS
from unibus.server.daemon.config.broker import parse_url
from unibus.server.daemon.node import open_node

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]

MESSAGE_BYTES = 500_000
MESSAGE_COUNT = 80


@pytest.fixture(scope="module")
def source_bus(tmp_path_factory: pytest.TempPathFactory) -> SourceBus:
    """A stopped bus with 40 MB of messages. Its sequences have a late gap, which must not count as a loss."""
    home = tmp_path_factory.mktemp("source")

    async def populate() -> SourceBus:
        async with open_node(node_options(home / "data")) as node:
            endpoint = BusEndpoint(f"http://127.0.0.1:{node.http_port}", home / "data")
            source_bus = await populate_bus(endpoint, home)
            async with endpoint.connect_as("ada", source_bus.states / "ada") as ada:
                bulk, purged = await ada.create_room("bulk"), await ada.create_room("purged")
                for _ in range(MESSAGE_COUNT):
                    await bulk.send(os.urandom(MESSAGE_BYTES))
                await purged.send("gap")
                await bulk.send("last")
                assert await node.broker.messages.purge_room(purged.id) == 1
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
    source, target = source_bus.copy(tmp_path / "source"), tmp_path / "target"
    daemon = Daemon(await fork(target, "--store", "kv"), target)
    try:
        await daemon.wait_ready()
        await daemon.wait_for_log("this bus has no users yet")
        command = await start_migration(source, daemon.url, target / "bootstrap-token")
        await wait_import_started(target)
    finally:
        await daemon.kill()
    await command.communicate()
    await wait_nats_server_exit(target)
    assert_partly_imported(target)
    options = replace(node_options(target), store="kv", node_name="unibus")
    async with open_node(options) as node:
        async with asyncio.timeout(TIMEOUT):
            while not node.state.peers.joined:  # noqa: ASYNC110 - there is no event for this
                await asyncio.sleep(0.1)
        url = f"http://127.0.0.1:{node.http_port}"
        result = await migrate(source, url, target / "bootstrap-token")
        assert result.status == 0, result
        await assert_migrated(source_bus, url, tmp_path / "members")
        assert not (await node.health.report()).reasons


@pytest.mark.system
async def test_into_cluster(source_bus: SourceBus, tmp_path: Path) -> None:
    source = source_bus.copy(tmp_path / "source")
    async with open_cluster(tmp_path / "cluster") as nodes:
        await nodes.start()
        await nodes["n2"].running.wait_for_log("this bus has no users yet")
        url, token, options = nodes["n2"].url, nodes.token_path("n2"), ("--ca", str(nodes.ca))
        command = await start_migration(source, url, token, options=options)
        await wait_import_started(nodes.base)
        await asyncio.gather(*(node.kill() for node in nodes.nodes))
        await command.communicate()
        await asyncio.gather(*(wait_nats_server_exit(node.data_dir) for node in nodes.nodes))
        assert_partly_imported(nodes.base)
        await asyncio.gather(*(node.start() for node in nodes.nodes))
        await nodes.wait_for(lambda health: health["reasons"] == [MIGRATION_IN_PROGRESS])
        result = await migrate(source, url, token, options=options)
        assert result.status == 0, result
        await nodes.wait_for(lambda health: health["status"] == "ok" and health["initialized"])
        await assert_migrated(source_bus, url, tmp_path / "members", nodes.ca)
