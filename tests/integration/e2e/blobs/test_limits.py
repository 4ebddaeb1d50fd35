"""The daemon's blob size limit and quotas."""

import io

import pytest

from tests.support.clients import BusEndpoint
from tests.support.node_options import StartDaemon
from unibus.errors import QuotaExceededError, TooLargeError


async def test_limits_are_enforced_and_deletion_frees_quota(start_daemon: StartDaemon) -> None:
    daemon = await start_daemon("--blob-max=100K", "--blob-quota-user=200K", "--blob-quota-total=350K")
    endpoint = BusEndpoint(daemon.url, daemon.data_dir)
    await endpoint.bootstrap("bob", "cyd")
    async with endpoint.connect_as("ada") as ada, endpoint.connect_as("bob") as bob, endpoint.connect_as("cyd") as cyd:
        room = await ada.create_room("ops")
        await room.add("bob")
        await room.add("cyd")
        with pytest.raises(TooLargeError, match="102400 bytes"):
            await room.put_blob(io.BytesIO(bytes(102400)), "x")
        blob = await room.put_blob(io.BytesIO(bytes(100_000)), "x")
        with pytest.raises(QuotaExceededError, match="delete some of your blobs"):
            await room.put_blob(io.BytesIO(bytes(100_000)), "x")
        await (await bob.room("ops")).put_blob(io.BytesIO(bytes(100_000)), "x")
        with pytest.raises(QuotaExceededError, match="the bus's blob quota is exceeded"):
            await (await cyd.room("ops")).put_blob(io.BytesIO(bytes(100_000)), "x")
        await room.delete_blob(blob)
        await (await cyd.room("ops")).put_blob(io.BytesIO(bytes(100_000)), "x")
