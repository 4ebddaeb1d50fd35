"""With default options, one member cannot fill a small disk. It is a tmpfs mount, so these tests need root."""

import io
import shutil
from collections.abc import AsyncIterator
from contextlib import suppress
from pathlib import Path

import pytest

from tests.support.clients import BusEndpoint
from tests.support.devices import random_identity
from tests.support.users import add_users
from tests.system.disk.test_disk_full import on_small_disk
from tests.system.disk.test_reserve import MIB, disk_of
from unibus import Client
from unibus.errors import LimitReachedError, QuotaExceededError

SIZE = 32 * MIB
USERS = [f"user-{number}" for number in range(49)]


@pytest.fixture
async def endpoint(tmp_path: Path) -> AsyncIterator[BusEndpoint]:
    async with on_small_disk(tmp_path, tmp_path, SIZE, "--write-rate-per-user=0", "--http-rate-per-user=0") as daemon:
        endpoint = BusEndpoint(daemon.url, disk_of(daemon))
        await endpoint.bootstrap()
        yield endpoint


async def flood(mallory: Client) -> None:
    room = await mallory.create_room("flood")
    for handle in USERS:
        await room.add(handle)
    for number in range(8):
        await mallory.devices.add(f"device-{number}", random_identity())
    with suppress(LimitReachedError):
        while True:
            await room.rotate()
    for number in range(8):
        await mallory.devices.revoke(f"device-{number}")
    for handle in USERS:  # each withdrawn invitation seals a new key to the others
        with suppress(LimitReachedError):
            await room.remove(handle)


async def test_quota_does_not_shrink_when_the_disk_fills(endpoint: BusEndpoint) -> None:
    async with endpoint.connect_as("ada") as ada:
        await add_users(ada, *USERS[:9], single_device=True)
        room = await ada.create_room("ops")
        for handle in USERS[:9]:
            await room.add(handle)
        for _ in range(40):  # over a twentieth of what will be free
            await room.rotate()
        (endpoint.data_dir / "filler").write_bytes(bytes(shutil.disk_usage(endpoint.data_dir).free - 10 * MIB))
        await ada.create_room("more")


async def test_member_leaves_space_for_messages_and_backups(endpoint: BusEndpoint) -> None:
    async with endpoint.connect_as("ada") as ada:
        await add_users(ada, "mallory")
        await add_users(ada, *USERS, single_device=True)
        async with endpoint.connect_as("mallory") as mallory:
            await flood(mallory)
            await (await ada.create_room("files")).add("mallory")
            files = await mallory.room("files")
            with pytest.raises(QuotaExceededError, match="raise --blob-quota-per-user"):
                await files.put_blob(io.BytesIO(bytes(SIZE // 3)), "large")
        assert shutil.disk_usage(endpoint.data_dir).free > SIZE // 2
        await (await ada.create_room("ops")).send("after")
        await ada.admin.verify_storage()  # needs as much space as a backup
        await ada.admin.revoke_user("mallory")
