"""The daemon's blob size limit and quotas."""

import io

import aiohttp
import pytest

from tests.support.clients import BusEndpoint
from tests.support.node_options import StartDaemon
from unibus.errors import QuotaExceededError, TooLargeError


async def test_limits_are_enforced_and_deletion_frees_quota(start_daemon: StartDaemon) -> None:
    daemon = await start_daemon("--blob-max-size=100K", "--blob-quota-per-user=200K", "--blob-quota-total=350K")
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


async def test_a_nearly_full_quota_shows_in_health_and_metrics(start_daemon: StartDaemon) -> None:
    daemon = await start_daemon("--blob-quota-per-user=1M", "--blob-quota-total=2M")
    endpoint = BusEndpoint(daemon.url, daemon.data_dir)
    await endpoint.bootstrap("bob")
    async with (
        endpoint.connect_as("ada") as ada,
        endpoint.connect_as("bob") as bob,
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
