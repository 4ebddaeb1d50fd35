"""Node startup: cleanup after failure, data directory checks and background tasks."""

import asyncio
import os
import shutil
import socket
import time
from dataclasses import replace
from pathlib import Path

import pytest

from tests.support.builders import identity
from tests.support.node_options import options
from tests.support.people import Place
from tests.support.processes import nats_servers
from unibus.crypto.encoding import b64u
from unibus.errors import StartupError
from unibus.server.backup.migration_source import open_source
from unibus.server.daemon.node import open_node
from unibus.server.data_dir import BLOBS, STORE
from unibus.server.store.blobs.files import FileBlobs
from unibus.server.store.blobs.interface import Place as BlobPlace
from unibus.server.store.sqlite.engine import SqliteStore


async def test_a_port_that_is_taken_ends_all_that_had_begun(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        told = replace(options(tmp_path / "data"), http_port=taken.getsockname()[1])
        with pytest.raises(StartupError, match="--http-bind"):
            await open_node(told).__aenter__()
    assert asyncio.all_tasks() == {asyncio.current_task()}
    assert nats_servers(tmp_path / "data") == []


@pytest.mark.parametrize(("store", "sweeps"), [("kv", True), ("sqlite", False)])
async def test_only_a_node_on_kv_sweeps_parts_of_records(tmp_path: Path, store: str, sweeps: bool) -> None:
    async with open_node(replace(options(tmp_path / "data"), store=store)):
        names = {task.get_name() for task in asyncio.all_tasks()}
    assert "blob sweep" in names
    assert ("record part sweep" in names) is sweeps


async def test_a_node_whose_clock_was_set_back_sweeps_all_the_same(tmp_path: Path) -> None:
    told = options(tmp_path / "data")
    told.data_dir.mkdir(mode=0o700)
    store = await SqliteStore.open(told.data_dir / STORE)
    await store.forget_claims(int(time.time()) + 7200)  # as a node does while its clock is ahead
    await store.close()
    blobs = await FileBlobs.open(told.data_dir / BLOBS)
    await blobs.begin(BlobPlace("a" * 26, b64u(bytes(32)), "U"), 100)
    for path in (told.data_dir / BLOBS).rglob("*"):
        os.utime(path, (0, 0))
    assert (await blobs.survey())[0] != []
    async with open_node(told) as node, asyncio.timeout(10):
        while (await blobs.survey())[0]:  # noqa: ASYNC110 - no event to wait for
            await asyncio.sleep(0.01)
        assert "clock went back" in str((await node.health.report()).reasons)


@pytest.mark.parametrize("left", [None, b""], ids=["gone", "empty"])
async def test_a_node_whose_records_are_lost_begins_no_other_bus_on_what_is_there(
    tmp_path: Path, left: bytes | None
) -> None:
    told = options(tmp_path / "data")
    async with open_node(told):
        pass
    (told.data_dir / STORE).unlink()
    if left is not None:
        (told.data_dir / STORE).write_bytes(left)
    with pytest.raises(StartupError, match="put it back, or move the directory away and restore a backup"):
        await open_node(told).__aenter__()


async def test_a_node_whose_blobs_are_on_a_disk_that_is_not_there_does_not_begin_without_them(tmp_path: Path) -> None:
    told = options(tmp_path / "data")
    blobs, disk = told.data_dir / BLOBS, tmp_path / "disk"
    async with open_node(told):
        pass
    shutil.rmtree(blobs)
    async with open_node(told) as node:  # no bus exists yet, so no blobs can be missing
        await Place(f"http://127.0.0.1:{node.http_port}", told.data_dir).found()
    blobs.rename(disk)
    blobs.symlink_to(disk)
    async with open_node(told):
        pass
    disk.rename(tmp_path / "away")
    for mounted in (False, True):  # a dangling symlink, then an empty mount point
        if mounted:
            disk.mkdir()
        with pytest.raises(StartupError, match=f"the blobs of this bus are not in {blobs}: mount their disk"):
            await open_node(told).__aenter__()
        with pytest.raises(StartupError, match="mount their disk"):
            async with open_source(told.data_dir, nats_server=None, clock=time.time):
                pytest.fail("the migration would omit the blobs")
    assert list(disk.iterdir()) == []
    (disk / "held").mkdir()
    async with open_node(told):
        pass


async def test_a_users_key_is_no_operators(tmp_path: Path) -> None:
    told = options(tmp_path / "data")
    async with open_node(told) as node:
        await Place(f"http://127.0.0.1:{node.http_port}", told.data_dir).found()
    user = identity("ada").user
    with pytest.raises(StartupError, match=f"{user} is a user of this bus"):
        await open_node(replace(told, nats_operators=(user,))).__aenter__()
    assert nats_servers(told.data_dir) == []
    async with open_node(replace(told, nats_operators=(identity("nobody").user,))) as node:
        assert (await node.health.report()).broker.operator is True


async def test_what_a_node_owns_and_that_ends_by_itself_fails_it(tmp_path: Path) -> None:
    async def fails() -> None:
        raise ValueError("task failed")

    async def ends() -> None: ...

    async def stays(ended: asyncio.Event) -> None:
        try:
            await asyncio.Event().wait()
        finally:
            ended.set()

    for part, error in ((fails, ValueError), (ends, RuntimeError)):
        ended = asyncio.Event()
        async with open_node(options(tmp_path / part.__name__)) as node:
            node.tasks.spawn(stays(ended), "staying")
            node.tasks.spawn(part(), "going")
            with pytest.raises(error):
                await asyncio.wait_for(node.tasks.failed, 5)
            assert not ended.is_set()
        assert ended.is_set()
