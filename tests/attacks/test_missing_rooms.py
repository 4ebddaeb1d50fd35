"""Clients report rooms that disappeared from the server, but not rooms that they left."""

import asyncio
import json
import shutil
from pathlib import Path

import pytest

from tests.support.builders import identity
from tests.support.bus import RunningBus
from tests.support.cli import CliUser
from unibus._errors import RoomMissingError
from unibus.client._config.identity_file import save_identity, state_path
from unibus.errors import VerificationError


@pytest.mark.system
async def test_rooms_lost_in_a_rollback_are_reported(node: RunningBus, data_dir: Path, tmp_path: Path) -> None:
    cli = CliUser(tmp_path / "bob")
    save_identity(identity("bob"), cli.identity)
    state = state_path(cli.identity)

    daemon = await node.launch()
    await node.bootstrap("bob")
    async with node.connect_as("ada") as ada, node.connect_as("bob", state) as bob:
        rooms = {name: await ada.create_room(name) for name in ("kept", "without bob", "left", "removed from")}
        for name in ("kept", "left", "removed from"):
            await rooms[name].add("bob")
        assert len(await bob.rooms()) == 3
        await (await bob.room("left")).leave()
        await rooms["removed from"].remove("bob")
    await daemon.stop()
    shutil.copytree(data_dir, tmp_path / "older")

    daemon = await node.launch()
    async with node.connect_as("ada") as ada:
        lost = await ada.create_room("lost")
        missing = {"lost": lost.id, "without bob": rooms["without bob"].id}
        for room in missing.values():
            await (await ada.room(room)).add("bob")
    async with node.connect_as("bob", state) as bob:
        assert [room.name for room in await bob.rooms()] == ["kept", "lost", "without bob"]
    await daemon.stop()
    shutil.rmtree(data_dir)
    (tmp_path / "older").rename(data_dir)

    daemon = await node.launch()
    async with node.connect_as("bob", state) as bob:
        errors: list[VerificationError] = []
        assert [room.name for room in await bob.rooms(on_missing=errors.append)] == ["kept"]
        for name, room in missing.items():
            assert [error for error in errors if f"{name!r} ({room})" in error.message]
            with pytest.raises(RoomMissingError):
                await bob.room(room)
        assert len(errors) == len(missing)
    cli.environment["UNIBUS_URL"] = daemon.url
    result = await asyncio.to_thread(cli.run, "--json", "room", "list")
    assert (result.status, [room["name"] for room in result.json]) == (0, ["kept"])
    notes = [json.loads(line)["note"] for line in result.err.splitlines()]
    assert sorted(notes) == sorted(f"{error.message} ({error.code})" for error in errors)
