"""The daemon's blob size limit and quotas."""

import io

import aiohttp
import pytest

from tests.support.bus import RunningBus
from unibus.errors import QuotaExceededError, TooLargeError


async def test_limits_are_enforced_and_deletion_frees_quota(node: RunningBus) -> None:
    await node.launch("--blob-max-size=100K", "--blob-quota-per-user=200K", "--blob-quota-total=350K")
    await node.bootstrap("bob", "cyd")
    async with node.connect_as("ada") as ada, node.connect_as("bob") as bob, node.connect_as("cyd") as cyd:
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


async def test_a_nearly_full_quota_shows_in_health_and_metrics(node: RunningBus) -> None:
    daemon = await node.launch("--blob-quota-per-user=1M", "--blob-quota-total=2M")
    await node.bootstrap("bob")
    async with (
        node.connect_as("ada") as ada,
        node.connect_as("bob") as bob,
        aiohttp.ClientSession(daemon.url) as http,
    ):

        async def reasons() -> list[str]:
            async with http.get("/healthz") as response:
                return [reason.partition(" is nearly full")[0] for reason in (await response.json())["reasons"]]

        await (await bob.create_room("bobs")).put_blob(io.BytesIO(bytes(950_000)), "x")
        assert await reasons() == ["a user's blob quota"]
        room = await ada.create_room("ops")
        blob = await room.put_blob(io.BytesIO(bytes(950_000)), "x")
        assert await reasons() == ["the bus's blob quota", "a user's blob quota"]
        async with http.get("/metrics") as response:
            lines = [line.split() for line in (await response.text()).splitlines() if line.startswith("unibus_blob")]
        metrics = {name.removeprefix("unibus_blob_"): float(value) for name, value in lines}
        assert 0.9 < metrics["bytes"] / metrics["max_bytes"] < 1
        assert 0.9 < metrics["largest_user_bytes"] / metrics["max_user_bytes"] < 1
        await room.delete_blob(blob)
        await ada.admin.revoke_user("bob")
        assert await reasons() == []
