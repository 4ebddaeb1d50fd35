"""A full disk is temporary, but a file that does not fit is not."""

import asyncio
import io
from pathlib import Path

import pytest

from tests.support.clients import TIMEOUT, BusEndpoint
from unibus import Bot, Message, Profile
from unibus.errors import QuotaExceededError, UnavailableError
from unibus.profiles import new_identity
from unibus.server.services.limits import reserve


async def test_bot_handles_a_message_again(
    endpoint: BusEndpoint, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    bot, attempts, done = Bot(), list[str](), asyncio.Event()

    @bot.on_message
    async def work(message: Message) -> None:
        attempts.append(message.text)
        with monkeypatch.context() as patch:
            if len(attempts) <= 2:
                patch.setattr(reserve, "reserve_size", lambda total: total)
            if len(attempts) == 1:
                await (await bot.client.room("ops")).put_blob(io.BytesIO(b"result"), "result")
            await message.reply("done")
        done.set()

    await endpoint.bootstrap()
    async with endpoint.connect_as("ada") as ada, asyncio.timeout(TIMEOUT):
        await ada.admin.add_user("worker", new_identity(tmp_path / "worker.nk").card())
        room = await ada.create_room("ops")
        await room.add("worker")
        ready = asyncio.Event()
        serving = asyncio.create_task(
            bot.serve(Profile("worker", endpoint.url, tmp_path / "worker.nk"), on_ready=ready.set)
        )
        try:
            await ready.wait()
            await room.send("work")
            await done.wait()
        finally:
            serving.cancel()
            await asyncio.wait([serving])
        assert attempts == ["work"] * 3
        assert [message.text for message in await room.history()] == ["work", "done"]


@pytest.mark.parametrize(("free", "error"), [(0, UnavailableError), (3 << 20, QuotaExceededError)])
async def test_upload_that_fills_the_disk_is_final(
    endpoint: BusEndpoint, monkeypatch: pytest.MonkeyPatch, free: int, error: type[Exception]
) -> None:
    def fits(_: reserve.SpaceReserve, size: int = 0, _keep: float = 1.0) -> bool:
        nonlocal free
        free -= size
        return free >= 0

    await endpoint.bootstrap()
    async with endpoint.connect_as("ada") as ada:
        room = await ada.create_room("ops")
        monkeypatch.setattr(reserve.SpaceReserve, "fits", fits)
        with pytest.raises(error, match="low on disk space"):
            await room.put_blob(io.BytesIO(bytes(4 << 20)), "large")
