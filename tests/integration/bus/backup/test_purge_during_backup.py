"""A snapshot is a live copy, but a purge during a backup never leaves a job in the backup without its result."""

import asyncio
import os
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from nats.aio.msg import Msg
from nats.aio.subscription import Subscription

from tests.support.broker.external import valid_config
from tests.support.bus import run_bus
from tests.support.health_checks import is_healthy, wait_for_health
from tests.support.nats_server import nats_server
from tests.support.restore import restore_backdated
from unibus.server.broker.external.key_file import load_or_create_keys
from unibus.server.broker.snapshots import snapshot
from unibus.server.broker.system_connections import SystemConnections
from unibus.server.daemon.config.broker import parse_url

PADDING_MESSAGES = 24  # more than nats-server sends ahead of the acknowledgements
PURGE_SECONDS = 1.0  # nats-server abandons a snapshot after a longer pause


@pytest.fixture(params=["embedded", "external"])
async def options(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[dict[str, Any]]:
    if request.param == "embedded":
        yield {}
        return
    (tmp_path / "data").mkdir(mode=0o700)
    keys = load_or_create_keys(tmp_path / "data", os.urandom)
    async with nats_server(tmp_path / "operator", valid_config(tmp_path / "operator", keys)) as server:
        yield {"nats_url": parse_url(server.url, None)}


async def test_restored_room_has_the_job_only_with_its_result(
    options: dict[str, Any], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    receive_chunk = snapshot._receive_chunk  # noqa: SLF001
    purges: list[asyncio.Task[bool]] = []

    async def purge_after_first_chunk(conns: SystemConnections, chunks: Subscription) -> Msg:
        chunk = await receive_chunk(conns, chunks)
        if not purges:
            purges.append(asyncio.create_task(bus.node.broker.apply_retention(room.id, None, 1)))
            await asyncio.wait(purges, timeout=PURGE_SECONDS)
        return chunk

    async with run_bus(tmp_path / "data", users=["ada"], **options) as bus, bus.connect_as("ada") as ada:
        room = await ada.create_room("jobs")
        other_room = await ada.create_room("other")
        await room.send("job")
        for _ in range(PADDING_MESSAGES):
            await other_room.send(os.urandom(900_000))
        await room.send("result")
        await room.send("live")
        monkeypatch.setattr(snapshot, "_receive_chunk", purge_after_first_chunk)
        await ada.admin.backup(tmp_path / "backup")
        await purges[0]
        assert [message.text for message in await room.history()] == ["live"]

    summary = await restore_backdated(tmp_path / "backup", tmp_path / "restored")
    async with run_bus(tmp_path / "restored", process=True) as restored:
        await wait_for_health(restored.daemon, is_healthy)
        async with restored.connect_as("ada") as ada:
            texts = [message.text for message in await (await ada.room("jobs")).history()]
    assert texts in (["job", "result", "live"], ["live"])
    assert summary.messages == PADDING_MESSAGES + len(texts)
