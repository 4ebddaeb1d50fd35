"""A member who fills a cluster's disks can still be revoked."""

import asyncio
import contextlib
import io
import os
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.support.cluster import Cluster, ClusterNode, open_cluster
from unibus import Room
from unibus._errors import StorageUnavailableError
from unibus._util.tasks import cancel_tasks
from unibus.errors import QuotaExceededError, UnibusError, UnknownUserError
from unibus.server.broker.stream.limits import BLOBS_NEARLY_FULL

pytestmark = [pytest.mark.slow, pytest.mark.timeout(180)]
MIB = 1 << 20
STORE_BYTES = 64 * MIB
SHARE = STORE_BYTES // 4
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
    with contextlib.suppress(QuotaExceededError, StorageUnavailableError):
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


def set_store_limit(store: int, *nodes: ClusterNode) -> None:
    """Set the nodes' storage limit, effective at their next start."""
    for node in nodes:
        node.env["UNIBUS_NATS_MAX_STORE"] = f"{store // MIB}M"


async def wait_for_reason(nodes: Cluster, prefix: str) -> None:
    await nodes.wait_for(lambda health: any(reason.startswith(prefix) for reason in health["reasons"]))


async def wait_for_limit(nodes: Cluster, size: int, *stopped: str) -> None:
    running = nodes.others(*stopped)
    await nodes.wait_for(lambda health: health["broker"]["ready"] and health["broker"]["max_bytes"] == size, running)


async def test_revocation_works_on_full_disks(tmp_path: Path) -> None:
    async with open_cluster(tmp_path / "cluster") as nodes:
        set_store_limit(STORE_BYTES, *nodes.nodes)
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
            assert await fill_with_messages(mallory_room) * MESSAGE_BYTES > SHARE // 3
            await fill_with_blobs(mallory_room)
            await wait_for_reason(nodes, BLOBS_NEARLY_FULL)
            async with flooding(await eve.room("flood")):
                await fill_with_messages(room)
                for number in range(10):  # records, keys, nonces and audit entries can still be written
                    await (await ada.create_room(f"room-{number}")).add("mallory")
                await ada.admin.revoke_user("mallory")
        with pytest.raises(UnknownUserError):
            async with nodes.connect_as("mallory", "n3"):
                pass
        await nodes["n3"].stop()
        await nodes["n3"].start()  # lists the blobs, which needs a write to their full stream
        await wait_for_reason(nodes, BLOBS_NEARLY_FULL)


@pytest.mark.slow
async def test_unequal_limits_are_lowered_below_usage(tmp_path: Path) -> None:
    async with open_cluster(tmp_path / "cluster") as nodes:
        set_store_limit(STORE_BYTES, nodes["n1"])
        set_store_limit(4 * STORE_BYTES, nodes["n2"])
        set_store_limit(5 * STORE_BYTES, nodes["n3"])
        await nodes.start()
        await wait_for_limit(nodes, 6 * SHARE)  # n2's: the small node blocks nobody
        await nodes.bootstrap("mallory", "eve")
        async with nodes.connect_as("ada") as ada, nodes.connect_as("mallory") as mallory:
            room = await ada.create_room("flood")
            await room.add("mallory")
            await room.add("eve")
            sent = await fill_with_messages(await mallory.room("flood")) + await fill_with_messages(room)
            assert sent * MESSAGE_BYTES > STORE_BYTES
        await nodes["n3"].stop()
        await wait_for_limit(nodes, SHARE, "n3")  # now every write needs the small node
        set_store_limit(STORE_BYTES, nodes["n3"])
        await nodes["n3"].start()
        await wait_for_limit(nodes, SHARE)
        await wait_for_reason(nodes, "message storage is nearly full")
        async with nodes.connect_as("ada") as ada, nodes.connect_as("eve", "n3") as eve:
            eve_room = await eve.room("flood")
            with pytest.raises(StorageUnavailableError, match="out of storage for messages"):
                await eve_room.send("more")
            with pytest.raises(StorageUnavailableError, match="no disk space for blobs"):
                await eve_room.put_blob(io.BytesIO(b"the messages have taken its share"), "blob")
            await ada.admin.revoke_user("mallory")
        with pytest.raises(UnknownUserError):
            async with nodes.connect_as("mallory"):
                pass
        await nodes["n3"].stop()
        set_store_limit(5 * STORE_BYTES, nodes["n3"])
        await nodes["n3"].start()
        await wait_for_limit(nodes, 6 * SHARE)
