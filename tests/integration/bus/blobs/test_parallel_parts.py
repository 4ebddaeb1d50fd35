"""Parallel upload of blob parts: fallback to sequential parts, and crashes between parts."""

import os
import struct
from pathlib import Path

import pytest

from tests.integration.bus.blobs.upload_proxy import UploadProxy, upload_proxy
from tests.support.bus import RunningBus
from tests.support.clients import BusEndpoint
from tests.support.daemon import Daemon
from unibus.client._blobs.source import PART_SIZE

SIZE = 6 * PART_SIZE


@pytest.fixture
async def daemon(node: RunningBus) -> Daemon:
    await node.launch()
    await node.bootstrap()
    return node.daemon


@pytest.fixture
def source(tmp_path: Path) -> Path:
    path = tmp_path / "source"
    path.write_bytes(os.urandom(SIZE))
    return path


def same_contents(first: Path, second: Path) -> bool:
    return first.read_bytes() == second.read_bytes()


async def store_and_fetch(proxy: UploadProxy, source: Path) -> Path:
    endpoint, target = BusEndpoint(proxy.url, source.parent), source.with_name("target")
    async with endpoint.connect_as("ada") as ada:
        room = await ada.create_room("ops")
        blob = (await room.put_blob(source, "x")).id
        assert [info.id for info in await room.blobs()] == [blob]
        await room.get_blob(blob, target)
    return target


async def test_client_falls_back_to_sequential_parts(daemon: Daemon, source: Path) -> None:
    async with upload_proxy(daemon.url, allow_parallel=False) as proxy:
        target = await store_and_fetch(proxy, source)
    assert same_contents(target, source)
    assert (proxy.max_in_flight, proxy.acked_offset > SIZE) == (1, True)
    assert 1 <= proxy.rejected <= 4  # the parts in flight in two attempts, before the fallback


async def test_acknowledged_parts_survive_a_crash(daemon: Daemon, node: RunningBus, source: Path) -> None:
    kills: list[tuple[int, int]] = []
    async with upload_proxy(daemon.url) as proxy:

        async def kill(in_flight: int) -> None:
            if in_flight and len(kills) < 2:
                acknowledged = proxy.acked_offset
                kills.append((acknowledged, in_flight))
                await node.daemon.kill()
                (progress,) = (daemon.data_dir / "blobs" / "uploads").glob("*/progress")
                _, received = struct.unpack(">QQ", progress.read_bytes())
                disk_states.append((received, (progress.parent / "data").stat().st_size))
                await node.launch()

        disk_states: list[tuple[int, int]] = []
        proxy.on_ack = kill
        target = await store_and_fetch(proxy, source)
    assert same_contents(target, source)
    assert len(kills) == 2
    for (acknowledged, _), (received, file_size) in zip(kills, disk_states, strict=True):
        assert acknowledged <= received <= file_size
