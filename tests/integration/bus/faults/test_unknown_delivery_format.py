"""A client that cannot parse what nats-server delivers says so, instead of waiting for ever."""

import asyncio
import re

import pytest
from yarl import URL

from tests.support.builders import identity
from tests.support.bus import run_bus
from tests.support.clients import TIMEOUT
from unibus.client._reading import delivery
from unibus.client.setup.doctor import diagnose
from unibus.errors import UpgradeRequiredError


async def test_reader_and_doctor_ask_for_an_upgrade(tmp_path, monkeypatch):
    async def list_failures():
        checks = await diagnose(URL(bus.url), None, lambda: identity("ada"), tmp_path / "state", None)
        return {check.name: "unknown format" in check.detail for check in checks if check.status == "fail"}

    async with run_bus(tmp_path / "data", users=["ada"]) as bus, bus.connect_as("ada") as ada:
        rooms = [await ada.create_room(name) for name in ("one", "two")]
        room = max(rooms, key=lambda room: room.id)  # the doctor tries the empty room first
        await room.send("hello")
        assert await list_failures() == {}

        monkeypatch.setattr(delivery, "_ACK_SUBJECT", re.compile("the format of an earlier nats-server"))
        with pytest.raises(UpgradeRequiredError, match="unknown format"):
            await asyncio.wait_for(anext(room.messages("start")), TIMEOUT)
        assert await list_failures() == {"nats": True, "websocket": True}
