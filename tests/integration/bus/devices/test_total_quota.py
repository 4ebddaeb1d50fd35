"""A user's total of records and number of rooms are bounded on a real node, and repairs still work."""

from contextlib import AbstractAsyncContextManager
from pathlib import Path

import pytest

from tests.support.builders import identity
from tests.support.bus import RunningBus, run_bus
from tests.support.clients import BusEndpoint
from tests.support.devices import random_identity
from unibus import Room
from unibus.cli.node.health import summary_rows
from unibus.client._http.health import add_admin_details, fetch_health
from unibus.errors import LimitReachedError
from unibus.model.api.health import Health
from unibus.server.services.limits.record_quota import RecordLimits

QUOTA = 100_000


def run_node(tmp_path: Path, limits: RecordLimits) -> AbstractAsyncContextManager[RunningBus]:
    is_new = not (tmp_path / "data").exists()
    return run_bus(tmp_path / "data", users=["ada", "mallory", "bob"] if is_new else [], records=limits)


async def health_for(endpoint: BusEndpoint, name: str) -> Health:
    return await add_admin_details(await fetch_health(endpoint.url, 5), endpoint.url, 5, None, lambda: identity(name))


async def rotate_forever(room: Room) -> None:
    while True:
        await room.rotate()


async def test_total_outlasts_a_restart_and_leaves_rooms_usable(tmp_path: Path) -> None:
    async with run_node(tmp_path, RecordLimits(daily_bytes=1 << 30, stored_bytes=QUOTA)) as endpoint:
        async with endpoint.connect_as("mallory") as mallory, endpoint.connect_as("bob") as bob:
            await mallory.devices.add("spare", random_identity())
            room = await mallory.create_room("flood")
            await room.add("bob")
            await bob.accept(room.id)
            with pytest.raises(LimitReachedError, match="raise --record-quota-total"):
                await rotate_forever(room)
        before = (await health_for(endpoint, "ada")).heavy_users
    async with (
        run_node(tmp_path, RecordLimits(stored_bytes=QUOTA)) as endpoint,
        endpoint.connect_as("mallory") as mallory,
    ):
        health = await health_for(endpoint, "ada")
        assert health.heavy_users == before
        assert dict(summary_rows(health))["heavy"].startswith("mallory: ")
        for name in ("bob", "stranger"):
            assert (await health_for(endpoint, name)).heavy_users is None
        with pytest.raises(LimitReachedError, match="raise --record-quota-total"):
            await mallory.devices.add("another", random_identity())
        room = await mallory.room("flood")
        assert (await mallory.devices.revoke("spare")).complete
        await room.remove("bob")
        await room.set_retention(max_age=3600, max_bytes=None)
        await room.send("still here")
    async with (
        run_node(tmp_path, RecordLimits(stored_bytes=2 * QUOTA)) as endpoint,
        endpoint.connect_as("mallory") as mallory,
    ):
        await mallory.create_room("more")


@pytest.mark.parametrize(
    "limits", [RecordLimits(daily_bytes=1 << 30, stored_bytes=QUOTA * 3 // 2), RecordLimits(daily_bytes=QUOTA)]
)
async def test_rotations_for_own_devices_are_bounded(tmp_path: Path, limits: RecordLimits) -> None:
    async with run_node(tmp_path, limits) as endpoint, endpoint.connect_as("mallory") as mallory:
        for number in range(6):
            await mallory.devices.add(f"device-{number}", random_identity())
        rooms = [await mallory.create_room(f"room-{number}") for number in range(10)]
        for each in rooms:
            await each.add("bob")
        room = rooms[-1]
        results = [await mallory.devices.revoke(f"device-{number}") for number in range(6)]
        assert results[0].complete
        assert all("raise --record-quota-" in str(room.error) for room in results[-1].rooms)
        assert all(device.revoked_at for device in (await mallory.devices.list())[-6:])
        with pytest.raises(LimitReachedError):
            await room.remove("bob")  # an invitee
        async with endpoint.connect_as("bob") as bob:
            await (await bob.accept(room.id)).send("this rotates the key")
        await room.send("so that mallory can send again")
        await room.remove("bob")


async def test_rotation_counts_for_the_member_who_made_it_due(tmp_path: Path) -> None:
    async with (
        run_node(tmp_path, RecordLimits(daily_bytes=1 << 30, stored_bytes=QUOTA)) as endpoint,
        endpoint.connect_as("ada") as ada,
        endpoint.connect_as("mallory") as mallory,
    ):
        rooms = [await ada.create_room(f"room-{number}") for number in range(3)]
        for room in rooms:
            await room.add("mallory", "reader")
        for number in range(3):
            await mallory.devices.add(f"device-{number}", random_identity())
            await mallory.devices.revoke(f"device-{number}")
            for room in rooms:
                await room.rotate()
        assert [user.handle for user in (await health_for(endpoint, "ada")).heavy_users or ()] == ["mallory"]


async def test_user_above_the_limit_keeps_their_rooms(tmp_path: Path) -> None:
    async with (
        run_node(tmp_path, RecordLimits(rooms=2)) as endpoint,
        endpoint.connect_as("ada") as ada,
        endpoint.connect_as("bob") as bob,
    ):
        own = await bob.create_room("own")
        for name in ("one", "two"):
            await (await ada.create_room(name)).add("bob")
        with pytest.raises(LimitReachedError, match=r"2 rooms .* unibus room leave.*--rooms-per-user"):
            await bob.create_room("more")
        await own.add("mallory")
        await own.send("still here")
        for name in ("one", "two"):
            await (await bob.room(name)).leave()
        await bob.create_room("more")
