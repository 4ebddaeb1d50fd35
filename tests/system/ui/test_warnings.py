"""What the page shows when the server forks a room's log, withholds a message or was restored."""

import asyncio
import shutil
from pathlib import Path
from unittest.mock import patch

import pytest
from playwright.async_api import expect

from tests.support.bus import RunningBus, run_bus
from tests.support.frame_injection import inject_frame
from tests.support.internals import new_sealer
from tests.support.ui import account_of
from tests.system.ui.pages import OpenPage, bodies, check_screen, check_variants, press
from unibus._machine.profile_files import ProfileFile
from unibus.apps.pager.preferences.file import PageSettings, Preferences

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.timeout(200)]


@pytest.mark.slow
async def test_restore_is_announced(open_page: OpenPage, node: RunningBus, tmp_path: Path) -> None:
    await node.bootstrap()
    account = account_of("ada", node.url, tmp_path)
    assert account.profile
    Preferences(page=PageSettings(restored_from=1_750_000_000)).save(
        ProfileFile.UI_PREFERENCES.beside(account.profile.state_path)
    )
    page = await open_page(account)
    await check_variants(page, "restored", "restored from its backup of Jun 15, 2025")
    with patch("unibus._util.versions.replace", side_effect=PermissionError):
        await press(page, "Dismiss")
        await check_screen(page, "not-saved", "Cannot write the preferences file")
    await press(page, "Close")
    await press(page, "Dismiss")
    await expect(page.get_by_text("restored from its backup")).to_have_count(0)


async def test_withheld_message_and_fork(open_page: OpenPage, tmp_path: Path) -> None:
    async with run_bus(tmp_path / "data") as bus:
        await bus.bootstrap("bob")
        async with bus.connect_as("ada") as ada:
            await (await ada.create_room("ops")).add("bob")
    await asyncio.to_thread(shutil.copytree, tmp_path / "data", tmp_path / "fork")
    async with run_bus(tmp_path / "fork") as bus, bus.connect_as("ada") as ada:
        room = await ada.room("ops")
        await room.set_topic("what ada is shown")
        forked = (await new_sealer(ada, room).prepare())([b"from the other history"]).data

    async with run_bus(tmp_path / "data") as bus, bus.connect_as("ada") as ada:
        room = await ada.room("ops")
        await room.set_topic("what bob is shown")
        page = await open_page(account_of("bob", bus.url, tmp_path))
        seal = await new_sealer(ada, room).prepare()
        first, _withheld, third = (seal([text]).data for text in (b"first", b"second", b"third"))
        for frame in (first, third):
            await inject_frame(bus.node, room.id, ada.user_id, frame)
        await expect(bodies(page)).to_have_text(["first", "third"])
        await check_screen(page, "missing-message", "Messages are missing in ops")
        await press(page, "Dismiss")
        await expect(page.get_by_role("alert")).to_have_count(0)

        await inject_frame(bus.node, room.id, ada.user_id, forked)
        await check_screen(page, "fork", "The server is showing a conflicting history in ops")
        await expect(bodies(page)).to_have_text(["first", "third"])
