"""The web interface after its bus was restored from a backup."""

import asyncio
import json
import shutil
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from aiohttp import ClientSession

from tests.support.bus import run_bus
from tests.support.restore import restore_backdated
from tests.support.ui import account_of, call, session_for
from unibus.apps.ui.server import serve_ui
from unibus.apps.ui.session.account import Account


async def wait_for_state(http: ClientSession, condition: Callable[[Any], object]) -> Any:
    async with http.get("/api/events") as response:
        async for line in response.content:
            state = json.loads(line[6:]) if line.startswith(b"data: ") else {}
            if state.get("rooms") and condition(state):
                return state
    raise AssertionError("the stream ended")


async def test_restore_warns_once_and_a_later_rollback_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("unibus.apps.pager.rooms.feed.RECENT_MESSAGES", 2)
    async with run_bus(tmp_path / "data", users=["ada"]) as bus:
        profile = account_of("ada", bus.url, tmp_path).profile
        async with bus.connect_as("ada") as ada:
            first = await (await ada.create_room("ops")).send("before")
            await ada.admin.backup(tmp_path / "backup")
        await bus.stop()
        shutil.rmtree(bus.data_dir)
        summary = await restore_backdated(tmp_path / "backup", bus.data_dir)
        shutil.copytree(bus.data_dir, tmp_path / "snapshot")
        await bus.start()
        await asyncio.sleep(max(0, bus.node.state.cache.restore_cutoff + 1 - time.time()))

        async with serve_ui(Account(profile)) as link, session_for(link) as http:
            (warning,) = (await wait_for_state(http, lambda state: state["warnings"]))["warnings"]
            assert warning["title"] == "Messages are missing"
            await call(http, "warnings/dismiss", warning=warning["id"])

        async with serve_ui(Account(profile)) as link, session_for(link) as http:
            await wait_for_state(http, lambda state: state["rooms"][0]["loaded"])
            async with bus.connect_as("ada") as ada:
                ops = await ada.room("ops")
                positions = [await ops.send(text) for text in ("a", "b", "c")]
            assert summary.discontinuities == {positions[0].sequence - 1}
            await wait_for_state(http, lambda state: state["rooms"][0]["last"] == str(positions[-1]))
            await call(http, f"rooms/{ops.id}/newer?after={first}")
            state = await wait_for_state(http, lambda _: True)
            assert (state["warnings"], state["rooms"][0]["last"]) == ([], str(positions[-1]))

            await bus.stop()
            shutil.rmtree(bus.data_dir)
            shutil.copytree(tmp_path / "snapshot", bus.data_dir)  # to exactly the restore that is known
            await bus.start()
            (warning,) = (await wait_for_state(http, lambda state: state["warnings"]))["warnings"]
            assert "went back in time" in warning["detail"]
