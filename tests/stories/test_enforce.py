"""By default a node enforces access itself (`--bus-auth enforce`), even against clients other than unibus."""

import asyncio
from typing import Any

import nats
import pytest
from nats.aio.client import Client

import unibus
from tests.stories.helpers import load_profile
from tests.support.bus import RunningBus
from tests.support.cli import CliUser
from tests.support.polling import wait_until
from tests.support.server import send_request
from unibus.client._config.identity_file import load_identity

TIMEOUT = 30  # seconds


async def connect_to_nats(bus: RunningBus, user: CliUser, room_id: str, **options: Any) -> Client:
    """Log in with a user's key and a plain NATS client, and ask for access to a room."""
    profile = load_profile(user)
    async with unibus.connect(profile=profile) as client:
        login = load_identity(profile.identity).nats_login(client.id, client.user_id)
    return await nats.connect(
        f"127.0.0.1:{bus.daemon.nats_port}",
        nkeys_seed_str=login.seed,
        token=login.token([room_id]),
        allow_reconnect=False,
        connect_timeout=TIMEOUT,
        **options,
    )


@pytest.mark.usefixtures("alice")
def test_unsigned_http_request_is_refused(bus: RunningBus) -> None:
    assert send_request(bus.daemon.http_port, "GET", "/v1/rooms").status == 401


@pytest.mark.usefixtures("alice")
async def test_stranger_cannot_log_in_to_nats(bus: RunningBus) -> None:
    stranger = Client()
    try:
        with pytest.raises(nats.errors.Error, match="Authorization Violation"):
            await stranger.connect(f"127.0.0.1:{bus.daemon.nats_port}", allow_reconnect=False, connect_timeout=TIMEOUT)
    finally:
        await stranger.close()


async def test_user_cannot_reach_another_room_through_nats(bus: RunningBus, alice: CliUser, bob: CliUser) -> None:
    [diary] = alice.run_json("room", "create", "diary")
    [me] = bob.run_json("whoami")
    errors: asyncio.Queue[Exception] = asyncio.Queue()
    intruder = await connect_to_nats(bus, bob, diary["room"], error_cb=errors.put)

    async with intruder, asyncio.timeout(TIMEOUT):
        await intruder.subscribe(f"room.{diary['room']}.msg.*")
        assert "permissions violation for subscription" in str(await errors.get())

        await intruder.publish(f"room.{diary['room']}.msg.{me['user']}", b"let me in")
        assert "permissions violation for publish" in str(await errors.get())


async def test_node_disconnects_a_removed_member(bus: RunningBus, alice: CliUser, bob: CliUser) -> None:
    [board] = alice.run_json("room", "create", "board")
    alice.run_ok("room", "add", "board", "bob")

    async with await connect_to_nats(bus, bob, board["room"]) as connection:
        alice.run_ok("room", "remove", "board", "bob")

        await asyncio.to_thread(wait_until, lambda: connection.is_closed)
