"""By default a node enforces access itself (`--bus-auth enforce`), even against clients other than unibus."""

import asyncio

import nats
import pytest

import unibus
from tests.stories.helpers import load_profile
from tests.support.bus import RunningBus
from tests.support.cli import CliUser
from tests.support.server import send_request

TIMEOUT = 30  # seconds


@pytest.mark.usefixtures("alice")
def test_unsigned_http_request_is_refused(bus: RunningBus) -> None:
    assert send_request(bus.daemon.http_port, "GET", "/v1/rooms").status == 401


@pytest.mark.usefixtures("alice")
async def test_stranger_cannot_log_in_to_nats(bus: RunningBus) -> None:
    stranger = nats.NATS()
    try:
        with pytest.raises(nats.errors.Error, match="Authorization Violation"):
            await stranger.connect(f"127.0.0.1:{bus.daemon.nats_port}", allow_reconnect=False, connect_timeout=TIMEOUT)
    finally:
        await stranger.close()


async def test_user_cannot_reach_another_room_through_nats(bus: RunningBus, alice: CliUser, bob: CliUser) -> None:
    [diary] = alice.run_json("room", "create", "diary")
    profile = load_profile(bob)
    async with unibus.connect(profile=profile) as client:
        login = unibus.profiles.load_identity(profile.identity).nats_login(client.id, client.user_id)
    errors: asyncio.Queue[Exception] = asyncio.Queue()
    intruder = await nats.connect(
        f"127.0.0.1:{bus.daemon.nats_port}",
        nkeys_seed_str=login.seed,
        token=login.token([diary["room"]]),
        error_cb=errors.put,
        connect_timeout=TIMEOUT,
    )

    async with intruder, asyncio.timeout(TIMEOUT):
        await intruder.subscribe(f"room.{diary['room']}.msg.*")
        assert "permissions violation for subscription" in str(await errors.get())

        await intruder.publish(f"room.{diary['room']}.msg.{login.user}", b"let me in")
        assert "permissions violation for publish" in str(await errors.get())
