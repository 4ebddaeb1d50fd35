"""Clients report rooms that disappeared from the server, but not rooms that they left."""

import asyncio
import json
import shutil
from pathlib import Path

import pytest

from tests.integration.cli.commands import Person
from tests.support.builders import identity
from tests.support.node_options import StartDaemon
from tests.support.people import Place
from unibus.client.identities.identity_file import keep_identity, state_path
from unibus.errors import RoomMissingError


async def test_rooms_that_a_restore_has_lost_are_named_to_who_was_in_them(
    start_daemon: StartDaemon, data_dir: Path, tmp_path: Path
) -> None:
    person = Person(tmp_path / "bob")
    keep_identity(identity("bob"), person.identity)
    state = state_path(person.identity)

    daemon = await start_daemon()
    place = Place(daemon.url, data_dir)
    await place.found("bob")
    async with place.enter("ada") as ada, place.enter("bob", state) as bob:
        made = {name: await ada.create_room(name) for name in ("kept", "without bob", "left", "removed from")}
        for name in ("kept", "left", "removed from"):
            await made[name].add("bob")
        assert len(await bob.rooms()) == 3
        await (await bob.room("left")).leave()
        await made["removed from"].remove("bob")
    await daemon.stop()
    shutil.copytree(data_dir, tmp_path / "older")

    daemon = await start_daemon()
    async with Place(daemon.url, data_dir).enter("ada") as ada:
        lost = await ada.create_room("lost")
        missing = {"lost": lost.id, "without bob": made["without bob"].id}
        for room in missing.values():
            await (await ada.room(room)).add("bob")
    async with Place(daemon.url, data_dir).enter("bob", state) as bob:
        assert [room.name for room in await bob.rooms()] == ["kept", "lost", "without bob"]
    await daemon.stop()
    shutil.rmtree(data_dir)
    (tmp_path / "older").rename(data_dir)

    daemon = await start_daemon()
    async with Place(daemon.url, data_dir).enter("bob", state) as bob:
        told: list[RoomMissingError] = []
        assert [room.name for room in await bob.rooms(on_missing=told.append)] == ["kept"]
        for name, room in missing.items():
            assert [error for error in told if f"{name!r} ({room})" in error.message]
            with pytest.raises(RoomMissingError):
                await bob.room(room)
        assert len(told) == len(missing)
    person.environment["UNIBUS_URL"] = daemon.url
    ran = await asyncio.to_thread(person.run, "--json", "room", "list")
    assert (ran.status, [room["name"] for room in ran.json]) == (0, ["kept"])
    notes = [json.loads(line)["note"] for line in ran.err.splitlines()]
    assert sorted(notes) == sorted(f"{error.message} ({error.code})" for error in told)
