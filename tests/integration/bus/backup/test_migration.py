"""Export a standalone node and import it into another node's KV store, using the real command and daemons."""

import asyncio
import hashlib
import io
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from tests.support.archives import without_triggers
from tests.support.builders import identity
from tests.support.bus import run_bus
from tests.support.cli import CliUser
from tests.support.clients import BusEndpoint
from tests.support.daemon import Daemon, fork, run_until_exit
from tests.support.full_disk import full_disk
from tests.support.health_checks import get_health, is_healthy, wait_for_health
from tests.support.migration import (
    TIMEOUT,
    SourceBus,
    assert_migrated,
    export,
    export_for_import,
    populate_bus,
    start_export,
)
from tests.support.processes import wait_nats_server_exit
from unibus import connect
from unibus._errors import StorageUnavailableError
from unibus.client._http.health import fetch_health
from unibus.client.setup.bootstrap import create_bus
from unibus.server.backup.migration_source import export_bus

pytestmark = pytest.mark.timeout(180)

Start = Callable[..., Awaitable[Daemon]]
NOTHING_TO_IMPORT = "the bus exists, so --import can be removed"


@pytest.fixture(scope="module")
def source_bus(tmp_path_factory: pytest.TempPathFactory) -> SourceBus:
    """A stopped bus that uses SQLite."""
    home = tmp_path_factory.mktemp("kept")

    async def populate() -> SourceBus:
        async with run_bus(home / "data") as endpoint:
            return await populate_bus(endpoint, home)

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


async def kill(daemon: Daemon) -> None:
    await daemon.kill()
    await wait_nats_server_exit(daemon.data_dir)


async def wait_imported(daemon: Daemon) -> None:
    await daemon.wait_for_log("imported the bus")
    await wait_for_health(daemon, lambda health: is_healthy(health) and health["initialized"])


async def startup_error(daemon: Daemon) -> str:
    assert await daemon.wait() == 1
    assert "Traceback" not in daemon.stderr
    return daemon.stderr.splitlines()[-1]


def contents(path: Path) -> dict[str, bytes]:
    return {str(file.relative_to(path)): file.read_bytes() for file in path.rglob("*") if file.is_file()}


async def test_members_resume_and_restarts_change_nothing(
    source_bus: SourceBus, start_named_daemon: Start, tmp_path: Path
) -> None:
    source, path = source_bus.copy(tmp_path / "source"), tmp_path / "source.export"
    before = contents(source / "blobs"), (source / "unibus.sqlite3").read_bytes()
    (summary,) = (await export(source, path, "--dry-run")).json
    assert (summary["bus"], summary["blobs"], summary["messages"]) == (source_bus.bus, 1, 6)
    assert ((source / "migrated").exists(), path.exists()) == (False, False)
    settings = await export_for_import(source)
    assert settings["UNIBUS_IMPORT_SHA256"] == hashlib.sha256(path.read_bytes()).hexdigest()
    assert path.stat().st_mode & 0o777 == 0o600
    assert (contents(source / "blobs"), (source / "unibus.sqlite3").read_bytes()) == before
    status, stderr = await run_until_exit(source)
    assert (status, f"was exported to {path}" in stderr) == (78, True)

    node = await start_named_daemon("node", **settings)
    await wait_imported(node)
    assert not (node.data_dir / "bootstrap-token").exists()
    await assert_migrated(source_bus, node.url, tmp_path / "members")
    for restart in (1, 2):  # with the file, and without it
        await kill(node)
        node = await start_named_daemon("node", **settings)
        await node.wait_for_log(NOTHING_TO_IMPORT)
        await assert_migrated(source_bus, node.url, tmp_path / f"members {restart}", new_messages=restart)
        assert not (node.data_dir / "migrating").exists()
        path.unlink(missing_ok=True)


@pytest.mark.slow
async def test_target_filled_from_another_copy_is_rejected(
    source_bus: SourceBus, start_named_daemon: Start, tmp_path: Path
) -> None:
    source, rehearsal = source_bus.copy(tmp_path / "source"), source_bus.copy(tmp_path / "rehearsal")
    async with run_bus(source) as old_node, old_node.connect_as("ada") as ada:
        await ada.admin.revoke_user("bob")
    node = await start_named_daemon("node", **await export_for_import(rehearsal))
    await wait_imported(node)
    await kill(node)
    assert "from another copy" in await startup_error(
        await start_named_daemon("node", **await export_for_import(source))
    )


@pytest.mark.slow
async def test_verify_recognizes_an_export(source_bus: SourceBus, tmp_path: Path) -> None:
    settings = await export_for_import(source_bus.copy(tmp_path / "source"))
    result = await asyncio.to_thread(CliUser(tmp_path / "home").run, "verify", settings["UNIBUS_IMPORT"])
    assert (result.status, "damaged" in result.out + result.err) == (3, False)
    assert "is an export" in result.err
    assert settings["UNIBUS_IMPORT_SHA256"] in result.err


@pytest.mark.slow
async def test_standalone_kv_node_can_be_the_source(start_named_daemon: Start, tmp_path: Path) -> None:
    """After a crash, records missing from the local replica are read from nats-server."""
    standalone = await start_named_daemon("alone")
    await standalone.wait_for_log("this bus has no users yet")
    source_bus = await populate_bus(BusEndpoint(standalone.url, standalone.data_dir), tmp_path)
    await kill(standalone)
    assert (await export(standalone.data_dir, tmp_path / "unused", "--dry-run")).status == 0
    restarted = await start_named_daemon("alone")  # the dry run left no trace
    async with connect(restarted.url, identity("ada")) as ada:
        assert ada.id == source_bus.bus
    assert not (await fetch_health(restarted.url, 5.0)).reasons
    await kill(restarted)
    node = await start_named_daemon("node", **await export_for_import(standalone.data_dir))
    await wait_imported(node)
    await assert_migrated(source_bus, node.url, tmp_path / "members")
    status, stderr = await run_until_exit(standalone.data_dir, "--store", "kv")
    assert (status, "was exported to" in stderr) == (78, True)


async def test_killed_export_and_import_can_be_repeated(
    source_bus: SourceBus, start_named_daemon: Start, tmp_path: Path
) -> None:
    source, path = source_bus.copy(tmp_path / "source"), tmp_path / "source.export"
    for once_exists in (source / "migrating/store.sqlite3", source / "migrated", path):
        command = await start_export(source, path)
        async with asyncio.timeout(TIMEOUT):
            while not once_exists.exists():  # noqa: ASYNC110 - watches another process's files
                await asyncio.sleep(0.002)
        command.kill()
        await command.communicate()
        assert (source / "migrated").exists() or not path.exists()
    settings = await export_for_import(source)

    async def kill_at(stage: str) -> None:
        node = await start_named_daemon("node", **settings)
        async with asyncio.timeout(TIMEOUT):
            while f'"{stage}"' not in node.stderr:  # noqa: ASYNC110 - watches another process's log
                await asyncio.sleep(0.001)
        await kill(node)

    await kill_at("restoring messages")
    node = await start_named_daemon("node")
    await node.wait_for_log("this bus has no users yet")
    token = (node.data_dir / "bootstrap-token").read_text().strip()
    with pytest.raises(StorageUnavailableError, match="migration to this cluster is in progress"):
        await create_bus(node.url, identity("eve"), token, "eve", timeout=1.0)
    assert "migration to this cluster is in progress" in str((await get_health(node))["reasons"])
    await kill(node)
    await kill_at("copying records")
    node = await start_named_daemon("node", **settings)
    await wait_for_health(node, lambda health: is_healthy(health) and health["initialized"])
    await assert_migrated(source_bus, node.url, tmp_path / "members")


@pytest.mark.slow
async def test_failed_export_changes_nothing(source_bus: SourceBus, start_named_daemon: Start, tmp_path: Path) -> None:
    source, path = source_bus.copy(tmp_path / "source"), tmp_path / "bus.export"

    async def export_error(data_dir: Path, path: Path = path) -> str:
        result = await export(data_dir, path)
        assert (result.status, result.out) == (1, "")
        (line,) = result.err.splitlines()
        return line

    assert "stop it" in await export_error((await start_named_daemon("used", "--store", "sqlite")).data_dir)
    assert "already exists" in await export_error(source, source / "unibus.sqlite3")
    assert "cannot write" in await export_error(source, tmp_path / "missing/bus.export")
    blob = max((source / "blobs/committed").glob("*/*/*"), key=lambda file: file.stat().st_size)
    blob.write_bytes(blob.read_bytes()[::-1])
    assert "is damaged" in await export_error(source)
    with without_triggers(source / "unibus.sqlite3") as db:
        db.execute("UPDATE entries SET value = CAST(replace(value, 'A', 'B') AS BLOB) WHERE position = 2")
    assert "is invalid" in await export_error(source)
    assert not (source / "migrated").exists()
    assert not [name for name in contents(tmp_path) if "bus.export" in name]


async def test_full_source_disk_is_reported_and_changes_nothing(source_bus: SourceBus, tmp_path: Path) -> None:
    source = source_bus.copy(tmp_path / "source")
    before = contents(source)
    with (
        full_disk(),
        pytest.raises(StorageUnavailableError, match=r"cannot copy records and messages within .*/source: "),
    ):
        await export_bus(source, tmp_path / "bus.export", nats_server=None, clock=time.time, progress=lambda *_: None)
    assert contents(source).keys() - {"lock"} == before.keys() - {"lock"}


@pytest.mark.slow
async def test_rejected_import_leaves_the_target_usable(
    source_bus: SourceBus, start_named_daemon: Start, tmp_path: Path
) -> None:
    source = source_bus.copy(tmp_path / "source")
    async with run_bus(source) as old_node, old_node.connect_as("ada") as ada:
        await (await ada.room("hall")).put_blob(io.BytesIO(bytes(30 * 2**20)), "large")
    settings = await export_for_import(source)
    status, stderr = await run_until_exit(tmp_path / "sqlite", **settings)
    assert (status, "--import requires --store kv" in stderr) == (78, True)
    error = await startup_error(await start_named_daemon("node", UNIBUS_IMPORT=str(tmp_path / "missing")))
    assert f"cannot import {tmp_path / 'missing'}" in error
    error = await startup_error(await start_named_daemon("node", UNIBUS_NATS_MAX_STORE="64M", **settings))
    assert ("has room for" in error, "--nats-max-store" in error) == (True, True)

    node = await start_named_daemon("node")
    await node.wait_for_log("this bus has no users yet")
    await create_bus(node.url, identity("eve"), (node.data_dir / "bootstrap-token").read_text().strip(), "eve")
    await kill(node)
    assert "already has a bus" in await startup_error(await start_named_daemon("node", **settings))
