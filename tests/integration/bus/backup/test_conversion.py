"""`unibus migrate-to-kv` within a data directory, to the embedded or an external nats-server."""

import asyncio
import secrets
import shutil
import sys
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from tests.support.broker.external import jetstream_config
from tests.support.builders import identity
from tests.support.cli import CliUser
from tests.support.cli_devices import on_terminal
from tests.support.clients import BusEndpoint
from tests.support.migration import TIMEOUT, SourceBus, assert_migrated, export_for_import, populate_bus
from tests.support.nats_server import nats_server
from tests.support.node_options import node_options
from tests.support.pki import LocalCA
from unibus._errors import StartupError
from unibus.client._http.api import ControlApi
from unibus.crypto import httpsig
from unibus.model.records import DIRECTORY
from unibus.server.backup.migration_marker import MigrationMarker, write_marker
from unibus.server.daemon.config.broker import parse_url
from unibus.server.daemon.config.options import Options
from unibus.server.daemon.node import open_node
from unibus.server.data_dir import DataDir


@asynccontextmanager
async def healthy_node(options: Options) -> AsyncIterator[str]:
    async with open_node(options) as node:
        deadline = time.monotonic() + TIMEOUT / 2
        while (reasons := (await node.health.report()).reasons) or (options.import_file and not node.state.initialized):
            assert time.monotonic() < deadline, reasons
            await asyncio.sleep(0.1)
        assert [peer.name for peer in node.state.peers.node_states()] in ([], [options.node_name])
        yield f"http://127.0.0.1:{node.http_port}"


@pytest.fixture(scope="module")
def source_bus(tmp_path_factory: pytest.TempPathFactory) -> SourceBus:
    home = tmp_path_factory.mktemp("source")

    async def populate() -> SourceBus:
        async with healthy_node(node_options(home / "data")) as url:
            return await populate_bus(BusEndpoint(url, home / "data"), home)

    return asyncio.run(populate())


@pytest.fixture
def operator(tmp_path: Path) -> CliUser:
    return CliUser(tmp_path)


@pytest.fixture
def options(source_bus: SourceBus, tmp_path: Path) -> Options:
    """The options of a stopped SQLite node in the operator's `local_files`."""
    return node_options(source_bus.copy(tmp_path / "local_files"))


async def convert(operator: CliUser, *flags: str) -> Any:
    (summary,) = await asyncio.to_thread(operator.run_json, "migrate-to-kv", *flags)
    return summary


async def kill_conversion(operator: CliUser, once_exists: Path, *flags: str) -> None:
    process = operator.start("migrate-to-kv", *flags)
    try:
        while not await asyncio.to_thread(once_exists.exists):
            assert process.poll() is None
            await asyncio.sleep(0.005)
    finally:
        process.kill()
        operator.finish(process)


async def assert_refuses_to_start(options: Options, reason: str) -> None:
    with pytest.raises(StartupError, match=reason):
        async with open_node(options):
            pass


async def get_status(url: str, headers: dict[str, str]) -> int:
    async with aiohttp.ClientSession() as session, session.get(url, headers=headers) as response:
        return response.status


async def test_in_place_serves_at_once_but_rejects_replays(
    source_bus: SourceBus, operator: CliUser, options: Options, tmp_path: Path
) -> None:
    key, sqlite_file = identity("ada").signing, options.data_dir / "unibus.sqlite3"
    async with healthy_node(options) as url:
        rooms, fast_clock, nonce = f"{url}/v1/rooms", int(time.time()) + 50, secrets.token_urlsafe(16)
        captured = httpsig.sign(key, "GET", rooms, b"", bus=source_bus.bus, created=fast_clock, nonce=nonce)
        assert await get_status(rooms, captured) == 200
        async with BusEndpoint(url, options.data_dir).connect_as("ada") as ada:
            audit_log = await ada.admin.audit_log()
    assert audit_log
    before = sqlite_file.read_bytes()

    summary = await convert(operator)
    assert (summary["bus"], summary["blobs"], summary["messages"]) == (source_bus.bus, 1, 6)
    async with healthy_node(replace(options, store="kv")):
        assert await get_status(rooms, captured) in {401, 503}
        api = ControlApi(url, key, time.time, timeout=10.0)  # a client that has no server nonce yet
        api.bus = source_bus.bus
        await api.open()
        try:
            assert (await api.get_records(DIRECTORY, 0)).records
        finally:
            await api.close()
        await assert_migrated(source_bus, url, tmp_path / "members")
        async with BusEndpoint(url, options.data_dir).connect_as("ada") as ada:
            await ada.create_room("after")
            continued = await ada.admin.audit_log()
    assert continued[: len(audit_log)] == audit_log
    assert "room.create" in {entry.action for entry in continued[len(audit_log) :]}
    assert sqlite_file.read_bytes() == before
    assert (await convert(operator))["already_migrated"]
    (options.data_dir / "replica.sqlite3").unlink()  # even now, the outdated SQLite file must not be served
    await assert_refuses_to_start(options, "was converted to a KV store: use --store kv")


def test_rejected_conversions_change_nothing(source_bus: SourceBus, operator: CliUser, options: Options) -> None:
    before = sorted(options.data_dir.iterdir())
    for flags, reason in (
        (["--nats-url", "nats://192.0.2.1:4222"], "--ca is required for 192.0.2.1"),
        (["--nats-url", "nats://127.0.0.1:1"], "unibus nats-config"),
        (["--from", "nowhere"], "nowhere contains no bus"),
    ):
        assert reason in operator.run_error("migrate-to-kv", *flags)
    assert "--export" in operator.run_error("migrate-to-kv", "--export=x", "--nats-url=nats://127.0.0.1:1", status=2)
    with DataDir(options.data_dir):
        assert "stop it" in operator.run_error("migrate-to-kv")
    assert sorted(options.data_dir.iterdir()) == before
    write_marker(options.data_dir, MigrationMarker(bus=source_bus.bus, to="/bus.export", at=0, done=True))
    assert "was exported to /bus.export" in operator.run_error("migrate-to-kv")


def with_limit(operator: CliUser, constant: str) -> CliUser:
    """Return the operator with a `unibus` command in which one of the size limits is 100 bytes."""
    program = (
        f"#!{sys.executable}\n"
        f"from unibus.model import store_limits; store_limits.{constant} = 100\n"
        "from unibus.cli.start import command; command()\n"
    )
    return CliUser(operator.home, program=operator.write("small-unibus", program, 0o700))


def test_export_above_the_cluster_limit_warns_and_asks(operator: CliUser, options: Options) -> None:
    export = ("migrate-to-kv", "--export", "bus.export")
    assert "warning" not in operator.run(*export, "--dry-run").err
    operator = with_limit(operator, "LARGE_CLUSTER_STORE_BYTES")
    before = sorted(options.data_dir.iterdir())

    unattended = operator.run(*export, "--dry-run")
    assert unattended.status == 0
    assert "a cluster should keep at most 100 bytes" in unattended.err
    assert "unibus room retention ROOM --age AGE" in unattended.err

    with on_terminal(operator, *export) as terminal:
        terminal.answer("Continue anyway?", "")
        assert terminal.finish() == 1
    assert "copying" not in terminal.screen
    assert sorted(options.data_dir.iterdir()) == before
    assert not (operator.home / "bus.export").exists()

    with on_terminal(operator, *export) as terminal:
        terminal.answer("Continue anyway?", "y")
        assert terminal.finish() == 0
    assert (operator.home / "bus.export").exists()


@pytest.mark.slow
@pytest.mark.usefixtures("options")
def test_conversion_above_the_limit_warns_and_continues_without_a_terminal(operator: CliUser) -> None:
    result = with_limit(operator, "LARGE_INDEXED_STORE_BYTES").run("migrate-to-kv")
    assert "a single node should keep at most 100 bytes" in result.err
    assert (result.status, result.out.startswith("migrated bus")) == (0, True)


@pytest.mark.slow
@pytest.mark.timeout(300)
async def test_interrupted_conversion_then_migration_to_another_node(
    source_bus: SourceBus, operator: CliUser, options: Options, tmp_path: Path
) -> None:
    assert (await convert(operator, "--dry-run"))["dry_run"]
    await kill_conversion(operator, options.data_dir / "migrating/store.sqlite3")
    async with healthy_node(options) as url:
        await assert_migrated(source_bus, url, tmp_path / "on sqlite")
    assert (await convert(operator))["messages"] == 7
    async with healthy_node(replace(options, store="kv")) as url:
        await assert_migrated(source_bus, url, tmp_path / "on kv", new_messages=1)
    path, sha256 = (await export_for_import(options.data_dir)).values()
    target = replace(node_options(tmp_path / "target"), store="kv", import_file=Path(path), import_sha256=sha256)
    async with healthy_node(target) as url:
        await assert_migrated(source_bus, url, tmp_path / "moved", new_messages=2)


@pytest.mark.slow
@pytest.mark.timeout(300)
async def test_interrupted_conversion_to_external_server(
    source_bus: SourceBus, operator: CliUser, options: Options, tmp_path: Path
) -> None:
    authority, home = LocalCA(tmp_path / "pki"), tmp_path / "server"
    chain, key = authority.server()
    tls = f'tls {{ cert_file: "{chain}", key_file: "{key}", handshake_first: "500ms" }}'
    config = await asyncio.to_thread(operator.run_ok, "nats-config")
    outdated = shutil.copytree(options.data_dir, tmp_path / "outdated")
    async with nats_server(home, f"{jetstream_config(home)}\n{tls}\n{config}") as server:
        nats_url = f"tls://127.0.0.1:{server.port}"
        flags = ("--nats-url", nats_url, "--ca", str(authority.ca))
        await kill_conversion(operator, options.data_dir / "migrating/copy.sqlite3", *flags)
        await assert_refuses_to_start(options, "run `unibus migrate-to-kv` again")
        assert (await convert(operator, *flags))["bus"] == source_bus.bus
        error = await asyncio.to_thread(operator.run_error, "migrate-to-kv", "--from", str(outdated), *flags)
        assert "already has a bus" in error
        await assert_refuses_to_start(replace(options, store="kv"), f"--nats-url {nats_url}")
        async with healthy_node(replace(options, store="kv", nats_url=parse_url(nats_url, authority.ca))) as url:
            await assert_migrated(source_bus, url, tmp_path / "members", authority.ca)


async def test_too_small_external_server_is_rejected(operator: CliUser, options: Options, tmp_path: Path) -> None:
    config, home = await asyncio.to_thread(operator.run_ok, "nats-config"), tmp_path / "server"
    jetstream = f'jetstream {{ store_dir: "{home}/js", sync_interval: always, max_file_store: 6MB }}'
    async with nats_server(home, f"{jetstream}\n{config}") as server:
        error = await asyncio.to_thread(operator.run_error, "migrate-to-kv", "--nats-url", server.url)
    assert "raise its max_file_store" in error
    assert not (options.data_dir / "migrated").exists()


@pytest.mark.slow
@pytest.mark.usefixtures("options")
async def test_external_server_has_its_own_limit(operator: CliUser, tmp_path: Path) -> None:
    config, home = await asyncio.to_thread(operator.run_ok, "nats-config"), tmp_path / "server"
    operator = with_limit(operator, "LARGE_STORE_BYTES")
    async with nats_server(home, f"{jetstream_config(home)}\n{config}") as server:
        result = await asyncio.to_thread(operator.run, "migrate-to-kv", "--nats-url", server.url)
    assert "an external nats-server should keep at most 100 bytes" in result.err
    assert result.status == 0


@pytest.mark.slow
async def test_messages_already_in_the_external_server_stay(operator: CliUser, tmp_path: Path) -> None:
    config, home = await asyncio.to_thread(operator.run_ok, "nats-config"), tmp_path / "server"
    async with nats_server(home, f"{jetstream_config(home)}\n{config}") as server:
        options = replace(node_options(tmp_path / "local_files"), nats_url=parse_url(server.url, None))
        async with healthy_node(options) as url:
            source_bus = await populate_bus(BusEndpoint(url, options.data_dir), tmp_path)
        async with nats_server(tmp_path / "wrong", f"{jetstream_config(tmp_path / 'wrong')}\n{config}") as wrong:
            error = await asyncio.to_thread(operator.run_error, "migrate-to-kv", "--nats-url", wrong.url)
        assert "end at sequence 0, but this bus has reached" in error
        assert (await convert(operator, "--nats-url", server.url))["messages"] == 6
        async with healthy_node(replace(options, store="kv")) as url:
            await assert_migrated(source_bus, url, tmp_path / "members")
