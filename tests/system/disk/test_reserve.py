"""Revocations succeed on a disk that a member has filled. The disks are tmpfs mounts, so these tests need root."""

import asyncio
import io
import os
import shutil
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager
from pathlib import Path

import pytest

from tests.support.clients import BusEndpoint
from tests.support.cluster import open_cluster
from tests.support.daemon import Daemon
from tests.support.health_checks import get_health, is_healthy, wait_for_health
from tests.support.polling import eventually
from tests.support.users import add_users
from tests.system.disk.test_disk_full import mount_prefix, on_small_disk
from unibus import Client, Room
from unibus._errors import StorageUnavailableError
from unibus._machine.disk_reserve import reserve_size
from unibus.crypto.identity import IdentityKeys
from unibus.errors import QuotaExceededError, UnavailableError, UnknownUserError
from unibus.server.services.limits.reserve import CLEANUP, DISK_LOW, REPAIR

pytestmark = pytest.mark.timeout(240)
MIB = 1 << 20
Connect = Callable[[str], AbstractAsyncContextManager[Client]]


def disk_of(daemon: Daemon) -> Path:
    return Path(f"/proc/{daemon.process.pid}/root{daemon.data_dir}")


def leave_free(disks: list[Path], fraction: float | None) -> None:
    """Resize a filler so that `fraction` of the reserve is free on each disk, or remove it."""
    for disk in disks:
        with (disk / "filler").open("ab") as filler:
            usage = shutil.disk_usage(disk)
            size = 0 if fraction is None else filler.tell() + usage.free - int(reserve_size(usage.total) * fraction)
            filler.truncate(max(size, 0))
            if size > 0:
                os.posix_fallocate(filler.fileno(), 0, size)


async def repeat_until_refused(write: Callable[[], Awaitable[object]], writers: int = 1) -> list[str]:
    async def repeat() -> str:
        while True:
            try:
                await write()
            except (QuotaExceededError, StorageUnavailableError) as error:
                return error.message

    return await asyncio.gather(*(repeat() for _ in range(writers)))


async def fill(room: Room, disks: list[Path]) -> None:
    """Store blobs, messages and records until the reserve refuses them."""
    await repeat_until_refused(lambda: room.put_blob(io.BytesIO(os.urandom(MIB)), "blob"), 4)
    await repeat_until_refused(lambda: room.send(os.urandom(500_000)), 8)
    await repeat_until_refused(lambda: room.send(os.urandom(50_000)))
    for disk in disks:  # records are too small to fill what the quotas leave
        usage = shutil.disk_usage(disk)
        assert usage.free > reserve_size(usage.total) * CLEANUP
    leave_free(disks, 1.01)
    assert await repeat_until_refused(lambda: room.set_topic(os.urandom(100).hex())) == [DISK_LOW]


async def purge_through_restarts(client: Client, room: Room) -> None:
    """Purge a room, although the cluster loses its quorum for longer than a request's timeout.

    A cluster's node whose disk was nearly full restarts nats-server once it has space. The purge gives two nodes that
    space at the same time.
    """

    async def try_purge() -> bool:
        try:
            await client.admin.purge_room(room.id)
        except UnavailableError as error:
            if error.message == DISK_LOW:
                raise
            return False
        return True

    await eventually(try_purge, "the purge", timeout=90)


async def check_revocations(connect: Connect, disks: list[Path]) -> None:
    async with connect("bob") as bob:
        await bob.devices.add("stolen", IdentityKeys.from_secret(bytes(32)))
    async with connect("ada") as ada, connect("mallory") as mallory:
        ops = await ada.create_room("ops")
        for handle in ("mallory", "eve", "bob"):
            await ops.add(handle)
        await ops.send("before")
        blob = await ops.put_blob(io.BytesIO(b"file"), "file")
        flood = await mallory.create_room("flood")
        await fill(flood, disks)

        async def set_free(fraction: float) -> None:
            leave_free(disks, fraction)
            await asyncio.sleep(1.5 if len(disks) > 1 else 0)  # for a heartbeat

        await set_free(0.9)
        for write in (
            lambda: flood.send("more"),
            lambda: flood.put_blob(io.BytesIO(b"more"), "more"),
            lambda: mallory.create_room("more"),
            flood.rotate,
            ada.admin.invite_user,
        ):
            with pytest.raises(StorageUnavailableError, match="low on disk space"):
                await write()
        await ops.set_retention(max_age=3600, max_bytes=None)
        with pytest.raises(StorageUnavailableError, match="low on disk space"):
            await ops.set_retention(max_age=7200, max_bytes=MIB)

        await set_free((REPAIR + CLEANUP) / 2)
        with pytest.raises(StorageUnavailableError, match="low on disk space"):
            await ops.set_retention(max_age=1800, max_bytes=None)
        await ops.remove("eve")

        await set_free(REPAIR * 0.9)
        with pytest.raises(StorageUnavailableError, match="low on disk space"):
            await ops.remove("bob")
        await ada.admin.revoke_user("mallory")
    async with connect("ada") as ada, connect("bob") as bob:
        await bob.devices.revoke("stolen")
        assert (await bob.devices.list())[-1].revoked_at
        ops = await ada.room("ops")
        assert [message.text for message in await ops.history()] == ["before"]
        await ops.delete_blob(blob)
        with pytest.raises(UnknownUserError):
            async with connect("mallory"):
                pass
        if len(disks) > 1:
            await purge_through_restarts(ada, flood)
        else:
            await ada.admin.purge_room(flood.id)
    leave_free(disks, None)


@pytest.mark.parametrize("size", [32, pytest.param(100, marks=pytest.mark.slow)])
async def test_revocation_on_a_full_sqlite_node(tmp_path: Path, size: int) -> None:
    data_dir = tmp_path / "data"
    data_dir.mkdir(mode=0o700)
    async with on_small_disk(
        data_dir, data_dir, size * MIB, "--blob-quota-per-user=1G", "--blob-quota-total=1G"
    ) as daemon:
        disk = disk_of(daemon)
        endpoint = BusEndpoint(daemon.url, disk)
        await endpoint.bootstrap()
        async with endpoint.connect_as("ada") as ada:
            await add_users(ada, "mallory", "eve", "bob")
            await check_revocations(endpoint.connect_as, [disk])
            await wait_for_health(daemon, is_healthy)
            await (await ada.room("ops")).send("after")

            leave_free([disk], 0.9)
            assert (await get_health(daemon))["reasons"][0].startswith("disk space is low: this node has")
            with pytest.raises(QuotaExceededError, match="to copy its data"):
                await ada.admin.verify_storage()

            leave_free([disk], 2.5)
            with pytest.raises(QuotaExceededError, match="low on disk space"):
                await (await ada.room("ops")).put_blob(io.BytesIO(bytes(size * MIB)), "too large")
            await wait_for_health(daemon, is_healthy)  # the upload is discarded


@pytest.mark.parametrize("size", [64, 100])
@pytest.mark.slow
async def test_revocation_on_a_full_cluster(tmp_path: Path, size: int) -> None:
    """The member writes through n1, whose disk is large."""
    async with open_cluster(tmp_path / "cluster") as nodes:
        for node in nodes.others("n1"):
            node.data_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
            node.command_prefix = mount_prefix(node.data_dir, size * MIB)
        for node in nodes.nodes:
            node.env["UNIBUS_NATS_MAX_STORE"] = "1G"  # leaves the disks as the only limit
        await nodes.start()
        await nodes.bootstrap("mallory", "eve", "bob")
        disks = [disk_of(node.running) for node in nodes.others("n1")]
        await check_revocations(lambda name: nodes.connect_as(name, "n1", only=True), disks)
        await nodes.wait_healthy()
        async with nodes.connect_as("ada", "n2") as ada:
            await (await ada.room("ops")).send("after")
