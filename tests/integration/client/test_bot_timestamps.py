"""A room's owner chooses the timestamps in its log, and a hostile server does not check them."""

import asyncio
from pathlib import Path

import pytest

from tests.integration.client.fake_control_plane import FakeControlPlane
from tests.integration.client.fake_data_plane import serve_data_plane
from unibus import Bot, Message, Profile
from unibus._util.tasks import cancel_tasks
from unibus.client._config.identity_file import new_identity


async def test_bot_survives_being_added_in_the_far_future(
    server: FakeControlPlane, room_id: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    world, identity = server.world, new_identity(tmp_path / "bot.nk")
    world.append(world.sign_add_user("bot", identity))
    monkeypatch.setattr("tests.support.world.SIGNED_AT", 2**40)
    world.append(
        world.signer("ada").add(
            world.rooms[room_id], world.directory, world.key(room_id), identity.device.nkey, "member"
        )
    )
    bot = Bot()

    @bot.on_message
    async def ignore(_: Message) -> None:
        pass

    async with asyncio.timeout(60), serve_data_plane() as broker:
        server.nats_port = broker.port
        task = asyncio.create_task(bot.serve(Profile("bot", server.url, tmp_path / "bot.nk")))
        while not (tmp_path / "bot.nk.state.cursors").exists():
            await asyncio.wait([task], timeout=0.05)
            assert not task.done(), task.exception()
        await cancel_tasks(task)
