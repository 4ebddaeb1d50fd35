"""A member who fills a cluster's disks can still be revoked."""

import asyncio
import contextlib
import io
import os
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.support.cluster import Cluster, open_cluster
from unibus import Room
from unibus._util.tasks import cancel_tasks
from unibus.errors import QuotaExceededError, StorageUnavailableError, UnibusError, UnknownUserError
from unibus.server.broker.stream.reserve import STORAGE_FULL

pytestmark = [pytest.mark.slow, pytest.mark.timeout(180)]
MIB = 1 << 20
STORE_BYTES = 64 * MIB
MESSAGE_BYTES = 250_000


async def fill_with_messages(room: Room) -> int:
    """Send until storage or the quota is exhausted, and return the number of stored messages."""
    sent = 0
    while True:
        results = await asyncio.gather(
            *(room.send(os.urandom(MESSAGE_BYTES)) for _ in range(8)), return_exceptions=True
        )
        sent += sum(not isinstance(result, BaseException) for result in results)
        if errors := [result for result in results if isinstance(result, BaseException)]:
            for error in errors:
                assert isinstance(error, StorageUnavailableError | QuotaExceededError), error
                assert "out of storage for messages" in error.message or "message quota exceeded" in error.message
            return sent


async def fill_with_blobs(room: Room) -> None:
    with contextlib.suppress(StorageUnavailableError, QuotaExceededError):
        while True:
            await room.put_blob(io.BytesIO(os.urandom(MIB)), "blob")


async def send_forever(room: Room) -> None:
    while True:
        with contextlib.suppress(UnibusError):
            await room.send(os.urandom(MESSAGE_BYTES))


@contextlib.asynccontextmanager
async def flooding(room: Room) -> AsyncIterator[None]:
    """Flood `room` from eight tasks."""
    senders = [asyncio.create_task(send_forever(room)) for _ in range(8)]
    try:
        yield
    finally:
        await cancel_tasks(*senders)


def set_store_limit(nodes: Cluster, store: int) -> None:
    """Set every node's storage limit, effective at its next start."""
    for node in nodes.nodes:
        node.env["UNIBUS_NATS_MAX_STORE"] = f"{store // MIB}M"


async def test_revocation_works_on_full_disks(tmp_path: Path) -> None:
    async with open_cluster(tmp_path / "cluster") as nodes:
        set_store_limit(nodes, STORE_BYTES)
        await nodes.start()
        await nodes.bootstrap("mallory", "eve")
        async with (
            nodes.connect_as("ada", "n1") as ada,
            nodes.connect_as("mallory", "n2") as mallory,
            nodes.connect_as("eve", "n3") as eve,
        ):
            room = await ada.create_room("flood")
            await room.add("mallory")
            await room.add("eve")
            mallory_room = await mallory.room("flood")
            sent = await fill_with_messages(mallory_room)
            assert sent * MESSAGE_BYTES > STORE_BYTES // 5
            await fill_with_blobs(mallory_room)
            await nodes.wait_for(lambda health: STORAGE_FULL in health["reasons"])
            async with flooding(await eve.room("flood")):
                for number in range(40):  # records, keys, nonces and audit entries can still be written
                    await (await ada.create_room(f"room-{number}")).add("mallory")
                await ada.revoke_user("mallory")
        with pytest.raises(UnknownUserError):
            async with nodes.connect_as("mallory", "n3"):
                pass
        reports = await nodes.wait_for(lambda health: STORAGE_FULL in health["reasons"])
        assert {health["cluster"]["streams"]["KV_unibus"]["quorum"] for health in reports.values()} == {True}


async def test_revocation_works_with_limit_below_usage(tmp_path: Path) -> None:
    async with open_cluster(tmp_path / "cluster") as nodes:
        set_store_limit(nodes, 3 * STORE_BYTES)
        await nodes.start()
        await nodes.bootstrap("mallory")
        async with nodes.connect_as("ada") as ada, nodes.connect_as("mallory") as mallory:
            room = await ada.create_room("flood")
            await room.add("mallory")
            assert await fill_with_messages(await mallory.room("flood")) * MESSAGE_BYTES > STORE_BYTES * 3 // 4
        await asyncio.gather(*(node.stop() for node in nodes.nodes))
        set_store_limit(nodes, STORE_BYTES)
        await asyncio.gather(*(node.start() for node in nodes.nodes))
        await nodes.wait_for(lambda health: STORAGE_FULL in health["reasons"])
        async with nodes.connect_as("ada") as ada, nodes.connect_as("mallory") as mallory:
            assert await fill_with_messages(await mallory.room("flood")) == 0
            await ada.revoke_user("mallory")
        with pytest.raises(UnknownUserError):
            async with nodes.connect_as("mallory"):
                pass
