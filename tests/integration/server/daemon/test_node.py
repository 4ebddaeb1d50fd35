"""Node startup: cleanup after failure, data directory checks and background tasks."""

import asyncio
import os
import shutil
import socket
import time
from contextlib import nullcontext
from dataclasses import replace
from functools import partial
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from tests.support.builders import device, user
from tests.support.clients import BusEndpoint
from tests.support.node_options import node_options
from tests.support.polling import eventually
from tests.support.processes import nats_server_pids
from unibus._errors import StartupError
from unibus.crypto.encoding import b64u
from unibus.deploy.release import read_data_formats
from unibus.errors import UpgradeRequiredError
from unibus.server.backup.migration_source import export_bus
from unibus.server.daemon.node import open_node
from unibus.server.data_dir import BLOBS_DIR, MESSAGES_DIR, STORE_FILE, DataDir
from unibus.server.services.erasure import ErasureSweeper
from unibus.server.store.blobs.files import FileBlobStore
from unibus.server.store.blobs.interface import BlobKey as BlobPlace
from unibus.server.store.sqlite.engine import SqliteStore
from unibus.server.store.sqlite.schema import MIGRATIONS


async def test_failed_start_leaves_nothing_running(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as occupied:
        settings = replace(node_options(tmp_path / "data"), http_port=occupied.getsockname()[1])
        with pytest.raises(StartupError, match="--http-bind"):
            await open_node(settings).__aenter__()
    assert asyncio.all_tasks() == {asyncio.current_task()}
    assert nats_server_pids(tmp_path / "data") == []


@pytest.mark.parametrize("served", [False, True])
async def test_migration_is_undone_unless_the_node_served(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, served: bool
) -> None:
    settings, newer = node_options(tmp_path / "data"), (*MIGRATIONS, ("CREATE TABLE later (a INTEGER)",))
    with DataDir(settings.data_dir):
        await (await SqliteStore.open(settings.data_dir / STORE_FILE)).close()
        before = read_data_formats(settings.data_dir)
        await (await SqliteStore.open(settings.data_dir / STORE_FILE, migrations=newer)).close()
    if served:
        with monkeypatch.context() as patch:
            patch.setattr(SqliteStore, "open", partial(SqliteStore.open, migrations=newer))
            async with open_node(settings):
                pass
    assert (read_data_formats(settings.data_dir) != before) == served
    with pytest.raises(UpgradeRequiredError) if served else nullcontext():
        async with open_node(settings):
            pass


async def test_sweep_runs_after_clock_rollback(tmp_path: Path) -> None:
    settings = node_options(tmp_path / "data")
    with DataDir(settings.data_dir):
        pass
    store = await SqliteStore.open(settings.data_dir / STORE_FILE)
    await store.prune_claims(int(time.time()) + 7200)  # as a node does while its clock is ahead
    await store.close()
    blobs = await FileBlobStore.open(settings.data_dir / BLOBS_DIR)
    await blobs.begin_upload(BlobPlace("a" * 26, b64u(bytes(32)), "U"), 100)
    for path in (settings.data_dir / BLOBS_DIR).rglob("*"):
        os.utime(path, (0, 0))
    assert (await blobs.scan())[0] != []
    async with open_node(settings) as node, asyncio.timeout(10):
        while (await blobs.scan())[0]:  # noqa: ASYNC110 - no event to wait for
            await asyncio.sleep(0.01)
        assert "clock went back" in str((await node.health.report()).reasons)


@pytest.mark.parametrize("contents", [None, b""], ids=["gone", "empty"])
async def test_missing_store_prevents_startup(tmp_path: Path, contents: bytes | None) -> None:
    settings = node_options(tmp_path / "data")
    async with open_node(settings):
        pass
    (settings.data_dir / STORE_FILE).unlink()
    if contents is not None:
        (settings.data_dir / STORE_FILE).write_bytes(contents)
    with pytest.raises(StartupError, match="put it back, or move the directory away and restore a backup"):
        await open_node(settings).__aenter__()


async def test_missing_blob_disk_prevents_startup(tmp_path: Path) -> None:
    settings = node_options(tmp_path / "data")
    blobs, disk = settings.data_dir / BLOBS_DIR, tmp_path / "disk"
    async with open_node(settings):
        pass
    shutil.rmtree(blobs)
    async with open_node(settings) as node:  # no bus exists yet, so no blobs can be missing
        await BusEndpoint(f"http://127.0.0.1:{node.http_port}", settings.data_dir).bootstrap()
    blobs.rename(disk)
    blobs.symlink_to(disk)
    async with open_node(settings):
        pass
    disk.rename(tmp_path / "away")
    for mounted in (False, True):  # a dangling symlink, then an empty mount point
        if mounted:
            disk.mkdir()
        with pytest.raises(StartupError, match=f"the blobs of this bus are not in {blobs}: mount their disk"):
            await open_node(settings).__aenter__()
        with pytest.raises(StartupError, match="mount their disk"):
            await export_bus(settings.data_dir, tmp_path / "export", nats_server=None, clock=time.time, progress=print)
    assert list(disk.iterdir()) == []
    (disk / "committed").mkdir()
    async with open_node(settings):
        pass


async def test_missing_message_disk_prevents_startup(tmp_path: Path) -> None:
    settings = node_options(tmp_path / "data")
    messages = settings.data_dir / MESSAGES_DIR
    async with open_node(settings):
        pass
    messages.rename(tmp_path / "away")
    messages.mkdir()
    with pytest.raises(StartupError, match=f"the messages of this bus are not in {messages}: mount their disk"):
        await open_node(settings).__aenter__()
    assert list(messages.iterdir()) == []
    (messages / "jetstream").mkdir()
    async with open_node(settings):
        pass


def test_link_to_a_missing_data_directory(tmp_path: Path) -> None:
    (tmp_path / "data").symlink_to(tmp_path / "unmounted")
    with pytest.raises(StartupError, match="mount or restore the link's target"):
        DataDir(tmp_path / "data").__enter__()


async def test_user_key_is_rejected_as_operator(tmp_path: Path) -> None:
    settings = node_options(tmp_path / "data")
    async with open_node(settings) as node:
        await BusEndpoint(f"http://127.0.0.1:{node.http_port}", settings.data_dir).bootstrap()
    for key in (user("ada"), device("ada").nkey):
        with pytest.raises(StartupError, match=f"{key} is a user of this bus"):
            await open_node(replace(settings, nats_operators=(key,))).__aenter__()
    assert nats_server_pids(settings.data_dir) == []
    async with open_node(replace(settings, nats_operators=(user("nobody"),))) as node:
        assert (await node.health.report()).broker.operator is True


async def test_failed_maintenance_degrades_the_node_and_starts_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    sweep = AsyncMock(side_effect=[RuntimeError("injected"), True])
    monkeypatch.setattr(ErasureSweeper, "sweep", sweep)
    async with open_node(node_options(tmp_path / "data")) as node:
        await eventually(lambda: sweep.call_count == 2)
        health = await node.health.report()
        assert [(code, "frame erasure" in text) for text, code in health.reason_codes.items()] == [
            ("task-failed", True)
        ]
        assert (node.failed.done(), node.health.readiness_errors()) == (False, [])
        monkeypatch.setattr("unibus._util.tasks.FAILURE_WINDOW", 0)
        assert (await node.health.report()).status == "ok"


async def test_background_task_exit_fails_the_node(tmp_path: Path) -> None:
    async def fails() -> None:
        raise ValueError("task failed")

    async def exits() -> None: ...

    async def runs_forever(cancelled: asyncio.Event) -> None:
        try:
            await asyncio.Event().wait()
        finally:
            cancelled.set()

    for task, error in ((fails, ValueError), (exits, RuntimeError)):
        cancelled = asyncio.Event()
        async with open_node(node_options(tmp_path / task.__name__)) as node:
            node.tasks.spawn(runs_forever(cancelled), "staying")
            node.tasks.spawn(task(), "going", endless=True)
            with pytest.raises(error):
                await asyncio.wait_for(node.failed, 5)
            assert not cancelled.is_set()
        assert cancelled.is_set()
