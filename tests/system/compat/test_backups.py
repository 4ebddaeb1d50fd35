"""The previous release restores today's backups. Run by `make test-compat`."""

import asyncio
from pathlib import Path

import pytest

from tests.integration.bus.backup.test_omitted_rooms import back_up, create_room
from tests.support.bus import RunningBus, run_bus
from tests.support.cli import CliUser
from tests.system.compat.releases import launcher_of
from unibus.crypto.httpsig import MAX_CLOCK_SKEW

pytestmark = [pytest.mark.release, pytest.mark.timeout(900)]


async def test_old_release_restores_a_complete_and_a_partial_backup(old: Path, tmp_path: Path) -> None:
    async with run_bus(tmp_path / "node", users=["ada"]) as bus, bus.connect_as("ada") as ada:
        chat = await ada.create_room("chat")
        fleet = await create_room(ada, "fleet")
        for room in (fleet, chat, fleet):
            await room.send("before")
        await back_up(bus, tmp_path / "complete")
        await back_up(bus, tmp_path / "partial", fleet)

    cli = CliUser(tmp_path / "home", program=old / "unibus")
    for name in ("complete", "partial"):
        expected = "no damage found\n"
        if name == "partial":
            expected += "this backup leaves out the messages, waiting jobs and open alerts of fleet\n"
        assert cli.run_ok("verify", str(tmp_path / name)) == expected
        cli.run_ok("restore", str(tmp_path / name), f"--data-dir={tmp_path / name}-restored")
    await asyncio.sleep(MAX_CLOCK_SKEW + 1)  # a restored node rejects requests for a minute

    for name, reports in (("complete", 2), ("partial", 0)):
        restored = RunningBus(tmp_path / f"{name}-restored", process=True)
        try:
            await restored.launch(launcher=launcher_of(old))
            async with restored.connect_as("ada") as ada:
                for room_name, count in (("chat", 1), ("fleet", reports)):
                    room = await ada.room(room_name)
                    await room.send("after")
                    texts = [message.text async for message in room.messages("start", follow=False)]
                    assert texts == ["before"] * count + ["after"]
        finally:
            await restored.aclose()
