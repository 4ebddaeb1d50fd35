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
from tests.support.clients import add_users
from tests.support.phones import serve_phones
from tests.support.polling import eventually
from tests.support.restore import restore_backdated
from tests.support.ui import account_of, call, session_for, wait_phase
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


async def test_unsent_messages_and_phones_outlast_a_restore_of_too_old_a_copy(tmp_path: Path) -> None:
    async with run_bus(tmp_path / "data", users=["ada"], process=True) as bus:
        await bus.stop()
        shutil.copytree(bus.data_dir, tmp_path / "too old")
        await bus.start()
        async with bus.connect_as("ada") as ada:
            await add_users(ada, "bob")
        async with bus.connect_as("bob") as bob:
            room = await bob.create_room("notes")
        account = account_of("bob", bus.url, tmp_path)

        async with serve_phones(account) as ui:
            await ui.pair("phone")
            await bus.stop()
            await call(ui.local, "drafts", id="draft", room=room.id, text="half a thought")
            await call(ui.local, "outbox/messages", id="message", room=room.id, text="written in the outage")
            bus.data_dir.rename(tmp_path / "latest")
            (tmp_path / "too old").rename(bus.data_dir)
            await bus.start()
            state = await wait_phase(ui.local, "unknown")
            assert state["outage"] == "You do not have access"
            await bus.stop()

        shutil.rmtree(bus.data_dir)
        (tmp_path / "latest").rename(bus.data_dir)
        await bus.start()
        async with serve_phones(Account(account.profile)) as ui, bus.connect_as("bob") as bob:
            room = await bob.room("notes")
            await eventually(room.history)
            assert [message.text for message in await room.history()] == ["written in the outage"]
            assert [draft["text"] for draft in await call(ui.local, "drafts")] == ["half a thought"]
            assert [browser["name"] for browser in (await call(ui.local, "phones"))["browsers"]] == ["phone"]
