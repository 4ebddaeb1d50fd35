"""Migrate a standalone node into another node's KV store, using the real command and daemons."""

import asyncio
import io
import shutil
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from tests.integration.e2e.backup.stalling_proxy import StallingProxy
from tests.support.archives import without_triggers
from tests.support.builders import identity
from tests.support.clients import BusEndpoint
from tests.support.daemon import Daemon, fork, run_until_exit
from tests.support.full_disk import full_disk
from tests.support.health_checks import get_health
from tests.support.migration import SourceBus, assert_migrated, migrate, populate_bus, start_migration
from tests.support.node_options import node_options
from tests.support.processes import wait_nats_server_exit
from unibus import connect
from unibus.client._admin.migration_api import open_target, parse_target_url
from unibus.client._http.health import fetch_health
from unibus.client.identities.bootstrap import create_bus
from unibus.errors import StorageUnavailableError
from unibus.server.backup.migration_source import open_source
from unibus.server.daemon.node import open_node

pytestmark = pytest.mark.slow

Start = Callable[..., Awaitable[Daemon]]


@pytest.fixture(scope="module")
def source_bus(tmp_path_factory: pytest.TempPathFactory) -> SourceBus:
    """A stopped bus that uses SQLite."""
    home = tmp_path_factory.mktemp("kept")

    async def populate() -> SourceBus:
        async with open_node(node_options(home / "data")) as node:
            return await populate_bus(BusEndpoint(f"http://127.0.0.1:{node.http_port}", home / "data"), home)

    return asyncio.run(populate())


@pytest.fixture
async def start_named_daemon(tmp_path: Path) -> AsyncIterator[Start]:
    """A factory for daemons in subdirectories of `tmp_path`, with `--store kv` by default."""
    async with AsyncExitStack() as stack:

        async def start_named_daemon(name: str, *flags: str, **env: str) -> Daemon:
            daemon = Daemon(await fork(tmp_path / name, *(flags or ("--store", "kv")), **env), tmp_path / name)

            async def close() -> None:
                if daemon.process.returncode is None:
                    await daemon.kill()
                await wait_nats_server_exit(daemon.data_dir)

            stack.push_async_callback(close)
            await daemon.wait_ready()
            return daemon

        yield start_named_daemon


@pytest.fixture
async def node(start_named_daemon: Start) -> Daemon:
    """An empty node with a KV store."""
    daemon = await start_named_daemon("node")
    await daemon.wait_for_log("this bus has no users yet")
    return daemon


def token_path(daemon: Daemon) -> Path:
    return daemon.data_dir / "bootstrap-token"


async def migration_stage(daemon: Daemon) -> str:
    async with open_target(parse_target_url(daemon.url, None), token_path(daemon).read_text().strip, None) as target:
        return (await target.fetch_status()).stage


def error_line(error: str) -> str:
    (line,) = error.splitlines()
    return line.removeprefix("unibus: ")


def contents(path: Path) -> dict[str, bytes]:
    return {str(file.relative_to(path)): file.read_bytes() for file in path.rglob("*") if file.is_file()}


async def test_members_resume_after_migration(source_bus: SourceBus, node: Daemon, tmp_path: Path) -> None:
    source = source_bus.copy(tmp_path / "source")
    before = contents(source / "blobs"), (source / "unibus.sqlite3").read_bytes()
    dry_run = await migrate(source, node.url, token_path(node), "--dry-run")
    (summary,) = dry_run.json
    assert (dry_run.status, summary["bus"], summary["blobs"], summary["messages"]) == (0, source_bus.bus, 1, 6)
    assert not (source / "migrated").exists()
    assert await migration_stage(node) == "none"
    result = await migrate(source, node.url, token_path(node))
    assert (result.status, result.err) == (0, "")
    assert result.json == [{**summary, "dry_run": False}]
    assert not token_path(node).exists()
    assert (contents(source / "blobs"), (source / "unibus.sqlite3").read_bytes()) == before
    assert not (source / "migrating").exists()
    await assert_migrated(source_bus, node.url, tmp_path / "members")
    rerun = await migrate(source, node.url, tmp_path / "no-token")
    assert (rerun.status, rerun.json) == (0, [{"bus": source_bus.bus, "to": node.url, "already_migrated": True}])
    status, stderr = await run_until_exit(source)
    assert status == 1
    assert f"was migrated to {node.url}" in stderr


async def test_target_filled_from_another_copy_is_rejected(source_bus: SourceBus, node: Daemon, tmp_path: Path) -> None:
    source, rehearsal = source_bus.copy(tmp_path / "source"), source_bus.copy(tmp_path / "rehearsal")
    async with (
        open_node(node_options(source)) as old_node,
        connect(f"http://127.0.0.1:{old_node.http_port}", identity("ada")) as ada,
    ):
        await ada.revoke_user("bob")
    interrupted = shutil.copytree(source, tmp_path / "interrupted")
    async with StallingProxy(node.http_port, *INTERRUPTIONS[0]) as proxy:
        command = await start_migration(interrupted, proxy.url, token_path(node))
        await proxy.reached.wait()
        command.kill()
        await command.communicate()
    marker = (interrupted / "migrated").read_bytes()
    assert (await migrate(rehearsal, node.url, token_path(node))).status == 0

    for data_dir, flags in ((source, ["--dry-run"]), (source, []), (interrupted, [])):
        result = await migrate(data_dir, node.url, tmp_path / "spent", *flags)
        assert (result.status, "from another copy" in result.err) == (1, True), result
    assert not (source / "migrated").exists()
    assert (interrupted / "migrated").read_bytes() == marker


async def test_standalone_kv_node_can_be_the_source(start_named_daemon: Start, node: Daemon, tmp_path: Path) -> None:
    """After a crash, records missing from the local replica are read from nats-server."""
    standalone = await start_named_daemon("alone")
    await standalone.wait_for_log("this bus has no users yet")
    source_bus = await populate_bus(BusEndpoint(standalone.url, standalone.data_dir), tmp_path)
    await standalone.kill()
    await wait_nats_server_exit(standalone.data_dir)
    assert (await migrate(standalone.data_dir, node.url, token_path(node), "--dry-run")).status == 0
    restarted = await start_named_daemon("alone")  # the dry run left no trace
    async with connect(restarted.url, identity("ada")) as ada:
        assert ada.id == source_bus.bus
    assert not (await fetch_health(restarted.url, 5.0)).reasons
    await restarted.kill()
    await wait_nats_server_exit(standalone.data_dir)
    source = source_bus.copy(tmp_path / "source")
    assert (await migrate(source, node.url, token_path(node))).status == 0
    await assert_migrated(source_bus, node.url, tmp_path / "members")
    status, stderr = await run_until_exit(source, "--store", "kv")
    assert (status, "was migrated to" in stderr) == (1, True)


INTERRUPTIONS = (
    ("POST /v1/migration/manifest", None),
    ("PUT /v1/migration/records", 2000),
    ("POST /v1/migration/records", None),
    ("PUT /v1/migration/rooms", 30_000),
    ("POST /v1/migration/messages", None),
    ("POST /v1/migration ", None),
)
"""Where to interrupt: after that many bytes of a request or, for None, just before its response."""


async def test_migration_resumes_after_the_command_is_killed(
    source_bus: SourceBus, node: Daemon, tmp_path: Path
) -> None:
    source = source_bus.copy(tmp_path / "source")
    for line, max_bytes in INTERRUPTIONS:
        async with StallingProxy(node.http_port, line, max_bytes) as proxy:
            command = await start_migration(source, proxy.url, token_path(node))
            await proxy.reached.wait()
            command.kill()
            await command.communicate()
    status, stderr = await run_until_exit(source)
    assert (status, "is being migrated to" in stderr) == (1, True)
    result = await migrate(source, node.url, tmp_path / "spent")
    assert (result.status, result.json[0]["already_migrated"]) == (0, True)  # the node completed the last request
    await assert_migrated(source_bus, node.url, tmp_path / "members")


@pytest.mark.parametrize(("line", "max_bytes"), [INTERRUPTIONS[2], ("POST /v1/migration ", 1000)])
async def test_migration_resumes_after_the_target_is_killed(
    source_bus: SourceBus, start_named_daemon: Start, node: Daemon, tmp_path: Path, line: str, max_bytes: int | None
) -> None:
    source = source_bus.copy(tmp_path / "source")
    async with StallingProxy(node.http_port, line, max_bytes) as proxy:
        command = await start_migration(source, proxy.url, token_path(node))
        await proxy.reached.wait()
        await node.kill()
    out, error = await command.communicate()
    assert (command.returncode, out) == (1, b"")
    assert "cannot reach" in error_line(error.decode())
    await wait_nats_server_exit(node.data_dir)
    restarted = await start_named_daemon("node")
    await restarted.wait_for_log("this bus has no users yet")
    with pytest.raises(StorageUnavailableError, match="migration to this cluster is in progress"):
        await create_bus(restarted.url, identity("eve"), token_path(restarted).read_text().strip(), "eve", timeout=1.0)
    assert "a migration to this cluster is in progress" in str((await get_health(restarted))["reasons"])
    assert (await migrate(source, restarted.url, token_path(restarted))).json[0]["resumed"]
    await assert_migrated(source_bus, restarted.url, tmp_path / "members")


async def test_invalid_migration_fails_with_one_line(source_bus: SourceBus, node: Daemon, tmp_path: Path) -> None:
    source = source_bus.copy(tmp_path / "source")
    wrong, empty = tmp_path / "wrong", tmp_path / "empty"
    wrong.write_text("wrong")
    empty.mkdir()

    async def migration_error(data_dir: Path, token_file: Path, url: str = node.url) -> str:
        result = await migrate(data_dir, url, token_file)
        assert (result.status, result.out) == (1, "")
        return error_line(result.err)

    assert "token is wrong" in await migration_error(source, wrong)
    assert "cannot read the bootstrap token" in await migration_error(source, tmp_path / "missing")
    assert "contains no bus" in await migration_error(empty, token_path(node))
    assert "unencrypted" in await migration_error(source, token_path(node), "http://192.0.2.1:8470")
    assert "--ca" in await migration_error(source, token_path(node), "https://192.0.2.1:8470")
    with without_triggers(source / "unibus.sqlite3") as db:
        db.execute("UPDATE entries SET value = CAST(replace(value, 'A', 'B') AS BLOB) WHERE position = 2")
    assert "is invalid" in await migration_error(source, token_path(node))
    assert not (source / "migrated").exists()
    assert await migration_stage(node) == "none"


async def test_full_source_disk_is_reported_and_changes_nothing(source_bus: SourceBus, tmp_path: Path) -> None:
    source = source_bus.copy(tmp_path / "source")
    before = contents(source)
    with (
        full_disk(),
        pytest.raises(StorageUnavailableError, match=r"cannot copy records and messages within .*/source: "),
    ):
        async with open_source(source, nats_server=None, clock=time.time) as opened_source:
            await opened_source.copy(lambda *_: None)
    assert contents(source).keys() - {"lock"} == before.keys() - {"lock"}


async def test_too_small_target_is_rejected_before_marking(
    source_bus: SourceBus, start_named_daemon: Start, tmp_path: Path
) -> None:
    source = source_bus.copy(tmp_path / "source")
    small = await start_named_daemon("small", "--store", "kv", "--nats-max-store", "64M")
    await small.wait_for_log("this bus has no users yet")
    async with (
        open_node(node_options(source)) as old_node,
        connect(f"http://127.0.0.1:{old_node.http_port}", identity("ada")) as ada,
    ):
        await (await ada.room("hall")).put_blob(io.BytesIO(bytes(30 * 2**20)), "large")
    for flags in (["--dry-run"], []):
        result = await migrate(source, small.url, token_path(small), *flags)
        assert (result.status, "has room for" in result.err, "--nats-max-store" in result.err) == (1, True, True), (
            result
        )
    assert not (source / "migrated").exists()
    assert await migration_stage(small) == "none"


async def test_running_source_is_rejected(start_named_daemon: Start, node: Daemon) -> None:
    daemon = await start_named_daemon("used", "--store", "sqlite")
    result = await migrate(daemon.data_dir, node.url, token_path(node))
    assert (result.status, "stop it" in error_line(result.err)) == (1, True)


async def test_target_with_another_bus_is_rejected(source_bus: SourceBus, node: Daemon, tmp_path: Path) -> None:
    source, token_file = source_bus.copy(tmp_path / "source"), tmp_path / "token"
    shutil.copy(token_path(node), token_file)
    await create_bus(node.url, identity("eve"), token_file.read_text().strip(), "eve")
    result = await migrate(source, node.url, token_file)
    assert (result.status, "already serves another bus" in error_line(result.err)) == (1, True)
    assert not (source / "migrated").exists()
    async with connect(node.url, identity("eve")) as eve:
        assert eve.id != source_bus.bus
